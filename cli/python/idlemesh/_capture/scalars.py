"""Turns the Python numbers that differ between steps, such as a learning rate, into inputs of one graph.

Compiling a graph for each value would be far too slow. The scalars and the constant tensors that have varied so far are
therefore packed into one float32 vector for each step, the *host values*. A *slot* is a position in that vector. A
number that has never varied stays a constant of the graph.

A *wide* number is a float64, or an integer that float32 would round. It takes one slot for each 16 of its 64 bits.
"""

import functools
import hashlib
import math
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

import numpy as np
import torch

from .._base.errors import Unsupported
from .._base.tree import Array, to_numpy
from .recording import Recording, arguments

LARGEST_EXACT_INTEGER = 2**24  # A float32 rounds larger integers.
_LARGEST_SCALAR = 2**53 - 1  # A step's scalars are float64.
LIMBS, LIMB_BITS = 4, 16


def _scaled(x: Any, factor: Any) -> Any:
    return x if isinstance(factor, (int, float)) and factor == 1 else x * factor


def _like(x: torch.Tensor, value: Any) -> Any:
    return value if value is None or isinstance(value, torch.Tensor) else torch.full((), value, dtype=x.dtype)


def _addmm(x: Any, a: Any, b: Any, beta: Any = 1, alpha: Any = 1) -> Any:
    product = _scaled(a @ b, alpha)
    return product if isinstance(beta, (int, float)) and beta == 0 else _scaled(x, beta) + product


def _pow(base: Any, exponent: Any) -> Any:
    return (base.log() * exponent).exp() if exponent.is_floating_point() else torch.pow(base, exponent)


# The runner computes a power with one of these exponents in a special way, but only if the exponent is a constant.
_SPECIAL_EXPONENTS = (-2, -1, -0.5, 0, 0.5, 1, 2, 3, 4)
POWERS = (torch.ops.aten.pow.Tensor_Scalar, torch.ops.aten.pow_.Scalar)

# A lifted number reaches the graph as a tensor, which an operator with a scalar argument cannot take. Each formula
# equals the operator of its name, but takes tensors for those arguments. It must give the same bits as the operator,
# because a number that varies over a whole run can be constant within each job when the run is split into several.
_FORMULAS: dict[str, Callable[..., Any]] = {
    "add": lambda x, other, alpha=1: x + _scaled(other, alpha),
    "sub": lambda x, other, alpha=1: x - _scaled(other, alpha),
    "rsub": lambda x, other, alpha=1: other - _scaled(x, alpha),
    "mul": torch.mul,
    "div": torch.div,
    "pow": torch.pow,
    "lerp": lambda x, end, weight: torch.lerp(x, end, weight.to(x.dtype)),
    "addcmul": lambda x, a, b, value=1: x + _scaled(a, value) * b,
    "addcdiv": lambda x, a, b, value=1: x + _scaled(a, value) / b,
    "addmm": _addmm,
    "clamp": lambda x, low=None, high=None: torch.clamp(x, _like(x, low), _like(x, high)),
    "clamp_min": torch.maximum,
    "clamp_max": torch.minimum,
    "eq": torch.eq,
    "ne": torch.ne,
    "lt": torch.lt,
    "le": torch.le,
    "gt": torch.gt,
    "ge": torch.ge,
    "masked_fill": lambda x, mask, value: torch.where(mask, value, x),
    "fill": lambda x, value: value.expand(x.shape),
    "full": lambda size, value, **_: value.expand(size),
    "full_like": lambda x, value, **_: value.expand(x.shape),
    "new_full": lambda x, size, value, **_: value.expand(size),
    "scalar_tensor": lambda value, **_: value,
}


@functools.cache
def formula_of(op: Any) -> Callable[..., Any] | None:
    """Returns an operator's result as a function that takes tensors for scalars, or None if there is none."""
    if op.namespace != "aten" or any(arg.is_out for arg in op._schema.arguments):
        return None
    return _pow if op in POWERS else _FORMULAS.get(op.overloadpacket.__name__.removesuffix("_"))


def liftable(op: Any, args: Sequence[Any]) -> Sequence[Any] | None:
    """Returns a call's arguments if its numbers can be lifted, and otherwise None.

    An exponent that is a whole number is converted to int, because its type selects the formula for the power.
    """
    if op not in POWERS:
        return args if formula_of(op) is not None else None
    base, exponent = args
    if exponent in _SPECIAL_EXPONENTS or isinstance(exponent, complex) or not math.isfinite(exponent):
        return None
    if isinstance(exponent, float) and exponent.is_integer():
        return (base, int(exponent)) if base.is_floating_point() else None
    return args


def digest(tensor: torch.Tensor) -> str:
    """Returns a name that is equal for tensors with the same shape, type and elements."""
    array = np.ascontiguousarray(to_numpy(tensor))
    return f"{array.dtype}{list(tensor.shape)} {hashlib.sha256(array.tobytes()).hexdigest()[:32]}"


@dataclass(frozen=True)
class StepValues:
    """The scalars and constants of one step. Optimizers repeat a scalar for each parameter, so each is stored once."""

    distinct: bytes
    positions: bytes
    """For each scalar, its index in distinct, as int32. distinct holds float64."""
    constants: tuple[tuple[int, bytes], ...]
    """The index and the elements of each constant that differs from that of the first recording."""

    def scalars(self) -> Array:
        return np.frombuffer(self.distinct, np.float64)[np.frombuffer(self.positions, np.int32)]


class Slots(NamedTuple):
    """Where the varying scalars and constants are in a step's vector of host values."""

    scalars: tuple[tuple[int, int], ...]
    """Pairs of an index into Recording.scalars and a position. Scalars that are always equal share a position."""
    constants: tuple[tuple[int, int], ...]
    """Pairs of an index into Recording.constants and the position of the first element."""
    size: int
    wide_scalars: tuple[int, ...] = ()
    """The indices of the scalars that are wide. Their bits are those of a float64."""
    wide_constants: tuple[int, ...] = ()


class HostValues:
    """Finds the scalars and constants that differ between recordings with the same graph, and assigns them slots."""

    def __init__(self, first: Recording) -> None:
        self._constants = first.constants
        self._digests = [digest(constant) for constant in first.constants]
        self._bits = np.array(first.scalars, np.float64).view(np.int64)
        self._must_be_exact = _integer_operands(first)
        self._is_wide = _float64_operands(first)
        self._wide_constants = {i for i, x in enumerate(first.constants) if _is_wide(x)}
        self._varies = np.zeros(len(self._bits), bool)
        # Two scalars have the same class, and can share a slot, if they were equal in every step.
        self._classes = np.zeros(len(self._bits), np.int64)
        self._varying_constants: set[int] = set()
        self._positions: dict[bytes, bytes] = {}  # Steps with equal positions share one copy of them.

    def add(self, recording: Recording) -> StepValues:
        """Takes note of a step's scalars and constants, and returns them in the form that the method vector takes."""
        constants = self.add_constants(enumerate(recording.constants))
        return self.add_scalars(np.array(recording.scalars, np.float64), constants)

    def add_constants(self, by_index: Iterable[tuple[int, torch.Tensor]]) -> tuple[tuple[int, bytes], ...]:
        """Takes note of some constants of a step, and returns them in the form of StepValues."""
        constants = []
        for index, constant in by_index:
            if digest(constant) == self._digests[index]:
                continue
            if _is_wide(constant):
                self._wide_constants.add(index)
            self._varying_constants.add(index)
            constants.append((index, to_numpy(constant).tobytes()))
        return tuple(constants)

    def add_scalars(self, scalars: Array, constants: tuple[tuple[int, bytes], ...]) -> StepValues:
        """Notes which of a step's scalars vary, and returns the step's values in the form that the method vector takes.

        The constants are a result of add_constants.
        """
        bits = scalars.view(np.int64)
        distinct, positions = np.unique(bits, return_inverse=True)
        differs = bits != self._bits
        self._varies |= differs
        self._classes = np.unique(self._classes * len(distinct) + positions, return_inverse=True)[1]
        if differs.any():
            sizes = np.maximum(np.abs(scalars), np.abs(self._bits.view(np.float64)))
            integers = np.where(differs & self._must_be_exact, sizes, 0)
            require_exact(int(integers.max()), _LARGEST_SCALAR)
            self._is_wide |= integers > LARGEST_EXACT_INTEGER
        encoded = positions.astype(np.int32).tobytes()
        return StepValues(distinct.tobytes(), self._positions.setdefault(encoded, encoded), constants)

    def slots(self) -> Slots:
        """Assigns a slot to each scalar and constant that has varied so far."""
        varying = np.flatnonzero(self._varies)
        is_wide = self._is_wide[varying]
        classes, members = np.unique(2 * self._classes[varying] + is_wide, return_inverse=True)
        widths = np.where(classes % 2, LIMBS, 1)
        positions = (np.cumsum(widths) - widths)[members]
        constants, size = [], int(widths.sum())
        for index in sorted(self._varying_constants):
            constants.append((index, size))
            size += self._constants[index].numel() * (LIMBS if index in self._wide_constants else 1)
        wide = tuple(varying[is_wide].tolist()), tuple(sorted(self._varying_constants & self._wide_constants))
        return Slots(tuple(zip(varying.tolist(), positions.tolist())), tuple(constants), size, *wide)

    def vector(self, step: StepValues, slots: Slots) -> Array:
        """Returns a step's vector of host values."""
        vector = np.empty(slots.size, np.float32)
        if slots.scalars:
            indices, positions = np.array(slots.scalars).T
            scalars = step.scalars()[indices]
            with np.errstate(over="ignore"):
                vector[positions] = scalars
            if slots.wide_scalars:
                wide = np.isin(indices, slots.wide_scalars)
                vector[(positions[wide, None] + np.arange(LIMBS)).ravel()] = _limbs(scalars[wide])
        own = dict(step.constants)
        for index, start in slots.constants:
            first = to_numpy(self._constants[index])
            elements = np.frombuffer(own[index], first.dtype) if index in own else first.ravel()
            if index in slots.wide_constants:
                elements = _limbs(elements)
            vector[start : start + len(elements)] = elements
        return vector


def _limbs(numbers: Array) -> Array:
    """Returns the bits of a vector of float64 or of integers in groups of LIMB_BITS, from the lowest on."""
    return np.ascontiguousarray(numbers, "<f8" if numbers.dtype.kind == "f" else "<i8").view("<u2")


def _is_wide(constant: torch.Tensor) -> bool:
    if constant.dtype not in (torch.int32, torch.int64):
        return constant.dtype is torch.float64
    elements = to_numpy(constant)
    return bool(((elements > LARGEST_EXACT_INTEGER) | (elements < -LARGEST_EXACT_INTEGER)).any())


def _float64_operands(recording: Recording) -> Array:
    """Marks the scalars that are tensors of float64, or that a call takes together with one."""
    marked = np.zeros(len(recording.scalars), bool)
    wide = {number for number, layout in enumerate(recording.layouts) if layout.dtype is torch.float64}
    marked[[x.key for x in recording.inputs if x.source == "scalar" and x.number in wide]] = True
    for call in recording.calls if wide else ():
        tensors = list(call.results)
        scalars: list[int] = []
        arguments(call, tensors.append, scalars.append)
        marked[scalars] |= not wide.isdisjoint(tensors)
    return marked


def _integer_operands(recording: Recording) -> Array:
    """Marks the scalars that take part in integer arithmetic, and so must be exact.

    PyTorch itself converts any other integer to a float, such as the divisor of a mean.
    """
    marked = np.array([isinstance(scalar, int) for scalar in recording.scalars], bool)
    for call in recording.calls:
        tensors = [number for number in call.results if number is not None]
        scalars: list[int] = []
        arguments(call, tensors.append, scalars.append)
        if scalars and any(recording.layouts[number].dtype.is_floating_point for number in tensors):
            marked[scalars] = False
    return marked


def require_exact(number: int, largest: int = LARGEST_EXACT_INTEGER) -> None:
    """Refuses an integer that would be rounded on its way to the mesh."""
    if number > largest:
        raise Unsupported(
            f"an integer that differs between steps reaches {number}, but the mesh carries only up to "
            f"{largest} exactly; convert it to float, or pass it in a tensor of the batch"
        )
