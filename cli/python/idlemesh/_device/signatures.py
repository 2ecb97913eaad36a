"""Decides once for each signature where its calls run, and computes the hashes by which graphs are looked up."""

import hashlib
from collections.abc import Sequence
from enum import Enum, auto
from typing import Any, NamedTuple

import numpy as np
import torch
from torch._subclasses.fake_tensor import FakeTensorMode

from .._base.errors import Unsupported
from .._capture.placeholder import Layout, layouts_of
from .._capture.recording import SCALAR, TENSOR, Call, flattened
from .._capture.signatures import Signature, without_shape_errors
from .._format.onnx import type_number
from .._ops.aten import is_custom


class Reinterpreted(NamedTuple):
    """Marks a view that reads a buffer's bytes as another type.

    The device stores all floats as float32, so it may have other bytes than PyTorch would, and cannot make that view.
    """

    layout: Layout


class Route(Enum):
    """Where a call runs."""

    QUEUE = auto()
    VIEW = auto()  # The call only describes a part of its operand.
    READ = auto()  # The call reads elements, or its shapes depend on them, so it waits and runs on the client.
    CLIENT = auto()  # The device cannot run the call, or PyTorch is about to raise an error.
    CONSTANT = auto()  # The result is no tensor, and follows from the layouts.


def is_storable(dtype: torch.dtype) -> bool:
    """Reports whether the device holds a type without losing precision."""
    try:
        type_number(dtype)
    except Unsupported:
        return False
    return dtype is not torch.float64


class DeviceSignature(Signature):
    """The signature of a script's call, with its route."""

    def __init__(
        self, call: Call, keys: Sequence[Layout | Reinterpreted], scalars: Sequence[float], mode: FakeTensorMode
    ) -> None:
        """The keys describe the tensors among the arguments, in their order."""
        operands = [key.layout if isinstance(key, Reinterpreted) else key for key in keys]
        super().__init__(call, operands, scalars)
        self.route = self._choose_route(mode, any(isinstance(key, Reinterpreted) for key in keys))
        self.creates_one_tensor = self.returned == [None] and isinstance(self.results, Layout)
        self.returned_operand = self.returned[0] if len(self.returned) == 1 else None
        """The position of the operand that is the call's only result, as with add_, or None."""

        integers: list[int] = []
        created = tuple(self.created) if self.route in (Route.QUEUE, Route.VIEW) else ()
        parts = call.args, call.kwargs, tuple(operands), created
        form = str(call.op), _without_integers(parts, integers)
        self.form = _hash((form, call.is_mixed, call.is_half))
        """A hash that is equal for calls that differ only in their integers."""
        self.integers = np.array(integers, np.int64)
        """The sizes, the strides and the other integers of the call and its tensors."""
        self.checksum = _hash((form, integers))

    def _choose_route(self, mode: FakeTensorMode, has_reinterpreted: bool) -> Route:
        """Decides where the calls with this signature run. It also sets results, if their layouts can be inferred."""
        if self.returns_elements:
            return Route.READ
        if is_custom(self.op):  # Its Python may depend on the script's state at the call.
            return Route.CLIENT
        try:
            with without_shape_errors():
                results = self.infer(mode)
        except Exception:  # noqa: BLE001 - The real operator then gives the result, or raises its own error.
            return Route.READ if self.may_need_elements else Route.CLIENT
        tensors = [x for x in flattened(results) if isinstance(x, torch.Tensor)]
        if any(x.layout is not torch.strided or x.is_nested or x.is_conj() or x.is_neg() for x in tensors):
            return Route.CLIENT
        self.results = layouts_of(results)
        if not tensors and not self.written:
            return Route.READ if results is None else Route.CONSTANT  # A call without a result is an assertion.
        if self.is_view:
            return Route.VIEW
        dtypes = {x.dtype for x in tensors} | {x.dtype for x in self.operands}
        if has_reinterpreted or not all(map(is_storable, dtypes)) or self.resizes_operand:
            return Route.CLIENT
        return Route.QUEUE


def _without_integers(x: Any, integers: list[int]) -> Any:
    """Returns nested tuples with each integer replaced by the type int, and appends the integers to a list.

    The integers that merely number a call's tensors and scalars stay.
    """
    if type(x) is int:
        integers.append(x)
        return int
    if not isinstance(x, tuple) or x[:1] in ((TENSOR,), (SCALAR,)) and type(x[1]) is int:
        return x
    return tuple([_without_integers(item, integers) for item in x])


def _hash(x: Any) -> int:
    """Returns a hash that is the same in every process, unlike Python's hash of a string."""
    return int.from_bytes(hashlib.sha256(repr(x).encode()).digest()[:7], "little")
