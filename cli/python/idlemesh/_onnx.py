"""Writes ONNX files, and reads the names of their inputs. The field numbers are those of onnx.proto3."""

import io
import struct
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, BinaryIO, NamedTuple

import numpy as np

from ._errors import InvalidInput, Unsupported
from ._tree import Array

_TYPES = {"float32": 1, "uint8": 2, "int8": 3, "int16": 5, "int32": 6, "int64": 7, "bool": 9}
_INLINE_BYTES = 256
_ALIGNMENT = 64


class Graph(NamedTuple):
    """An encoded GraphProto."""

    data: bytes


def type_number(dtype: Any) -> int:
    """Returns ONNX's number for a type of NumPy or PyTorch."""
    name = str(dtype).removeprefix("torch.")
    if name in ("float16", "bfloat16", "float64"):
        name = "float32"
    if name not in _TYPES:
        raise Unsupported(f"tensors of type {name} are not supported")
    return _TYPES[name]


def _varint(n: int) -> bytes:
    n &= 2**64 - 1
    out = bytearray()
    while n > 127:
        out.append(n & 127 | 128)
        n >>= 7
    return bytes(out) + bytes([n])


def _field(number: int, *values: float | str | bytes) -> bytes:
    parts = []
    for value in values:
        if isinstance(value, int):
            parts.append(_varint(number << 3) + _varint(value))
        elif isinstance(value, float):
            parts.append(_varint(number << 3 | 5) + struct.pack("<f", value))
        else:
            data = value.encode() if isinstance(value, str) else value
            parts.append(_varint(number << 3 | 2) + _varint(len(data)) + data)
    return b"".join(parts)


def _attribute(name: str, value: Any) -> bytes:
    if isinstance(value, Graph):
        return _field(1, name) + _field(6, value.data) + _field(20, 5)
    listed = isinstance(value, (list, tuple))
    items = list(value) if listed else [value]
    first = items[0] if items else 0
    number, kind = (2, 1) if isinstance(first, float) else (4, 3) if isinstance(first, str) else (3, 2)
    return _field(1, name) + _field(number + 5 * listed, *items) + _field(20, kind + 5 * listed)


def node(op: str, inputs: Sequence[str], outputs: Sequence[str], name: str = "", /, **attributes: Any) -> bytes:
    """Returns a NodeProto. An operator outside ONNX's own domain has its domain and a dot in front."""
    domain, _, op = op.rpartition(".")
    encoded = (_attribute(key, value) for key, value in attributes.items())
    return (_field(1, *inputs) + _field(2, *outputs) + _field(3, name) + _field(4, op) + _field(5, *encoded)) + _field(
        7, domain
    )


def graph(
    nodes: Sequence[bytes],
    outputs: Sequence[str],
    inputs: Mapping[str, Any] | None = None,
    tensors: Sequence[bytes] = (),
) -> Graph:
    """Returns a graph. Its inputs have the given element types, and any shape."""
    declared = (
        _field(1, name) + _field(2, _field(1, _field(1, type_number(dtype)))) for name, dtype in (inputs or {}).items()
    )
    results = (_field(1, name) for name in outputs)
    return Graph(_field(1, *nodes) + _field(5, *tensors) + _field(11, *declared) + _field(12, *results))


class Initializers:
    """The constants of a model. Large ones go to a file of external data as they are added."""

    def __init__(self, directory: Path) -> None:
        self._file = directory / "weights.bin"
        self.tensors: dict[str, bytes] = {}

    def add(self, name: str, array: Array) -> str:
        """Adds a constant unless there is one with this name, and returns the name."""
        if name in self.tensors:
            return name
        tensor = _field(1, *array.shape) + _field(2, type_number(array.dtype)) + _field(8, name)
        if array.nbytes <= _INLINE_BYTES:
            self.tensors[name] = tensor + _field(9, array.tobytes())
            return name
        with self._file.open("ab") as file:
            file.write(bytes(-file.tell() % _ALIGNMENT))
            entries = {"location": self._file.name, "offset": str(file.tell()), "length": str(array.nbytes)}
            file.write(np.ascontiguousarray(array).data)
        self.tensors[name] = tensor + _field(13, *(_field(1, k) + _field(2, v) for k, v in entries.items()))
        self.tensors[name] += _field(14, 1)
        return name

    def number(self, x: bool | float) -> str:
        """Returns the name of a constant without axes."""
        dtype = np.bool_ if isinstance(x, bool) else np.int64 if isinstance(x, int) else np.float32
        with np.errstate(over="ignore"):  # The extremes of float64 become infinite.
            return self.add(f"number {x!r}", np.array(x, dtype))


def save(path: Path, main: Graph) -> None:
    """Writes a model file."""
    opsets = (_field(1, domain) + _field(2, version) for domain, version in (("", 17), ("aten", 1), ("idlemesh", 1)))
    path.write_bytes(_field(1, 8) + _field(2, "idlemesh") + _field(7, main.data) + _field(8, *opsets))


def _read_varint(file: BinaryIO) -> int:
    n = 0
    for shift in range(0, 70, 7):
        (byte,) = file.read(1)
        n |= (byte & 127) << shift
        if byte < 128:
            return n
    raise ValueError("a number is too long")


def _find(file: BinaryIO, start: int, end: int, number: int, *nested: int) -> Iterator[bytes]:
    """Yields the fields at a path of field numbers. It seeks over the others, which may hold gigabytes of weights."""
    while file.seek(start) < end:
        found, wire_type = divmod(_read_varint(file), 8)
        size = _read_varint(file) if wire_type in (0, 2) else {1: 8, 5: 4}[wire_type]
        if (start := file.tell() + (size if wire_type else 0)) > end:
            raise ValueError("a field is truncated")
        if (found, wire_type) == (number, 2):
            yield from _find(file, file.tell(), start, *nested) if nested else [file.read(size)]


def input_names(path: Path) -> list[str]:
    """Returns a model's inputs in order, without the weights that old exporters list among them."""
    try:
        with path.open("rb") as file:
            size = file.seek(0, io.SEEK_END)
            weights = set(_find(file, 0, size, 7, 5, 8))
            return [name.decode() for name in _find(file, 0, size, 7, 11, 1) if name not in weights]
    except OSError as e:
        raise InvalidInput(f"cannot read {path}: {e.strerror}") from None
    except (KeyError, ValueError):
        raise InvalidInput(f"{path} is truncated or not an ONNX file; export or download it again") from None
