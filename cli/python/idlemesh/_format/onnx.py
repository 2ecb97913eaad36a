"""Writes ONNX files, and reads the names of their inputs. The field numbers are those of onnx.proto3."""

import functools
import io
import math
import struct
import sys
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, BinaryIO, NamedTuple

import numpy as np

from .._base.errors import InvalidInput, Unsupported
from .._base.tree import Array, to_numpy
from .contract import SOURCES_FILE, VERSIONS

_TYPES = {"float32": 1, "uint8": 2, "int8": 3, "int16": 5, "int32": 6, "int64": 7, "bool": 9}
_TYPES["float64"] = 64  # The runner computes ONNX's own float64 as float32, and keeps all bits of this type.
_16_BIT_TYPES = {"float16": 10, "bfloat16": 16}
_MIN_16_BIT_ELEMENTS = 1 << 12  # The runner keeps a smaller weight in the module's memory, as float32.
_INLINE_BYTES = 256
OWN_FILE_BYTES = 1 << 20
ALIGNMENT = 64
_IR_VERSION = 8
_OPSET_VERSIONS = {"": 17, **VERSIONS}
_EXTERNAL = 1  # This value of TensorProto's field data_location says that the elements are in another file.


class _Wire:
    """Protobuf's wire types. A field's tag holds its number, followed by TYPE_BITS bits of its wire type."""

    TYPE_BITS = 3
    VARINT = 0
    FIXED64 = 1
    BYTES = 2
    FIXED32 = 5


# Each of the following classes names the field numbers of the message with its name.


class _ModelProto:
    IR_VERSION = 1
    PRODUCER_NAME = 2
    GRAPH = 7
    OPSET_IMPORT = 8


class _OperatorSetIdProto:
    DOMAIN = 1
    VERSION = 2


class _GraphProto:
    NODE = 1
    INITIALIZER = 5
    INPUT = 11
    OUTPUT = 12


class _NodeProto:
    INPUT = 1
    OUTPUT = 2
    NAME = 3
    OP_TYPE = 4
    ATTRIBUTE = 5
    DOMAIN = 7


class _AttributeProto:
    NAME = 1
    FLOAT = 2  # The schema abbreviates this name and the next three to one letter.
    INT = 3
    STRING = 4
    GRAPH = 6
    FLOATS = 7
    INTS = 8
    STRINGS = 9
    TYPE = 20


class _ValueInfoProto:
    NAME = 1
    TYPE = 2


class _TypeProto:
    TENSOR_TYPE = 1
    TENSOR_ELEM_TYPE = 1  # This and the next are fields of the nested message Tensor.
    TENSOR_SHAPE = 2


class _TensorShapeProto:
    DIM = 1
    DIM_VALUE = 1  # This and the next are fields of the nested message Dimension.
    DIM_PARAM = 2


class _TensorProto:
    DIMS = 1
    DATA_TYPE = 2
    NAME = 8
    RAW_DATA = 9
    EXTERNAL_DATA = 13
    DATA_LOCATION = 14


class _StringStringEntryProto:
    KEY = 1
    VALUE = 2


class _AttributeType:
    """The values of AttributeProto's field type."""

    FLOAT = 1
    INT = 2
    STRING = 3
    GRAPH = 5
    FLOATS = 6
    INTS = 7
    STRINGS = 8


class Graph(NamedTuple):
    """An encoded GraphProto."""

    data: bytes


@functools.cache
def type_number(dtype: Any) -> int:
    """Returns ONNX's number for a type of NumPy or PyTorch."""
    name = str(dtype).removeprefix("torch.")
    if name in ("float16", "bfloat16"):
        name = "float32"
    if name not in _TYPES:
        raise Unsupported(f"tensors of type {name} are not supported")
    return _TYPES[name]


def stored_form(tensor: Any) -> tuple[Array, int]:
    """Returns the elements of a PyTorch tensor for a file, and ONNX's number for their type.

    A 16-bit floating-point type is kept. NumPy lacks bfloat16, so the array then holds the bits as integers.
    """
    name = str(tensor.dtype).removeprefix("torch.")
    if name in _16_BIT_TYPES:
        return tensor.detach().cpu().view(sys.modules["torch"].int16).numpy(), _16_BIT_TYPES[name]
    return to_numpy(tensor), type_number(tensor.dtype)


@functools.lru_cache(maxsize=1 << 12)
def _varint(n: int) -> bytes:
    n &= 2**64 - 1
    out = bytearray()
    while n > 127:
        out.append(n & 127 | 128)
        n >>= 7
    return bytes(out) + bytes([n])


@functools.cache
def _tag(number: int, wire_type: int) -> bytes:
    return _varint(number << _Wire.TYPE_BITS | wire_type)


def _field(number: int, *values: float | str | bytes) -> bytes:
    parts = []
    for value in values:
        if isinstance(value, int):
            parts.append(_tag(number, _Wire.VARINT) + _varint(value))
        elif isinstance(value, float):
            parts.append(_tag(number, _Wire.FIXED32) + struct.pack("<f", value))
        else:
            data = value.encode() if isinstance(value, str) else value
            parts.append(_tag(number, _Wire.BYTES) + _varint(len(data)) + data)
    return b"".join(parts)


def _attribute_form(value: Any) -> tuple[int, int, Sequence[Any]]:
    """Returns the field that holds an attribute's value, the attribute's type, and the items to write to the field."""
    if isinstance(value, Graph):
        return _AttributeProto.GRAPH, _AttributeType.GRAPH, [value.data]
    if isinstance(value, float):
        return _AttributeProto.FLOAT, _AttributeType.FLOAT, [value]
    if isinstance(value, str):
        return _AttributeProto.STRING, _AttributeType.STRING, [value]
    if not isinstance(value, (list, tuple)):
        return _AttributeProto.INT, _AttributeType.INT, [value]
    if value and isinstance(value[0], float):
        return _AttributeProto.FLOATS, _AttributeType.FLOATS, value
    if value and isinstance(value[0], str):
        return _AttributeProto.STRINGS, _AttributeType.STRINGS, value
    return _AttributeProto.INTS, _AttributeType.INTS, value


def _attribute(name: str, value: Any) -> bytes:
    number, kind, items = _attribute_form(value)
    return _field(_AttributeProto.NAME, name) + _field(number, *items) + _field(_AttributeProto.TYPE, kind)


class Node(NamedTuple):
    """A NodeProto. An operator outside ONNX's own domain has its domain and a dot in front."""

    op: str
    inputs: tuple[str, ...]
    outputs: tuple[str, ...]
    name: str
    attributes: Mapping[str, Any]

    def encode(self) -> bytes:
        domain, _, op = self.op.rpartition(".")
        attributes = (_attribute(key, value) for key, value in self.attributes.items())
        return (
            _field(_NodeProto.INPUT, *self.inputs)
            + _field(_NodeProto.OUTPUT, *self.outputs)
            + _field(_NodeProto.NAME, self.name)
            + _field(_NodeProto.OP_TYPE, op)
            + _field(_NodeProto.ATTRIBUTE, *attributes)
            + _field(_NodeProto.DOMAIN, domain)
        )


def node(op: str, inputs: Sequence[str], outputs: Sequence[str], name: str = "", /, **attributes: Any) -> Node:
    return Node(op, tuple(inputs), tuple(outputs), name, attributes)


class Declared(NamedTuple):
    """The type of an input or an output. A variable size is -1, and a shape of None admits any."""

    dtype: Any
    shape: Sequence[int] | None = None


def _value_info(name: str, kind: Any) -> bytes:
    """Returns a ValueInfoProto for a Declared, for an element type with any shape, or for None, which admits all."""
    if kind is None:
        return _field(_ValueInfoProto.NAME, name)
    dtype, shape = kind if isinstance(kind, Declared) else Declared(kind)
    tensor = _field(_TypeProto.TENSOR_ELEM_TYPE, type_number(dtype))
    if shape is not None:
        variable = _field(_TensorShapeProto.DIM_PARAM, "")
        axes = (variable if size < 0 else _field(_TensorShapeProto.DIM_VALUE, size) for size in shape)
        tensor += _field(_TypeProto.TENSOR_SHAPE, _field(_TensorShapeProto.DIM, *axes))
    return _field(_ValueInfoProto.NAME, name) + _field(_ValueInfoProto.TYPE, _field(_TypeProto.TENSOR_TYPE, tensor))


def graph(
    nodes: Sequence[Node],
    outputs: Sequence[str] | Mapping[str, Declared],
    inputs: Mapping[str, Any] | None = None,
    tensors: Sequence[bytes] = (),
) -> Graph:
    """Returns a graph. Each input has a Declared, or an element type with any shape."""
    declared = (_value_info(name, kind) for name, kind in (inputs or {}).items())
    results = (_value_info(name, outputs[name] if isinstance(outputs, Mapping) else None) for name in outputs)
    return Graph(
        _field(_GraphProto.NODE, *map(Node.encode, nodes))
        + _field(_GraphProto.INITIALIZER, *tensors)
        + _field(_GraphProto.INPUT, *declared)
        + _field(_GraphProto.OUTPUT, *results)
    )


class StoredTensor(NamedTuple):
    """Elements in an output file of an earlier job, whose location meshctl resolves on the mesh."""

    location: str
    offset: int
    shape: tuple[int, ...]
    dtype: np.dtype[Any] = np.dtype(np.float32)


class Reference(NamedTuple):
    """Bytes of external data that meshctl makes from one of the user's files."""

    location: str
    offset: int
    length: int


def sources_in(directory: Path) -> dict[str, Path]:
    """Returns the input that resolves the references of the model that was written to a directory, if it has any."""
    path = directory / SOURCES_FILE
    return {SOURCES_FILE: path} if path.exists() else {}


def _external(location: str, offset: int, length: int) -> bytes:
    """Returns the fields of a TensorProto that locate its elements."""
    entries = {"location": location, "offset": str(offset), "length": str(length)}
    encoded = (
        _field(_StringStringEntryProto.KEY, key) + _field(_StringStringEntryProto.VALUE, value)
        for key, value in entries.items()
    )
    return _field(_TensorProto.EXTERNAL_DATA, *encoded) + _field(_TensorProto.DATA_LOCATION, _EXTERNAL)


def _tensor_header(name: str, shape: Sequence[int], kind: int) -> bytes:
    """Returns the fields of a TensorProto that precede its elements."""
    return _field(_TensorProto.DIMS, *shape) + _field(_TensorProto.DATA_TYPE, kind) + _field(_TensorProto.NAME, name)


class Initializers:
    """The constants of a model, which go to files of external data as they are added.

    The mesh stores equal files once. Each large constant therefore has a file of its own, which a later job with the
    same weights does not upload again.
    """

    def __init__(self, directory: Path | None, data_file: str | None = None) -> None:
        """If a file is named, all constants go to that one instead. Without a directory, they stay in the model."""
        self._directory, self._data_file = directory, data_file
        self.tensors: dict[str, bytes] = {}
        self.numbers: dict[str, bool | float] = {}
        """The value of each name that the method number has returned."""

    def add(self, name: str, array: Array) -> str:
        """Adds a constant unless there is one with this name, and returns the name."""
        return self._add(name, array, type_number(array.dtype))

    def add_tensor(self, name: str, tensor: Any) -> str:
        """Adds a tensor of PyTorch unless there is a constant with this name, and returns the name.

        A large tensor keeps a 16-bit floating-point type.
        """
        if name in self.tensors:
            return name
        if tensor.numel() < _MIN_16_BIT_ELEMENTS:
            return self.add(name, to_numpy(tensor))
        return self._add(name, *stored_form(tensor))

    def add_stored(self, name: str, tensor: StoredTensor) -> None:
        """Adds a constant whose elements are on the mesh already."""
        data = _external(tensor.location, tensor.offset, tensor.dtype.itemsize * math.prod(tensor.shape))
        self.tensors[name] = _tensor_header(name, tensor.shape, type_number(tensor.dtype)) + data

    def add_reference(self, name: str, shape: Sequence[int], dtype: Any, reference: Reference) -> None:
        """Adds a constant whose elements need not be written. It keeps a 16-bit floating-point type."""
        kind = _16_BIT_TYPES.get(str(dtype).removeprefix("torch.")) or type_number(dtype)
        self.tensors[name] = _tensor_header(name, shape, kind) + _external(*reference)

    def _add(self, name: str, array: Array, kind: int) -> str:
        if name not in self.tensors:
            if array.nbytes <= _INLINE_BYTES or self._directory is None:
                data = _field(_TensorProto.RAW_DATA, array.tobytes())
            else:
                data = self._write_external(self._directory, array)
            self.tensors[name] = _tensor_header(name, array.shape, kind) + data
        return name

    def _write_external(self, directory: Path, array: Array) -> bytes:
        """Writes a tensor's elements to a file, and returns the fields that locate them."""
        location = f"weights-{len(self.tensors)}.bin" if array.nbytes >= OWN_FILE_BYTES else "weights.bin"
        location = self._data_file or location
        with (directory / location).open("ab") as file:
            file.write(bytes(-file.tell() % ALIGNMENT))
            offset = file.tell()
            file.write(np.ascontiguousarray(array).data)
        return _external(location, offset, array.nbytes)

    def number(self, x: bool | float) -> str:
        """Returns the name of a constant without axes."""
        name = f"number {x!r}"
        if name not in self.numbers:
            self.numbers[name] = x
            dtype = {bool: np.bool_, int: np.int64}.get(type(x), np.float32)
            with np.errstate(over="ignore"):  # The extremes of float64 become infinite.
                self.add(name, np.array(x, dtype))
        return name

    def double(self, x: float) -> str:
        """Returns the name of a constant of float64 without axes."""
        return self.add(f"float64 {x!r}", np.array(x, np.float64))


def save(path: Path, main: Graph) -> None:
    """Writes a model file."""
    path.write_bytes(model(main))


def model(main: Graph) -> bytes:
    """Returns the bytes of a model file."""
    opsets = (
        _field(_OperatorSetIdProto.DOMAIN, domain) + _field(_OperatorSetIdProto.VERSION, version)
        for domain, version in _OPSET_VERSIONS.items()
    )
    return (
        _field(_ModelProto.IR_VERSION, _IR_VERSION)
        + _field(_ModelProto.PRODUCER_NAME, "idlemesh")
        + _field(_ModelProto.GRAPH, main.data)
        + _field(_ModelProto.OPSET_IMPORT, *opsets)
    )


def _read_varint(file: BinaryIO) -> int:
    n = 0
    for shift in range(0, 70, 7):
        (byte,) = file.read(1)
        n |= (byte & 127) << shift
        if byte < 128:
            return n
    raise ValueError("a number is too long")


def _read_size(file: BinaryIO, wire_type: int) -> int:
    """Reads what follows a field's tag up to its payload, and returns the payload's size. A varint has no payload."""
    if wire_type == _Wire.VARINT:
        _read_varint(file)
        return 0
    if wire_type == _Wire.BYTES:
        return _read_varint(file)
    return {_Wire.FIXED64: 8, _Wire.FIXED32: 4}[wire_type]


def _find(file: BinaryIO, start: int, end: int, number: int, *nested: int) -> Iterator[bytes]:
    """Yields the fields at a path of field numbers. It seeks over the others, which may hold gigabytes of weights."""
    while file.seek(start) < end:
        found, wire_type = divmod(_read_varint(file), 1 << _Wire.TYPE_BITS)
        size = _read_size(file, wire_type)
        payload = file.tell()
        start = payload + size
        if start > end:
            raise ValueError("a field is truncated")
        if found != number or wire_type != _Wire.BYTES:
            continue
        if nested:
            yield from _find(file, payload, start, *nested)
        else:
            yield file.read(size)


def input_names(path: Path) -> list[str]:
    """Returns a model's inputs in order, without the weights that old exporters list among them."""
    try:
        with path.open("rb") as file:
            size = file.seek(0, io.SEEK_END)
            weights = set(_find(file, 0, size, _ModelProto.GRAPH, _GraphProto.INITIALIZER, _TensorProto.NAME))
            inputs = _find(file, 0, size, _ModelProto.GRAPH, _GraphProto.INPUT, _ValueInfoProto.NAME)
            return [name.decode() for name in inputs if name not in weights]
    except OSError as e:
        raise InvalidInput(f"cannot read {path}: {e.strerror}") from None
    except (KeyError, ValueError):
        raise InvalidInput(f"{path} is truncated or not an ONNX file; export or download it again") from None
