"""Encodes float32 elements as one byte each and a table, without loss, if they have few distinct values.

A normalised photograph has at most 256 values in each channel. A perfect hash of their bits finds each element's code
in one lookup, which also proves that the table has exactly those bits.
"""

import math
from collections.abc import Iterator
from typing import NamedTuple

import numpy as np

from .._base.tree import Array
from .._format.contract import MIN_PLANE, PALETTE_SIZE

_MIN_ELEMENTS = 1 << 14
_SAMPLE = 1 << 10
_CHUNK = 1 << 15  # The temporary arrays for this many elements fit a core's cache.
_HASH_BITS = 16
_EMPTY = 0xFFFFFFFF  # An unused slot has these bits, which are a NaN's.
_ATTEMPTS = 32  # A multiplier is perfect for a full table with a probability of 0.6.
_GOLDEN = 0x9E3779B1


class Coded(NamedTuple):
    """Element i is tables[i // plane % len(tables), codes[i] + 128]."""

    codes: Array
    tables: Array
    plane: int


def encode(array: Array) -> Coded | None:
    """Returns the codes of a float32 array, with a table for each channel if it has the axes of pictures."""
    if array.dtype != np.float32 or array.size < _MIN_ELEMENTS:
        return None
    has_channels = array.ndim >= 4 and array.shape[1] <= 4 and math.prod(array.shape[2:]) >= MIN_PLANE
    shape = (*array.shape[:2], -1) if has_channels else (1, 1, -1)
    bits = np.ascontiguousarray(array).view(np.uint32).reshape(shape)
    if len(np.unique(bits[0, 0, :_SAMPLE])) > PALETTE_SIZE:
        return None
    codes = np.empty(bits.shape, np.uint8)
    tables = np.zeros((bits.shape[1], PALETTE_SIZE), np.uint32)
    for channel, table in enumerate(tables):
        palette = _Palette()
        for part in _chunks(len(bits), bits.shape[2]):
            if not palette.encode(bits[:, channel][part], codes[:, channel][part]):
                return None
        table[: len(palette.values)] = palette.values
    # The device reads signed bytes, so the second half of a table belongs to the negative ones.
    tables = np.roll(tables, PALETTE_SIZE // 2, 1)
    return Coded(codes.reshape(-1).view(np.int8), tables.view(np.float32), bits.shape[2])


def _chunks(rows: int, columns: int) -> Iterator[tuple[slice, slice]]:
    height = max(_CHUNK // columns, 1)
    width = math.ceil(columns / math.ceil(columns / _CHUNK))
    for row in range(0, rows, height):
        for column in range(0, columns, width):
            yield slice(row, row + height), slice(column, column + width)


class _Palette:
    """The distinct bit patterns that one channel has had so far. A value's position is its code."""

    def __init__(self) -> None:
        self.values: Array = np.empty(0, np.uint32)
        self._multiplier = np.uint32(_GOLDEN)
        # A value's slot holds its bits XOR its code, so XOR with an element leaves a byte only if the two are equal.
        self._slots = np.full(1 << _HASH_BITS, _EMPTY, np.uint32)

    def encode(self, bits: Array, codes: Array) -> bool:
        """Writes the codes of some elements, and reports whether the palette has room for them."""
        if bits.max() > _EMPTY - PALETTE_SIZE:
            return False
        found = self._look_up(bits)
        if found.max() >= PALETTE_SIZE:
            if not self._add(np.unique(bits[found >= PALETTE_SIZE])):
                return False
            found = self._look_up(bits)
        np.copyto(codes, found, casting="unsafe")
        return True

    def _look_up(self, bits: Array) -> Array:
        found: Array = self._slots.take(_hash(bits, self._multiplier).astype(np.intp), mode="wrap")
        found ^= bits
        return found

    def _add(self, values: Array) -> bool:
        if len(self.values) + len(values) > PALETTE_SIZE:
            return False
        self._slots[_hash(self.values, self._multiplier)] = _EMPTY
        self.values = np.concatenate([self.values, values])
        for attempt in range(_ATTEMPTS):
            self._multiplier = np.uint32(_GOLDEN * (2 * attempt + 1) % 2**32)
            slots = _hash(self.values, self._multiplier)
            if len(np.unique(slots)) == len(slots) and _separates_neighbours(self._multiplier):
                self._slots[slots] = self.values ^ np.arange(len(slots), dtype=np.uint32)
                return True
        return False


def _hash(bits: Array, multiplier: np.uint32) -> Array:
    product: Array = bits * multiplier
    product >>= 32 - _HASH_BITS
    return product


def _separates_neighbours(multiplier: np.uint32) -> bool:
    """Reports whether two values that differ only in their lowest byte never share a slot.

    The lookup could not tell such values apart, because that byte holds the code.
    """
    distances = _hash(np.arange(1, PALETTE_SIZE, dtype=np.uint32), multiplier)
    return bool(((distances > 0) & (distances < (1 << _HASH_BITS) - 1)).all())
