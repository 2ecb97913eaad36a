"""Measures the host's CPU time for a step of a checked loop on the null GPU: python host_time.py CASE...

The cases are those of large_models.py, which prints the estimates to compare with. A commitment hashes the whole state
once in hundreds of steps, so the result is the mean over whole intervals between commitments. Snapshots are put off,
because they follow the clock, and these steps take no time on the device.
"""

import json
import os
import statistics
import subprocess
import sys
import tempfile
from contextlib import closing
from pathlib import Path

import idlemesh
import large_models
from processes import ROOT, Mesh, until
from test_null_gpu import build_null_gpu

INTERVALS, MOST_STEPS = 2, 3000
SELF_TEST_ENDED = "results differ from the golden vectors"
LOSS_BYTES = 8

# A run commits only if its device has passed the self-test, and if some machine has the memory to check it.
EDITS = {
    "mesh/provider/selftest.go": ('valid && r.Inexact == ""', "valid"),
    "cli/internal/cmd/cmd_node_config.go": ("cfg.CheckMemory = localnode.OwnMemory()", "cfg.CheckMemory = 1 << 40"),
}


def build_committing_meshctl(directory):
    """Returns a meshctl that has the EDITS."""
    replacements = {}
    for file, (old, new) in EDITS.items():
        source, changed = ROOT / file, directory / Path(file).name
        assert source.read_text().count(old) == 1, file
        changed.write_text(source.read_text().replace(old, new))
        replacements[str(source)] = str(changed)
    overlay, program = directory / "overlay.json", directory / "meshctl"
    overlay.write_text(json.dumps({"Replace": replacements}))
    subprocess.run(["go", "build", f"-overlay={overlay}", "-o", program, "./cli/meshctl"], cwd=ROOT, check=True)
    return program


def whole_intervals(log):
    """Returns the steps after the first commitment up to a later one, or nothing if the run has not got that far."""
    steps = [json.loads(line) for line in log.read_text().split("\n")[1:-1]]
    if not steps:
        return []
    usual = statistics.median(step["DownloadBytes"] for step in steps)
    assert usual > LOSS_BYTES, "the run reads no samples, so it is not checked"
    commitments = [i for i, step in enumerate(steps) if step["DownloadBytes"] > 10 * usual]
    return steps[commitments[0] + 1 : commitments[INTERVALS] + 1] if len(commitments) > INTERVALS else []


def measure(name, directory):
    case, options = large_models.parse_case(name)
    environment, log = build_null_gpu(directory)
    os.environ.update(environment, IDLEMESH_HOME=str(directory / "tenant"))
    with closing(Mesh(directory)) as mesh:
        large_models.create(mesh, "--snapshot-every=1h")
        until(lambda: SELF_TEST_ENDED in (directory / "gateway.log").read_text())
        log.write_text("")
        job = idlemesh.Job(large_models.train(case, steps=MOST_STEPS, **options).id)
        steps = until(lambda: whole_intervals(log), longest_pause=2)
        job.cancel()
    milliseconds = [step["CPU"] / 1e6 for step in steps]
    print(
        f"{name}: {statistics.mean(milliseconds):.1f} ms of CPU a step, or {statistics.median(milliseconds):.1f} "
        f"between commitments. One commitment in {len(steps) // INTERVALS} steps reads "
        f"{steps[-1]['DownloadBytes'] / 1e9:.2f} GB, and its step takes {milliseconds[-1]:.0f} ms.",
        flush=True,
    )


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as build:
        os.environ["IDLEMESH_MESHCTL"] = str(build_committing_meshctl(Path(build)))
        for name in sys.argv[1:]:
            with tempfile.TemporaryDirectory() as temporary:
                measure(name, Path(temporary))
