"""Writes the samples of a training job as a table; see gpu/model/onnx/job/table.go."""

import hashlib
import math
import mmap
from array import array as packed
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

import numpy as np
from numpy.lib.stride_tricks import sliding_window_view

from .._base.tree import Array
from . import onnx
from .contract import (
    AXIS,
    EXTENT,
    INPUT_HEADER,
    OFFSET,
    ROWS_FILE,
    TABLE_FILE,
    TABLE_HEADER,
    TABLE_MAGIC,
    Extent,
    InputHeader,
    TableHeader,
)

_EXTENT = np.dtype([(name, "<" + code) for name, code in zip(Extent._fields, EXTENT.format[1:], strict=True)])
_MIN_ROW_BYTES = 4 * _EXTENT.itemsize  # A shorter row is stored with its sample, since sharing it would save little.
_MAX_INDEXED_ROWS = 1 << 23  # Each takes about 100 bytes of memory.
_PROBES = 64  # A row's key is made from this many of its elements.
# These fractions of a row's length are multiples of the golden ratio, so they follow no period of an image.
_PROBED_AT = np.arange(_PROBES) * (math.sqrt(5) - 1) / 2 % 1
_KEY_FACTORS = np.random.default_rng(0).integers(1 << 63, size=_PROBES, dtype=np.uint64) * np.uint64(2) + np.uint64(1)
_LENGTH_STEP = 32  # A key depends on a long row's length only in steps of this many elements.
_UNKNOWN = -1


class SampleTable:
    """Samples that are written in two passes, because some inputs are known only at the end. It must be closed."""

    def __init__(self, directory: Path) -> None:
        self.inputs = {name: directory / name for name in (TABLE_FILE, ROWS_FILE)}
        """The job's inputs."""
        self.types: dict[str, Any] = {}
        """The element type of each of the model's inputs, in the order that the model must declare them."""
        self._numbers: dict[str, int] = {}
        self.rows = self.inputs[ROWS_FILE]
        self._rows = _Rows(self.rows)
        self._first_pass = (directory / "batches").open("w+b")
        self._lengths = packed("Q")  # This has the length of each record in that file.

    def __len__(self) -> int:
        return len(self._lengths)

    @property
    def size(self) -> int:
        """The bytes of the samples so far."""
        return self._rows.size + self._first_pass.tell()

    def add(self, tensors: Mapping[str, Any], arrays: Mapping[str, Array]) -> None:
        """Starts the next sample with a batch's tensors, whose rows may recur, and with other inputs."""
        fields = [self._encode_tensor(name, tensor) for name, tensor in tensors.items()]
        self._lengths.append(self._first_pass.write(b"".join(fields) + self._encode_arrays(arrays)))

    def finish(self, remaining: Iterable[Mapping[str, Array]]) -> None:
        """Completes the files, given the remaining inputs of each sample."""
        self._first_pass.seek(0)
        header = TABLE_HEADER.pack(*TableHeader(magic=TABLE_MAGIC.encode(), samples=len(self)))
        offsets = packed("Q", [len(header) + OFFSET.size * (len(self) + 1)])
        with self.inputs[TABLE_FILE].open("wb") as file:
            file.seek(offsets[0])
            for length, arrays in zip(self._lengths, remaining, strict=True):
                record = self._first_pass.read(length) + self._encode_arrays(arrays)
                offsets.append(offsets[-1] + file.write(record))
            file.seek(0)
            file.write(header + np.asarray(offsets, OFFSET.format).tobytes())
        self.close()

    def close(self) -> None:
        self._rows.close()
        self._first_pass.close()

    def _encode_tensor(self, name: str, tensor: Any) -> bytes:
        array, kind = onnx.stored_form(tensor)
        has_rows = array.size > 0 and math.prod(array.shape[1:]) * array.itemsize >= _MIN_ROW_BYTES
        payload = self._rows.add(array) if has_rows else array.tobytes()
        return self._header(name, tensor.dtype, kind, array.shape, has_rows) + payload

    def _encode_arrays(self, arrays: Mapping[str, Array]) -> bytes:
        return b"".join(
            self._header(name, array.dtype, onnx.type_number(array.dtype), array.shape, False) + array.tobytes()
            for name, array in arrays.items()
        )

    def _header(self, name: str, dtype: Any, kind: int, shape: tuple[int, ...], has_rows: bool) -> bytes:
        self.types[name] = dtype
        number = self._numbers.setdefault(name, len(self._numbers))
        header = InputHeader(input=number, type=kind, axes=len(shape), has_rows=has_rows)
        return INPUT_HEADER.pack(*header) + b"".join(map(AXIS.pack, shape))


class _Rows:
    """A file that holds each distinct row once.

    A few of a row's elements find the stored row that it may equal, which is faster than hashing all of them.
    """

    def __init__(self, path: Path) -> None:
        self._file = path.open("w+b")
        self._mapped: mmap.mmap | bytes = b""  # This maps the start of the file.
        self.size = 0
        self._offsets: dict[int | bytes, int] = {}

    def add(self, array: Array) -> bytes:
        """Returns the extents of an array's rows along its first axis."""
        rows = np.ascontiguousarray(array).reshape(len(array), -1).view(f"u{array.itemsize}")
        lengths = _unpadded_lengths(rows)
        keys = _keys(rows, lengths)
        data, sizes = rows.view(np.uint8), lengths * array.itemsize
        offsets = np.array([self._offsets.get(key, _UNKNOWN) for key in keys], np.int64)
        for i in np.flatnonzero(~self._are_stored(data, sizes, offsets)).tolist():
            offsets[i] = self._offset_of(data[i, : sizes[i]].tobytes(), keys[i])
        extents = np.empty(len(rows), _EXTENT)
        extents["offset"], extents["length"] = offsets, sizes
        return extents.tobytes()

    def close(self) -> None:
        self._unmap()
        self._file.close()

    def _are_stored(self, rows: Array, sizes: Array, offsets: Array) -> Array:
        """Reports for each row of bytes whether its start is at its offset. It may overlook those near the file's end."""
        width = rows.shape[1]
        found: Array = (offsets != _UNKNOWN) & (offsets + width <= self.size)
        if not found.any():
            return found
        offsets = np.where(found, offsets, 0)
        self._map(int(offsets.max()) + width)
        differs = sliding_window_view(np.frombuffer(self._mapped, np.uint8), width)[offsets] != rows
        first = differs.argmax(1)
        found &= (first >= sizes) | ~differs[np.arange(len(rows)), first]
        return found

    def _offset_of(self, row: bytes, key: int | bytes) -> int:
        offset = self._offsets.get(key)
        if offset is not None and self._read(offset, len(row)) != row:
            key = hashlib.sha256(row).digest()
            offset = self._offsets.get(key)
        if offset is None:
            offset = self.size
            self.size += self._file.write(row)
            if len(self._offsets) < _MAX_INDEXED_ROWS:
                self._offsets[key] = offset
        return offset

    def _read(self, offset: int, length: int) -> bytes:
        self._map(offset + length)
        return self._mapped[offset : offset + length]

    def _map(self, end: int) -> None:
        if end > len(self._mapped):
            self._unmap()
            self._file.flush()
            self._mapped = mmap.mmap(self._file.fileno(), 0, access=mmap.ACCESS_READ)

    def _unmap(self) -> None:
        if isinstance(self._mapped, mmap.mmap):
            self._mapped.close()


def _keys(rows: Array, lengths: Array) -> list[int]:
    """Returns a hash of some elements of each row, which does not depend on the row's padding."""
    # The same sample is one element longer when it is padded, and can then serve for both forms.
    lengths = np.where(lengths < _PROBES, lengths, lengths - lengths % _LENGTH_STEP)
    columns = (lengths[:, None] * _PROBED_AT).astype(np.intp)
    probed = np.take_along_axis(rows, columns, 1).astype(np.uint64)
    keys: list[int] = (probed @ _KEY_FACTORS + lengths.astype(np.uint64)).tolist()
    return keys


def _unpadded_lengths(rows: Array) -> Array:
    """Returns the number of elements that each row has without the repetitions of its last one."""
    lengths = np.full(len(rows), rows.shape[1])
    padded = np.flatnonzero(rows[:, -1] == rows[:, -2])
    if len(padded):
        differs = rows[padded, ::-1] != rows[padded, -1:]
        lengths[padded] = np.where(differs.any(1), rows.shape[1] - differs.argmax(1) + 1, 1)
    return lengths
