"""Decodes the service's replies. A provider has written them, so anything malformed raises VerificationFailed."""

import math
import struct
from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

import numpy as np

from .._base.errors import Error, NoProvider, VerificationFailed
from .._base.tree import Array
from .._format.contract import (
    MAX_AXES,
    RECORD_HEADER,
    REPLY_FAILED,
    REPLY_FULL,
    REPLY_TRAILER,
    WORD_BYTES,
    RecordHeader,
    ReplyTrailer,
)
from .encoding import TYPES, padding, stored_type, type_number, words

_MAX_ELEMENTS = 2**31 - 1
_QUOTA_REACHED = "device memory quota reached"  # This text is part of the guest ABI.


class RunFailed(Error):
    """A command has failed on the mesh. Every later request fails with the same error."""

    def __init__(self, graph: int, request: int, changes: int, node: str, reason: str) -> None:
        super().__init__(graph, request, changes, node, reason)
        self.graph: int = graph
        """The number of the graph, or -1 if the command was no run."""
        self.request: int = request
        """The number of the request that has the command."""
        self.changes: int = changes
        """The number of earlier commands in the request that have changed tensors."""
        self.node: str = node
        """The name of the ONNX node, or an empty string."""
        self.reason: str = reason

    @property
    def is_out_of_memory(self) -> bool:
        return _QUOTA_REACHED in self.reason

    def __str__(self) -> str:
        return f"{self.reason} (in node {self.node})" if self.node else self.reason


class TooLarge(RunFailed):
    """No provider has the memory for a run, so no job has started."""

    is_out_of_memory = True


def lacks_memory(refusal: NoProvider) -> bool:
    """Reports whether meshctl has refused a job because no provider has its memory."""
    return "of device memory, but" in str(refusal)


class Record(NamedTuple):
    """A part of a tensor."""

    tensor: int
    dtype: np.dtype[np.generic]
    shape: tuple[int, ...]
    first: int
    elements: Array

    @property
    def end(self) -> int:
        return self.first + self.elements.size


class Reply(NamedTuple):
    records: memoryview
    is_full: bool
    is_journaled: bool


def decode(data: bytes) -> Reply:
    """Splits a reply, and raises RunFailed if it reports a failure."""
    end = len(data) - REPLY_TRAILER.size
    _require(end >= 0)
    trailer = ReplyTrailer(*REPLY_TRAILER.unpack_from(data, end))
    if trailer.status == REPLY_FAILED:
        reason = end - trailer.reason_bytes
        node = reason - trailer.node_bytes
        _require(node >= 0)
        texts = (part.decode(errors="replace") for part in (data[node:reason], data[reason:end]))
        raise RunFailed(trailer.graph, trailer.request, trailer.changes, *texts)
    return Reply(memoryview(data)[:end], trailer.status == REPLY_FULL, bool(trailer.is_journaled))


def records_in(data: memoryview) -> Iterator[Record]:
    """Yields the records in a reply, each with a range of one tensor's elements, which share the memory of data."""
    position = 0
    while position < len(data):
        _require(position + RECORD_HEADER.size <= len(data))
        header = RecordHeader(*RECORD_HEADER.unpack_from(data, position))
        position += RECORD_HEADER.size
        _require(header.type in TYPES and header.axes <= MAX_AXES and position + header.axes * WORD_BYTES <= len(data))
        shape = struct.unpack_from(f"<{header.axes}Q", data, position)
        position += header.axes * WORD_BYTES
        _require(math.prod(max(size, 1) for size in shape) <= _MAX_ELEMENTS)
        _require(header.first + header.length <= math.prod(shape))
        dtype = TYPES[header.type]
        size = header.length * stored_type(dtype).itemsize
        _require(position + size <= len(data))
        elements = np.frombuffer(data[position : position + size], stored_type(dtype))
        yield Record(header.tensor, dtype, shape, header.first, elements)
        position += size + padding(size)


def encoded(values: Mapping[int, Array]) -> Iterator[bytes | memoryview]:
    """Yields the parts of a record for each whole tensor."""
    for tensor, array in values.items():
        elements = np.ascontiguousarray(array, stored_type(array.dtype)).reshape(-1)
        yield words(tensor, type_number(array.dtype), array.ndim, 0, array.size, *array.shape)
        yield elements.data
        yield bytes(padding(elements.nbytes))


def values_in(data: memoryview) -> dict[int, Array]:
    """Returns the tensors of records that are all whole."""
    values = Values()
    values.add(records_in(data))
    return values.whole()


class Values:
    """Joins the records of one request to whole tensors."""

    def __init__(self) -> None:
        self._arrays: dict[int, Array] = {}
        self._filled: dict[int, int] = {}

    def add(self, records: Iterable[Record]) -> None:
        for record in records:
            if record.first == 0:
                self._arrays[record.tensor] = np.empty(record.shape, record.dtype)
            else:
                _require(self._filled.get(record.tensor) == record.first)
            array = self._arrays[record.tensor]
            _require(array.shape == record.shape)
            array.reshape(-1)[record.first : record.end] = record.elements
            self._filled[record.tensor] = record.end

    def whole(self) -> dict[int, Array]:
        _require(all(array.size == self._filled[tensor] for tensor, array in self._arrays.items()))
        return self._arrays


def _require(is_valid: bool) -> None:
    if not is_valid:
        raise VerificationFailed("a reply of the mesh is truncated or invalid")
