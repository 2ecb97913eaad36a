"""Keeps the replies that are too large for the service's journal, such as saved checkpoints, on this machine.

They only serve to continue a run, so a file that cannot be written is no error.
"""

import os
import shutil
import zlib
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from .._base import cache
from .._base.errors import VerificationFailed
from .._base.tree import Array
from .messages import Stamp
from .replies import encoded, values_in

_DIRECTORY = "replies"
_MAX_BYTES = 8 << 30  # The replies of all runs together take at most this many bytes.
_DISK_FRACTION = 4  # The replies take at most one part in so many of the disk's free space.
_CRC_BYTES = 4
_MIN_FILE_BYTES = 4 << 10


class Archive:
    """The large replies of one run."""

    def __init__(self, run: str) -> None:
        self._run = run
        self._room: int | None = None  # This many bytes may be added before the other runs' files are counted again.
        self._has_overflowed = False

    def _directory(self) -> Path:
        return cache._root() / _DIRECTORY / cache.key(self._run)[:16]

    def _path(self, stamp: Stamp) -> Path:
        return self._directory() / f"{stamp.number}-{stamp.checksum:x}"

    def get(self, stamp: Stamp) -> dict[int, Array] | None:
        """Returns what a request has read, or None if that is missing or damaged."""
        with suppress(OSError, VerificationFailed):
            data = memoryview(self._path(stamp).read_bytes())
            records = data[:-_CRC_BYTES]
            if zlib.crc32(records).to_bytes(_CRC_BYTES, "little") == data[-_CRC_BYTES:]:
                return values_in(records)
        return None

    def put(self, stamp: Stamp, values: Mapping[int, Array]) -> None:
        """Saves what a request has read.

        If that does not fit, the run cannot be replayed, so all its files are removed.
        """
        if self._has_overflowed:
            return
        with suppress(OSError):
            self._directory().mkdir(0o700, parents=True, exist_ok=True)
            if self._reserve(sum(array.nbytes for array in values.values()) + _MIN_FILE_BYTES):
                self._write(self._path(stamp), values)
                return
        self.clear()
        self._has_overflowed = True

    def _write(self, path: Path, values: Mapping[int, Array]) -> None:
        crc = 0
        with path.open("wb") as file:
            for part in encoded(values):
                file.write(part)
                crc = zlib.crc32(part, crc)
            file.write(crc.to_bytes(_CRC_BYTES, "little"))

    def _reserve(self, size: int) -> bool:
        if self._room is None or self._room < size:
            self._room = self._make_room(size)
        self._room -= size
        return self._room >= 0

    def _make_room(self, size: int) -> int:
        """Removes the files of other runs, oldest first, until size bytes fit, and returns the bytes that are free."""
        own = self._directory()
        sizes = {run: _size_of(run) for run in sorted(own.parent.iterdir(), key=lambda run: run.stat().st_mtime_ns)}
        used = sum(sizes.values())
        limit = min(_MAX_BYTES, (shutil.disk_usage(own).free + used) // _DISK_FRACTION)
        if sizes[own] + size > limit:
            return 0
        for run, held in sizes.items():
            if run != own and used + size > limit:
                shutil.rmtree(run, ignore_errors=True)
                used -= held
        return limit - used

    def clear(self) -> None:
        with suppress(OSError):
            shutil.rmtree(self._directory())


def _size_of(directory: Path) -> int:
    return sum(max(entry.stat().st_size, _MIN_FILE_BYTES) for entry in os.scandir(directory))
