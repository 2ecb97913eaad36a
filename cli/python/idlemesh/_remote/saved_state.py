"""Reads the files in which a job has saved its state. A provider has written them, so they are checked."""

import struct
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from .._base.errors import VerificationFailed
from .._format.contract import (
    COMMAND_CREATE,
    COMMAND_LOAD,
    COMMAND_WRITE,
    JOURNAL_ENTRY,
    JOURNAL_HEADER,
    JOURNAL_MAGIC,
    MAX_COMMAND_BYTES,
    MESSAGE_HEADER,
    WORD_BYTES,
    JournalEntry,
    JournalHeader,
    MessageHeader,
)
from .encoding import padding

_FIXED_WORDS = {COMMAND_LOAD: 4, COMMAND_CREATE: 5, COMMAND_WRITE: 4}


class Entry(NamedTuple):
    checksum: int
    records: memoryview | None
    """What the request has read, unless that was too large."""
    start: int
    is_last: bool


class Journal:
    """The checksums and the small replies of a run's requests."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._data = memoryview(path.read_bytes())
        _require(len(self._data) >= JOURNAL_HEADER.size)
        self.header = JournalHeader(*JOURNAL_HEADER.unpack_from(self._data))
        _require(self.header.magic == JOURNAL_MAGIC.encode())

    def entries(self) -> Iterator[Entry]:
        data = self._data
        end = JOURNAL_HEADER.size
        while end < len(data):
            start, body = end, end + JOURNAL_ENTRY.size
            _require(body <= len(data))
            entry = JournalEntry(*JOURNAL_ENTRY.unpack_from(data, start))
            end = body + max(entry.record_bytes, 0)
            _require(end <= len(data))
            yield Entry(entry.checksum, data[body:end] if entry.record_bytes >= 0 else None, start, end == len(data))

    def reopen(self, last: Entry, changes: int) -> None:
        """Rewrites the journal as if its last request had made all of its changes, but had not been answered."""
        self.header = self.header._replace(changes=changes, checksum=last.checksum)
        self._path.write_bytes(JOURNAL_HEADER.pack(*self.header) + self._data[JOURNAL_HEADER.size : last.start])


def held_tensors(path: Path) -> set[int]:
    """Returns the IDs of the tensors in a state, which is a message that creates them."""
    with path.open("rb") as file:
        start = file.read(MESSAGE_HEADER.size)
        _require(len(start) == MESSAGE_HEADER.size)
        data = file.read(min(MessageHeader(*MESSAGE_HEADER.unpack(start)).command_bytes, MAX_COMMAND_BYTES))
    words = struct.unpack_from(f"<{len(data) // WORD_BYTES}Q", data)
    tensors = set()
    position = 0
    while position < len(words):
        operation = words[position]
        _require(operation in _FIXED_WORDS and position + _FIXED_WORDS[operation] <= len(words))
        tensors.add(words[position + 1])
        position += _FIXED_WORDS[operation]
        length = words[position - 1]
        if operation == COMMAND_LOAD:
            position += (length + padding(length)) // WORD_BYTES
        elif operation == COMMAND_CREATE:
            position += length
    return tensors


def _require(is_valid: bool) -> None:
    if not is_valid:
        raise VerificationFailed("the saved state of the run is truncated or invalid")
