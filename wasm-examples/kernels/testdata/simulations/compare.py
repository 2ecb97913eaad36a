"""Checks this directory's simulations against their twins in C, and compares their times.

    compare.py MESHCTL [aside | PROGRAM...]

A ratio is the twin's time divided by the job's. The sides alternate for ROUNDS (3) rounds on two cores, the twin with
two threads and with one, and the least time counts. Both times include the inputs and the output, but no compiling.
The programs in the directory aside run only if they are named, so that they do not guide any tuning. The directory WORK
keeps the inputs and the compiled modules for the next run.
"""
import os
import pathlib
import shutil
import statistics
import subprocess
import sys
import tempfile
import time

import inputs
import numpy as np

HERE = pathlib.Path(__file__).resolve().parent
sys.path.append(str(HERE.parents[2] / "arrays/testdata/everyday"))
import jobs

ROUNDS = int(os.environ.get("ROUNDS", "3"))
GCC = ["gcc", "-std=c23", "-D_DEFAULT_SOURCE", "-O3", "-march=native", "-fno-math-errno", "-fopenmp"]
# These are the type of each result, and its greatest relative error in the norm.
TUNED = {"hotspot": ("f4", 1e-5), "pathfinder": ("i4", 0), "photons": ("f4", 1e-4)}
ASIDE = {"srad": ("f4", 1e-4), "cloth": ("f4", 1e-3), "median": ("u1", 0)}


def run_twin(name: str, threads: int) -> float:
    command = [os.path.abspath(name), os.path.abspath("twin.bin")]
    start = time.perf_counter()
    subprocess.run(command, check=True, cwd=f"data/{name}", env=os.environ | {"OMP_NUM_THREADS": str(threads)})
    return time.perf_counter() - start


def check(name: str) -> float:
    dtype, tolerance = (TUNED | ASIDE)[name]
    got = np.load("out/r.npy").ravel() if os.path.exists("out/r.npy") else np.fromfile("out/r.bin", dtype)
    want = np.fromfile("twin.bin", dtype).astype(float)
    error = float(np.linalg.norm(got - want) / np.linalg.norm(want))
    if not error <= tolerance:
        sys.exit(f"{name} differs from its twin by {error}")
    return error


def compare(meshctl: pathlib.Path, name: str) -> float:
    directory = HERE / "aside" if name in ASIDE else HERE
    subprocess.run([*GCC, directory / f"twins/{name}.c", "-o", name, "-lm"], check=True)
    ours, theirs, errors = [], [], []
    for _ in range(ROUNDS):
        shutil.rmtree("out", ignore_errors=True)
        usage = jobs.submit(meshctl, directory / name, f"data/{name}")
        ours.append(usage["wall_ms"] / 1000)
        for threads in 2, 1:
            theirs.append(run_twin(name, threads))
            errors.append(check(name))
    job, twin = min(ours), min(theirs)
    print(f"{name}: {job:.3f} s, C {twin:.3f} s, ratio {twin / job:.3f}, "
          f"{usage['work_ns'] / 1e6:.1f} GPU-ms billed, error {max(errors):.0e}", flush=True)
    return twin / job


def main() -> None:
    meshctl = pathlib.Path(sys.argv[1]).resolve()
    names = [name for name in TUNED | ASIDE if name in sys.argv] or (ASIDE if "aside" in sys.argv else TUNED)
    if hasattr(os, "sched_setaffinity"):
        os.sched_setaffinity(0, sorted(os.sched_getaffinity(0))[:2])
    with tempfile.TemporaryDirectory() as scratch:
        work = os.environ.get("WORK", scratch)
        os.makedirs(work, exist_ok=True)
        os.chdir(work)
        if not os.path.exists("data"):
            inputs.write(pathlib.Path("data"))
        ratios = [compare(meshctl, name) for name in names]
    print(f"geometric mean {statistics.geometric_mean(ratios):.3f}, least {min(ratios):.3f}")


if __name__ == "__main__":
    main()
