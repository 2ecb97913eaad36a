"""Answers PyTorch's questions about the GPU's memory with the figures of the mesh."""

import itertools
from collections.abc import Callable
from typing import Any

from .._client.jobs import size_in_words
from .._device.session import Session

_SIZES = ("active_bytes", "allocated_bytes", "requested_bytes", "reserved_bytes")
_STATISTICS = ("active", "allocation", "inactive_split", "inactive_split_bytes", "segment", *_SIZES)
_METRICS = ("allocated", "current", "freed", "peak")
_EVENT_COUNTS = ("num_alloc_retries", "num_device_alloc", "num_device_free", "num_ooms", "num_sync_all_streams")


class MemoryCounters:
    """No counter waits for the device. The peak within a step is therefore that of the first step's quote."""

    def __init__(self, session: Session, total: int) -> None:
        self._session = session
        self._total = total
        self._peak = 0
        self._batches_at_reset = 0

    def functions(self) -> dict[str, Callable[..., Any]]:
        """Returns the replacements for the functions of torch.cuda and torch.accelerator."""
        kinds = ("allocated", "cached", "reserved")
        resets = ("reset_max_memory_allocated", "reset_max_memory_cached", "reset_peak_memory_stats")
        return {
            **{f"memory_{kind}": self._current for kind in kinds},
            **{f"max_memory_{kind}": self._highest for kind in kinds},
            **dict.fromkeys(resets, self._reset),
            **dict.fromkeys(("get_memory_info", "mem_get_info"), self._free_and_total),
            "device_memory_used": self._current,
            "memory_stats": self._statistics,
            "memory_summary": self._summary,
        }

    def _current(self, device: Any = None) -> int:
        current = self._session.allocated_bytes()
        self._peak = max(self._peak, current)
        return current

    def _highest(self, device: Any = None) -> int:
        self._current()
        has_stepped = self._batches() > self._batches_at_reset
        return max(self._peak, self._session.statistics.step_peak_bytes if has_stepped else 0)

    def _batches(self) -> int:
        return self._session.statistics.backward_passes + self._session.statistics.evaluation_calls

    def _reset(self, device: Any = None) -> None:
        self._peak = self._session.allocated_bytes()
        self._batches_at_reset = self._batches()

    def _free_and_total(self, device: Any = None) -> tuple[int, int]:
        return max(self._total - self._current(), 0), self._total

    def _statistics(self, device: Any = None) -> dict[str, int]:
        by_pool = map(".".join, itertools.product(_STATISTICS, ("all", "large_pool", "small_pool"), _METRICS))
        oversize = map(".".join, itertools.product(("oversize_allocations", "oversize_segments"), _METRICS))
        statistics = dict.fromkeys(sorted([*by_pool, *oversize, *_EVENT_COUNTS]), 0)
        for metric, size in (("current", self._current()), ("peak", self._highest())):
            statistics |= {f"{name}.all.{metric}": size for name in _SIZES}
        return statistics

    def _summary(self, device: Any = None, abbreviated: bool = False) -> str:
        current, peak = size_in_words(self._current()), size_in_words(self._highest())
        return f"The tensors take {current} on the mesh, and their peak was {peak}."
