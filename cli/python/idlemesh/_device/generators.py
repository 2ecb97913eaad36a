"""The GPU's random generator. As on a real GPU, its numbers neither depend on the CPU's generator nor advance that."""

import threading
import zlib
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Self

import torch

from .names import GPU

_SALT = 0x5EED5EED  # One seed must not give both devices the same numbers.


class GpuGenerator(torch.Generator):
    """Stands for a generator of CUDA."""

    def manual_seed(self, seed: int) -> Self:
        super().manual_seed(seed ^ _SALT)
        return self

    def initial_seed(self) -> int:
        return super().initial_seed() ^ _SALT


GPU_GENERATOR = GpuGenerator()
_lock = threading.RLock()


def generator_of(device: torch.device) -> torch.Generator:
    return GPU_GENERATOR if device is GPU else torch.default_generator


def seed_gpu_from_cpu() -> None:
    """Makes the GPU's numbers follow from the seeds that were set before a session has opened."""
    GPU_GENERATOR.manual_seed(zlib.crc32(torch.default_generator.get_state().numpy().data))


@contextmanager
def drawing_on(device: torch.device) -> Iterator[None]:
    """Makes the calls within the context, which run on the client, draw from a device's generator."""
    if device is not GPU:
        yield
        return
    default = torch.default_generator
    with _lock:
        state = default.get_state()
        default.set_state(GPU_GENERATOR.get_state())
        try:
            yield
        finally:
            GPU_GENERATOR.set_state(default.get_state())
            default.set_state(state)
