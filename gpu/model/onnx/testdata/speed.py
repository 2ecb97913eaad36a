"""Measures the throughput of jobs in the sandbox against onnxruntime, alternating between the two.

usage: speed.py DIRECTORY [ROUNDS [CASE...]]

DIRECTORY keeps the exports between runs. The time of a sample is the difference between a long job and the median
short one, which leaves out starting the node and loading the model, but includes reading and writing the .npy files.
Shared hosts change their speed within seconds, so each round compares one long job with the runs of onnxruntime just
before and after it. The table gives the median and the quartiles of the rounds' ratios.
"""

import os
import sys
import tempfile
import time
from concurrent.futures import ProcessPoolExecutor
from functools import cache
from multiprocessing import get_context
from pathlib import Path
from resource import RUSAGE_CHILDREN, getrusage

import minilm
import numpy as np
from runners import THREADS, Mesh, Reference

# WARM_UP is the number of samples in a short job. The first is traced, and the backend packs weights in the second.
WARM_UP = 2


def exported(directory, repository, file):
    path = Path(directory, repository.split("/")[1], file)
    if not path.exists():
        from accuracy import MODELS, export  # This import takes many seconds.

        export(directory, repository, MODELS[repository][0])
    return path


def cases(directory):
    """Maps each name to a function that returns the model, its inputs and the number of samples in a round."""

    def text(batch):
        return minilm.encode([" ".join(minilm.SENTENCES * 5)] * batch, 128)

    def noise(name, *shape):
        return {name: np.random.default_rng(0).normal(size=shape).astype(np.float32)}

    return {
        "minilm-1": lambda: (minilm.download(), text(1), 80),
        "minilm-32": lambda: (minilm.download(), text(32), 2),
        "minilm-int8-1": lambda: (minilm.download("model_quantized"), text(1), 200),
        "minilm-int8-32": lambda: (minilm.download("model_quantized"), text(32), 8),
        "resnet-50": lambda: (
            exported(directory, "microsoft/resnet-50", "model.onnx"),
            noise("pixel_values", 1, 3, 224, 224),
            32,
        ),
        "whisper-encoder": lambda: (
            exported(directory, "openai/whisper-tiny", "encoder_model.onnx"),
            noise("input_features", 1, 80, 3000),
            6,
        ),
    }


@cache
def warm_reference(path):
    return Reference(path)


def time_reference(path, feeds, count):
    """Returns the seconds of one run, and the peak memory of the process."""
    session = warm_reference(path)
    session.run(feeds)
    start = time.perf_counter()
    for _ in range(count):
        session.run(feeds)
    seconds = (time.perf_counter() - start) / count
    # Unlike getrusage, VmHWM does not include the parent's memory before exec.
    return seconds, int(Path("/proc/self/status").read_text().split("VmHWM:")[1].split()[0]) << 10


def time_job(path, feeds, count):
    """Returns the task's seconds, and the peak memory of the largest process of any job so far."""
    with tempfile.TemporaryDirectory() as work:
        for name, array in feeds.items():
            Path(work, name).mkdir()
            for i in range(count):
                np.save(f"{work}/{name}/{i}.npy", array)
        result = Mesh(path).submit({name: f"{work}/{name}" for name in feeds})
    return result["receipt"]["usage"]["wall_ms"] / 1e3, getrusage(RUSAGE_CHILDREN).ru_maxrss << 10


def compare(path, feeds, count, rounds):
    """Returns each round's seconds per sample for onnxruntime and for the job, and then the peak memory of each."""
    Mesh(path).run(feeds)  # This job compiles the module.
    spawn = get_context("spawn")
    with ProcessPoolExecutor(1, spawn) as theirs, ProcessPoolExecutor(1, spawn) as ours:

        def reference():
            return theirs.submit(time_reference, path, feeds, count // 2).result()

        def job(samples):
            return ours.submit(time_job, path, feeds, WARM_UP + samples).result()

        short, results = [], []
        for i in range(rounds):
            if i % 2 == 0:
                short.append(job(0)[0])
            results.append((reference(), job(count), reference()))
    before, long, after = np.transpose(results, (1, 2, 0))
    return (before[0] + after[0]) / 2, (long[0] - np.median(short)) / count, after[1][-1], long[1][-1]


def main(directory, rounds="15", *names):
    os.sched_setaffinity(0, sorted(os.sched_getaffinity(0))[-THREADS:])  # A worker starts a thread for each core.
    print("| case | median ms, ours / onnxruntime | median ratio | quartiles | peak MiB, ours / onnxruntime | rounds |")
    print("|---|---|---|---|---|---|")
    for name in names or cases(directory):
        theirs, ours, their_peak, our_peak = compare(*cases(directory)[name](), int(rounds))
        low, median, high = np.percentile(theirs / ours, [25, 50, 75])
        print(
            f"| {name} | {np.median(ours) * 1e3:.1f} / {np.median(theirs) * 1e3:.1f} | {median:.2f} |"
            f" {low:.2f} to {high:.2f} | {our_peak / 2**20:.0f} / {their_peak / 2**20:.0f} |",
            *(f"{ratio:.2f}" for ratio in theirs / ours),
            "|",
            flush=True,
        )
    print(f"load average: {os.getloadavg()[0]:.1f} on {os.cpu_count()} cores")


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    main(*sys.argv[1:])
