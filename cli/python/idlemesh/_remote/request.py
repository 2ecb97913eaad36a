"""Collects the commands that one call of Link.send executes."""

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np

from .._base.tree import Array
from .._format.contract import (
    COMMAND_CREATE,
    COMMAND_DEFINE,
    COMMAND_EXPAND,
    COMMAND_FORGET,
    COMMAND_FREE,
    COMMAND_LOAD,
    COMMAND_READ,
    COMMAND_RUN,
    COMMAND_WRITE,
)
from . import palette
from .encoding import FLOAT32, form, padded, stored_type, text, words

WRITE_BYTES = 16 << 20  # One write command carries at most this many bytes.

_FIRST_TEMPORARY = 1 << 63  # IDs from here on hold the large host inputs of one run.
_MAX_INLINE_FLOAT_BYTES = 256 << 10  # A larger host input goes straight to the device.
_MAX_INLINE_BYTES = 4 << 20


class Command(NamedTuple):
    operation: int
    subject: int
    """The graph or the tensor. It is 0 for a command that frees."""
    encoded: bytes
    """The command's words, or the model of a definition. It is empty for a read and for forgetting."""
    tensors: Sequence[int] = ()
    """The tensors that the command creates or frees."""
    elements: Array | None = None
    """What a write stores."""
    origin: object = None
    """What the caller needs to repair a run after a failure."""

    @property
    def changes_tensors(self) -> bool:
        """Whether the service's journal counts the command."""
        return self.operation in (COMMAND_LOAD, COMMAND_CREATE, COMMAND_WRITE, COMMAND_EXPAND, COMMAND_RUN)


class Request:
    """Commands that the service executes in the order of the calls.

    The caller chooses the numbers of graphs, and the IDs of tensors, which are below 2**63. The request may refer to
    the arrays that it gets, so they must not change until it has been sent.
    """

    def __init__(self) -> None:
        self.commands: list[Command] = []
        self.is_provisional = False
        """Whether a script that is continued may leave the request out.

        Such a request must not overwrite or free any tensor that an earlier request has made.
        """

    def define(self, graph: int, model: bytes) -> None:
        """Gives a number to an ONNX model with inline initializers, in place of any earlier graph."""
        self.commands.append(Command(COMMAND_DEFINE, graph, model))

    def forget(self, graph: int) -> None:
        self.commands.append(Command(COMMAND_FORGET, graph, b""))

    def load(self, tensor: int, name: str, is_frozen: bool) -> None:
        """Makes a tensor from an output of the weights model. A frozen one stays a constant until it is replaced."""
        encoded = words(COMMAND_LOAD, tensor, is_frozen) + text(name.encode())
        self.commands.append(Command(COMMAND_LOAD, tensor, encoded, (tensor,)))

    def write(self, tensor: int, array: Array) -> None:
        """Makes a tensor from an array of float32, bool or an integer type."""
        self._create(tensor, form(array.dtype, array.shape), is_zeroed=False)
        flat = array.reshape(-1)
        width = stored_type(array.dtype).itemsize
        count = WRITE_BYTES // width
        coded = palette.encode(flat.reshape(array.shape))
        for first in range(0, flat.size, count):
            if coded is not None:
                self._expand(tensor, first, coded.codes[first : first + count], coded)
                continue
            part = flat[first : first + count]
            encoded = words(COMMAND_WRITE, tensor, first, part.size * width)
            self.commands.append(Command(COMMAND_WRITE, tensor, encoded, elements=part))

    def _expand(self, tensor: int, first: int, codes: Array, coded: palette.Coded) -> None:
        encoded = words(COMMAND_EXPAND, tensor, first, codes.size, coded.plane) + text(coded.tables.tobytes())
        if codes.size % FLOAT32.itemsize:
            codes = np.pad(codes, (0, -codes.size % FLOAT32.itemsize))
        # As floats, the codes are left out of a quote, like any other elements that do not affect the work.
        self.commands.append(Command(COMMAND_EXPAND, tensor, encoded, elements=codes.view(FLOAT32)))

    def zeros(self, tensor: int, shape: Sequence[int]) -> None:
        """Makes a float32 tensor of zeros."""
        self._create(tensor, form(FLOAT32, shape), is_zeroed=True)

    def _create(self, tensor: int, encoded_form: bytes, is_zeroed: bool) -> None:
        encoded = words(COMMAND_CREATE, tensor, is_zeroed) + encoded_form
        self.commands.append(Command(COMMAND_CREATE, tensor, encoded, (tensor,)))

    def run(self, graph: int, inputs: Sequence[int | Array], outputs: Sequence[int], origin: object = None) -> None:
        """Stores a graph's results in tensors, as if all at once after it has read its inputs.

        An array among the inputs exists only for this run. An output may be one of the inputs.
        """
        ids: list[int] = []
        inline: list[bytes] = []
        temporaries: list[int] = []
        for position, value in enumerate(inputs):
            if isinstance(value, int):
                ids.append(value)
            elif _is_inline(value):
                ids.append(0)
                inline.append(words(position) + form(value.dtype, value.shape) + padded(value.tobytes()))
            else:
                temporaries.append(_FIRST_TEMPORARY + position)
                ids.append(temporaries[-1])
                self.write(temporaries[-1], value)
        encoded = words(COMMAND_RUN, graph, len(ids), *ids, len(outputs), *outputs, len(inline)) + b"".join(inline)
        self.commands.append(Command(COMMAND_RUN, graph, encoded, tuple(outputs), origin=origin))
        self.free(temporaries)

    def read(self, tensor: int) -> None:
        self.commands.append(Command(COMMAND_READ, tensor, b""))

    def free(self, tensors: Sequence[int]) -> None:
        """Removes tensors. Unknown IDs are ignored."""
        if tensors:
            self.commands.append(Command(COMMAND_FREE, 0, words(COMMAND_FREE, len(tensors), *tensors), tuple(tensors)))


def _is_inline(array: Array) -> bool:
    return array.nbytes <= (_MAX_INLINE_FLOAT_BYTES if array.dtype == np.float32 else _MAX_INLINE_BYTES)
