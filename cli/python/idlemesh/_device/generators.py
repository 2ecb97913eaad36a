"""The GPU's random generator. As on a real GPU, its numbers neither depend on the CPU's generator nor advance that."""

import os
import zlib
from typing import Self

import torch

from .names import CUDA, GPU, is_translating

_SALT = 0x5EED5EED  # One seed must not give both devices the same numbers.


class GpuGenerator(torch.Generator):
    """Stands for a generator of CUDA."""

    @property
    def device(self) -> torch.device:  # type: ignore[override]
        return CUDA if is_translating() else GPU

    def manual_seed(self, seed: int) -> Self:
        super().manual_seed(seed ^ _SALT)
        return self

    def initial_seed(self) -> int:
        return super().initial_seed() ^ _SALT


class _DefaultGenerator(GpuGenerator):
    """The generator of the process's GPU. Until the script seeds it, each forked process gets numbers of its own."""

    _is_seeded = False
    _forks = 0

    def manual_seed(self, seed: int) -> Self:
        self._is_seeded = True
        return super().manual_seed(seed)

    def derive_seed(self, source: bytes) -> None:
        super().manual_seed(zlib.crc32(source))
        self._is_seeded = False

    def count_fork(self) -> None:
        self._forks += 1

    def leave_parent(self) -> None:
        """Derives a child's seed from its place among the forks, so that a continued script draws the same numbers."""
        if not self._is_seeded:
            self.derive_seed(f"{self.initial_seed()} {self._forks}".encode())


GPU_GENERATOR = _DefaultGenerator()
if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=GPU_GENERATOR.count_fork, after_in_child=GPU_GENERATOR.leave_parent)


def generator_of(device: torch.device) -> torch.Generator:
    return GPU_GENERATOR if device is GPU else torch.default_generator


def seed_gpu_from_cpu() -> None:
    """Makes the GPU's numbers follow from the seeds that were set before a session has opened."""
    GPU_GENERATOR.derive_seed(torch.default_generator.get_state().numpy().tobytes())
