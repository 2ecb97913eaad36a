"""Runs the jobs that benchmarks compare with their twins."""
import json
import pathlib
import subprocess
import sys


def submit(meshctl: pathlib.Path, module: pathlib.Path, data: str, *arguments: str) -> dict[str, int]:
    """Runs a module with data as /in/d and the directory out as /out, and returns the usage in its receipt."""
    command = [meshctl, "--home=home", "-o", "json", "submit", module, f"--input=d={data}", "--output-dir=out"]
    command += ["--", *arguments]
    job = subprocess.run(command, check=False, capture_output=True, text=True, stdin=subprocess.DEVNULL)
    if job.returncode:
        sys.exit(f"{module.name} failed:\n{job.stderr}")
    return json.loads(job.stdout)["receipt"]["usage"]
