"""Explains a run's time beyond what the client has clocked: by the device's kernels, and against a local run."""

import functools
import time
from contextlib import suppress

import numpy as np

from .._base.errors import Error
from .._client import meshctl

_NAMED_KERNELS = 4
_REFERENCE_FLOPS = 20e12  # A GPU-second is one second of a GPU with this speed.
_EFFICIENCY = 0.5  # A training step reaches at least about this part of a large matmul's speed.
_SIDE = 512


def describe_kernels(job: str) -> str:
    """Returns a line with the kernels that have taken a profiled job longest, or nothing if it has no profile."""
    with suppress(Error, KeyError):
        kernels = meshctl.query("job", "wait", "--", job)["profile"]["kernels"] or []
        longest = sorted(kernels, key=lambda kernel: -kernel["time_ns"])[:_NAMED_KERNELS]
        times = ", ".join(f"{kernel['name']} {kernel['time_ns'] / 1e9:.1f} s" for kernel in longest)
        return f"\nthe device's longest kernels: {times}"
    return ""


def local_seconds(gpu_seconds: float) -> float:
    """Estimates how long this machine's CPU would take for some work. The estimate errs on the long side."""
    return gpu_seconds * _REFERENCE_FLOPS / (_EFFICIENCY * _local_flops())


@functools.cache
def _local_flops() -> float:
    matrix = np.ones((_SIDE, _SIDE), np.float32)
    times = []
    for _ in range(3):
        start = time.perf_counter()
        np.matmul(matrix, matrix)
        times.append(time.perf_counter() - start)
    return 2 * _SIDE**3 / min(times)
