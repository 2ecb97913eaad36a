"""Measures the throughput of jobs in the sandbox against onnxruntime, alternating between the two.

usage: speed.py DIRECTORY [ROUNDS]

DIRECTORY keeps the exports between runs. The time of a sample is the difference between a long and a short job, which
leaves out starting the node and loading the model, but includes reading and writing the .npy files. Each figure is
the best of its rounds, because other load on the machine only ever slows a run down. Idle threads spin on both sides,
so on a busy machine only the CPU time with THREADS=1 in the environment is meaningful.
"""

import os
import resource
import sys
import tempfile
import time
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context
from pathlib import Path

import minilm
import numpy as np
from runners import THREADS, Mesh, Reference


def cases(directory):
    from accuracy import MODELS, export

    def exported(repository, file):
        return export(directory, repository, MODELS[repository][0]) / file

    def noise(*shape):
        return np.random.default_rng(0).normal(size=shape).astype(np.float32)

    text = " ".join(minilm.SENTENCES * 5)
    return [
        ("MiniLM, 1 x 128 tokens", minilm.download(), minilm.encode([text], 128), 200),
        ("MiniLM, 32 x 128 tokens", minilm.download(), minilm.encode([text] * 32, 128), 4),
        (
            "ResNet-50, 1 image",
            exported("microsoft/resnet-50", "model.onnx"),
            {"pixel_values": noise(1, 3, 224, 224)},
            40,
        ),
        (
            "Whisper tiny's encoder, 30 s",
            exported("openai/whisper-tiny", "encoder_model.onnx"),
            {"input_features": noise(1, 80, 3000)},
            8,
        ),
    ]


def peak_memory():
    """Returns this process's peak resident bytes. Unlike getrusage, this does not include the parent's before exec."""
    return int(Path("/proc/self/status").read_text().split("VmHWM:")[1].split()[0]) << 10


def time_reference(path, feeds, count):
    """Returns the seconds and the CPU seconds of one run, and the peak memory of the process."""
    session = Reference(path)
    session.run(feeds)
    wall, cpu = time.perf_counter(), time.process_time()
    for _ in range(count):
        session.run(feeds)
    return (time.perf_counter() - wall) / count, (time.process_time() - cpu) / count, peak_memory()


def time_job(path, feeds, count):
    """Returns the task's seconds, the CPU seconds of all processes, and the peak memory of the largest."""
    with tempfile.TemporaryDirectory() as work:
        for name, array in feeds.items():
            Path(work, name).mkdir()
            for i in range(count):
                np.save(f"{work}/{name}/{i}.npy", array)
        result = Mesh(path).submit({name: f"{work}/{name}" for name in feeds})
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    return result["receipt"]["usage"]["wall_ms"] / 1e3, used.ru_utime + used.ru_stime, used.ru_maxrss << 10


def isolated(function, *arguments):
    with ProcessPoolExecutor(1, get_context("spawn")) as pool:
        return np.array(pool.submit(function, *arguments).result())


def main(directory, rounds="3"):
    os.sched_setaffinity(0, sorted(os.sched_getaffinity(0))[-THREADS:])  # A worker starts a thread for each core.
    print("| model | ms, onnxruntime / ours | throughput ratio | by CPU time | peak MiB, onnxruntime / ours |")
    print("|---|---|---|---|---|")
    for name, path, feeds, count in cases(directory):
        isolated(time_job, path, feeds, 1)  # This job compiles the module.
        theirs, short, long = np.min(
            [
                [
                    isolated(f, path, feeds, n)
                    for f, n in ((time_reference, count), (time_job, 1), (time_job, 1 + count))
                ]
                for _ in range(int(rounds))
            ],
            axis=0,
        )
        wall, cpu, _ = (long - short) / count
        print(
            f"| {name} | {theirs[0] * 1e3:.1f} / {wall * 1e3:.1f} | {theirs[0] / wall:.2f} | {theirs[1] / cpu:.2f} |"
            f" {theirs[2] / 2**20:.0f} / {long[2] / 2**20:.0f} |",
            flush=True,
        )
    print(f"load average: {os.getloadavg()[0]:.1f} on {os.cpu_count()} cores")


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    main(*sys.argv[1:])
