"""Packs the commands of a request into messages of a limited size."""

from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import BinaryIO, NamedTuple

import numpy as np

from .._base.errors import InvalidInput, Unsupported
from .._base.tree import Array
from .._format.contract import (
    COMMAND_DEFINE,
    COMMAND_DISCARD,
    COMMAND_FORGET,
    COMMAND_READ,
    COMMAND_RUN,
    MAX_COMMAND_BYTES,
    MESSAGE_HEADER,
    MESSAGE_MAGIC,
)
from .encoding import stored_type, text, words
from .request import Command

_FULL_BYTES = 16 << 20  # A message takes no further command once it has this size.
_MAX_COMMANDS = 1 << 16

PROVISIONAL = 1 << 63  # This bit marks the checksum of a provisional request.


class Cursor(NamedTuple):
    """A place in a request."""

    command: int = 0
    element: int = 0
    """The first element that a read at this place has not returned yet."""


def stamped(checksum: int, is_provisional: bool) -> int:
    """Returns a request's checksum as the journal has it."""
    return checksum | PROVISIONAL if is_provisional else checksum & ~PROVISIONAL


class Stamp(NamedTuple):
    """Identifies a request in the service's journal."""

    number: int = 0
    """The request's number, which counts from 1. The service accepts 0 in place of any number."""
    checksum: int = 0
    """The checksum of what the request computes. Its highest bit is PROVISIONAL."""


class Message(NamedTuple):
    data: bytes
    reads: list[int]
    """For each read in the message, the position of that command in the request."""
    end: int
    """The position in the request of the first command after the message."""


class Packer:
    """Packs commands into messages. It holds the client's graphs, and sends each just before its first run."""

    def __init__(self) -> None:
        self._models: dict[int, bytes] = {}
        self._sent: set[int] = set()
        self._sent_last: set[int] = set()  # The last message has defined these graphs.
        self._stale: set[int] = set()  # The service has these graphs, but the client has forgotten or replaced them.

    def copy_for_new_service(self) -> "Packer":
        other = Packer()
        other._models = dict(self._models)
        return other

    def restart(self) -> None:
        """Takes note that the next message goes to a new job, which has no graphs."""
        self._sent.clear()
        self._stale.clear()

    def note(self, command: Command) -> None:
        """Takes note of a command that defines or forgets a graph, and ignores any other."""
        if command.operation not in (COMMAND_DEFINE, COMMAND_FORGET):
            return
        graph = command.subject
        if graph in self._sent:
            self._sent.remove(graph)
            self._stale.add(graph)
        if command.operation == COMMAND_DEFINE:
            self._models[graph] = command.encoded
        else:
            self._models.pop(graph, None)

    def pack(self, commands: Sequence[Command], start: Cursor, stamp: Stamp) -> Message:
        """Returns the next message of a request."""
        parts = [words(COMMAND_FORGET, graph) for graph in sorted(self._stale)]
        self._stale.clear()
        self._sent_last.clear()
        elements: list[Array] = []
        reads: list[int] = []
        size, position = 0, start.command
        while position < len(commands) and size < _FULL_BYTES and len(parts) < _MAX_COMMANDS:
            command = commands[position]
            # If a read fills the reply, the commands after it are packed again, and note must not see one of these too
            # early.
            if reads and command.operation in (COMMAND_DEFINE, COMMAND_FORGET):
                break
            self.note(command)
            if command.operation == COMMAND_READ:
                reads.append(position)
                first = start.element if position == start.command else 0
                parts.append(words(COMMAND_READ, command.subject, first))
            elif command.operation not in (COMMAND_DEFINE, COMMAND_FORGET):
                parts.append(self._definition_for(command) + command.encoded)
                size += len(parts[-1])
            if command.elements is not None:
                elements.append(np.ascontiguousarray(command.elements, stored_type(command.elements.dtype)))
                size += elements[-1].nbytes
            position += 1
        return Message(_join(parts, elements, stamp, position == len(commands)), reads, position)

    def note_full_reply(self) -> None:
        """Takes note of a full reply. The service has then skipped the rest of the message, with any definitions."""
        self._sent -= self._sent_last

    def _definition_for(self, command: Command) -> bytes:
        graph = command.subject
        if command.operation != COMMAND_RUN or graph in self._sent:
            return b""
        if graph not in self._models:
            raise InvalidInput(f"graph {graph} is not defined")
        self._sent.add(graph)
        self._sent_last.add(graph)
        self._stale.discard(graph)
        return words(COMMAND_DEFINE, graph) + text(self._models[graph])


def _join(parts: Sequence[bytes], elements: Sequence[Array], stamp: Stamp, ends_request: bool) -> bytes:
    size = sum(map(len, parts))
    if size > MAX_COMMAND_BYTES:
        raise Unsupported(f"a graph with its constants and host inputs exceeds {MAX_COMMAND_BYTES >> 20} MiB")
    header = MESSAGE_HEADER.pack(MESSAGE_MAGIC.encode(), size, *stamp, ends_request)
    return b"".join([header, *parts, *(array.data for array in elements)])


def discard_message() -> bytes:
    """Returns the message that frees all tensors, so that the service's last snapshot is small."""
    return _join([words(COMMAND_DISCARD)], [], Stamp(), False)


def append_to_file(file: BinaryIO, message: bytes) -> None:
    file.write(words(len(message)))
    file.write(message)


def write_for_metering(path: Path, packer: Packer, requests: Iterable[Sequence[Command]]) -> None:
    """Writes the messages of requests for a new service, without the elements that do not affect the work."""
    packer = packer.copy_for_new_service()
    with path.open("wb") as file:
        for commands in requests:
            kept = [x for x in commands if x.elements is None or x.elements.dtype.kind in "iu"]
            position = 0
            while position < len(kept):
                message = packer.pack(kept, Cursor(position), Stamp())
                append_to_file(file, message.data)
                position = message.end
