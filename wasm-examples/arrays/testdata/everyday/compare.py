"""Checks this directory's programs against their twins in NumPy, and compares their times.

    compare.py MESHCTL [scientific] [PROGRAM...]

Both sides alternate for five rounds, each in a new process, and the medians count. A job's time is its task's, less
the least that an empty task takes. Both times include reading the inputs.
"""
import concurrent.futures
import os
import pathlib
import statistics
import sys
import tempfile
import time

import jobs
import numpy as np
import scientific
import twins

HERE = pathlib.Path(__file__).resolve().parent
ROUNDS = 5
# Rounding changes a few pixels of the fractal's edge, and the two sides of ising draw different random numbers.
TOLERANCES = {"mandelbrot": 1e-2, "ising": 1e-2}


def run_job(meshctl: pathlib.Path, name: str) -> float:
    return jobs.submit(meshctl, HERE, "data", name)["wall_ms"] / 1000


def run_twin(name: str) -> tuple[float, np.ndarray]:
    start = time.perf_counter()
    with np.errstate(all="ignore"):
        result = (twins.PROGRAMS | scientific.PROGRAMS)[name]()
    return time.perf_counter() - start, np.asarray(result, float)


def compare(meshctl: pathlib.Path, name: str, empty: float) -> float:
    ours, theirs = [], []
    for _ in range(ROUNDS):
        ours.append(run_job(meshctl, name) - empty)
        with concurrent.futures.ProcessPoolExecutor(1) as process:
            seconds, want = process.submit(run_twin, name).result()
        theirs.append(seconds)
    error = np.linalg.norm(np.nan_to_num(np.load("out/r.npy")) - np.nan_to_num(want))
    if not error <= TOLERANCES.get(name, 1e-9 if name in scientific.PROGRAMS else 1e-4) * np.linalg.norm(np.nan_to_num(want)):
        sys.exit(f"{name} differs from NumPy by {error}")
    job, numpy = statistics.median(ours), statistics.median(theirs)
    print(f"{name}: {job:.3f} s, NumPy {numpy:.3f} s, ratio {numpy / job:.2f}", flush=True)
    return numpy / job


def main() -> None:
    meshctl = pathlib.Path(sys.argv[1]).resolve()
    suite = scientific if "scientific" in sys.argv else twins
    names = [name for name in suite.PROGRAMS if name in sys.argv] or suite.PROGRAMS
    with tempfile.TemporaryDirectory() as directory:
        os.chdir(directory)
        os.mkdir("data")
        suite.make_inputs()
        empty = min(run_job(meshctl, "empty") for _ in range(2 * ROUNDS))
        ratios = [compare(meshctl, name, empty) for name in names]
    print(f"geometric mean {statistics.geometric_mean(ratios):.2f}, least {min(ratios):.2f}")


if __name__ == "__main__":
    main()
