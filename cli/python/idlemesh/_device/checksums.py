"""Computes a checksum of what a script has queued, which shows whether a continued script does the same again.

A checksum does not depend on which tensors the garbage collector has freed, since that differs between processes.
"""

import zlib
from array import array
from collections.abc import Sequence
from typing import NamedTuple

import torch

from .buffers import Entry


class Checksum(NamedTuple):
    """Two running CRCs, one of the calls and one of their data.

    They are separate because data is added when a call is queued, but the call itself only when it is sent.
    """

    calls: int = 0
    data: int = 0

    def with_data(self, tensor: torch.Tensor) -> "Checksum":
        if not tensor.numel():
            return self
        elements = tensor.contiguous().reshape(-1).view(torch.uint8).numpy()
        return Checksum(self.calls, zlib.crc32(elements.data, self.data))

    def with_calls(self, entries: Sequence[Entry]) -> "Checksum":
        numbers = array("q", [entry.signature.checksum + (entry.seed or 0) for entry in entries])
        numbers.extend([value.buffer.id or 0 for entry in entries for value in entry.operands])
        scalars = array("d", [x for entry in entries for x in entry.scalars])
        return Checksum(zlib.crc32(scalars, zlib.crc32(numbers, self.calls)), self.data)

    def with_read(self, id: int) -> "Checksum":
        return Checksum(zlib.crc32(array("q", [id]), self.calls), self.data)

    def number(self) -> int:
        return self.calls << 32 | self.data
