"""Stands in for CUDA's streams and events. The mesh runs all operations in order, so only the script ever waits."""

import time
from collections.abc import Callable
from typing import Any

from .._device.names import CUDA


class Stream:
    device, device_index, stream_id, priority = CUDA, 0, 0, 0

    def __init__(self, wait: Callable[[], None]) -> None:
        """wait returns when the device has run all that is queued."""
        self._wait = wait

    def __enter__(self) -> None:
        pass

    def __exit__(self, *_: object) -> None:
        pass

    def query(self) -> bool:
        self._wait()
        return True

    def is_capturing(self) -> bool:
        return False

    def synchronize(self) -> None:
        self._wait()

    def record_event(self, event: "Event | None" = None) -> "Event":
        event = event or Event(self._wait)
        event.record()
        return event

    def wait(self, *_: Any, **__: Any) -> None:
        pass

    wait_event = wait_stream = wait


class Event(Stream):
    """An event with timing waits for the device when it is recorded, because it can only read the client's clock."""

    def __init__(self, wait: Callable[[], None], has_timing: bool = False) -> None:
        super().__init__(wait)
        self._has_timing = has_timing
        self._time: float | None = None

    def record(self, *_: Any, **__: Any) -> None:
        if self._has_timing:
            self._wait()
            self._time = time.perf_counter()

    def elapsed_time(self, end_event: "Event") -> float:
        if self._time is None or end_event._time is None:
            raise RuntimeError("Both events must be created with enable_timing=True, and must have been recorded")
        return 1000 * (end_event._time - self._time)
