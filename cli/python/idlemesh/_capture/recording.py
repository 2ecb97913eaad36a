"""The ATen calls of one run of a function, in a form that can be compared and replayed."""

import functools
from collections.abc import Callable, Hashable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Literal, NamedTuple

import torch

from .._base.source import Location, describe
from .._ops.aten import written_arguments
from .placeholder import Layout

# The arguments of a call are stored as *templates*, which hold no tensors and can be hashed and compared. A template is
# the argument itself, or a tuple that starts with one of the following tags and has the form beside it.
TENSOR = "tensor"  # (TENSOR, the tensor's number)
SCALAR = "scalar"  # (SCALAR, an index into Recording.scalars, int or float)
LIST = "list"  # (LIST, template, ...)
FLOAT = "float"  # (FLOAT, the result of hex), so that NaN equals itself and 1.0 differs from 1
BOOL = "bool"  # (BOOL, the value), so that True differs from 1
COMPLEX = "complex"  # (COMPLEX, the value), so that 1 + 0j differs from 1


class Input(NamedTuple):
    """A tensor that the function reads, but does not compute."""

    number: int
    source: Literal["variable", "batch", "constant", "scalar", "hyperparameters"]
    key: Any
    """The variable's name if the source is "variable". Otherwise it is an index into the list that the source names."""
    layout: Layout


class Call(NamedTuple):
    """One call of an operator."""

    op: Any
    args: tuple[Hashable, ...]
    kwargs: tuple[tuple[str, Hashable], ...]
    results: tuple[int | None, ...]
    """The number of each new tensor in the flattened result."""
    repeats: int | None = None
    """The index of an earlier call whose random numbers this one draws again."""
    is_mixed: bool = False
    """Whether the call is within autocast or a backward pass, where mixed precision may avoid 16-bit values."""
    is_half: bool = False
    """Whether autocast or a trainer has asked for 16 bits in the call, or in the one whose gradient it computes."""


class Backward(NamedTuple):
    """A call of backward, whose operators are Recording.calls[start:end]."""

    start: int
    end: int
    gradients: dict[str, int]
    """The number of each variable's gradient when the call returns, unless the step has left that unchanged."""
    location: Location


class Query(NamedTuple):
    """Python's read of a tensor that is computed from the batch."""

    number: int
    calls: tuple[int, ...]
    """The indices of the calls that lead to the tensor."""
    buffers: Mapping[str, torch.Tensor]
    """The variables that those calls read. No step changes them."""
    location: Location


@dataclass
class Recording:
    """The ATen calls of one run of a function, with their inputs and their results."""

    inputs: list[Input] = field(default_factory=list)
    calls: list[Call] = field(default_factory=list)
    results: dict[str, int] = field(default_factory=dict)
    """The number of each tensor that the function returns."""
    assigned: dict[str, int] = field(default_factory=dict)
    """The number of the new value of each variable that the function changes."""
    overwritten: set[int] = field(default_factory=set)
    """The tensors that are changed in place, directly or through a view."""
    layouts: list[Layout] = field(default_factory=list)
    """The layout of each tensor, by its number."""

    scalars: list[float] = field(default_factory=list)
    constants: list[torch.Tensor] = field(default_factory=list)
    locations: list[Location] = field(default_factory=list)
    """The source line of each call."""
    reads: list[Hashable] = field(default_factory=list)
    """A digest of each known tensor that Python has read."""
    queries: list[Query] = field(default_factory=list)
    answers: list[torch.Tensor] = field(default_factory=list)
    draws: list[torch.Tensor | None] = field(default_factory=list)
    """One item for each random call: its result if it was drawn on the client because Python reads it, or else None."""
    draw_location: Location = ()
    """Where Python first reads a random number."""
    backwards: list[Backward] = field(default_factory=list)
    """The backward passes. They are noted only if the step is to be divided among devices."""
    checks: set[int] = field(default_factory=set)
    """The indices of the calls that the recorder has added to check the operands of others."""
    bytes: int = 0
    """The size of all tensors that the calls allocate."""

    def signature(self) -> Hashable:
        """Returns a key that is equal for recordings that differ only in the values of scalars and constants."""
        return tuple(self.inputs), tuple(self.calls), tuple(self.results.items()), tuple(self.assigned.items())

    def describe(self, name: str) -> str:
        """Returns the source line that last writes a result or a variable, to be appended to a message."""
        number = self.results.get(name, self.assigned.get(name))
        for call, location in zip(reversed(self.calls), reversed(self.locations)):
            if number in call.results or schema_of(call.op).written and call.args[:1] == ((TENSOR, number),):
                return describe(location)
        return describe(self.locations[-1]) if self.locations else ""

    def depending_on_batch(self) -> set[int]:
        """Returns the numbers of the tensors that are computed from the batch."""
        found = {x.number for x in self.inputs if x.source == "batch"}
        for call in self.calls:
            operands: list[int] = []
            arguments(call, operands.append, int)
            if not found.isdisjoint(operands):
                found.update(number for number in call.results if number is not None)
                found.update(operands[:1] if schema_of(call.op).written else ())
        return found

    def has_host_draws(self) -> bool:
        """Reports whether random numbers were drawn on the client because Python reads them."""
        return any(draw is not None for draw in self.draws)


def fill(template: Any, tensor: Callable[[int], Any], scalar: Callable[[int], Any]) -> Any:
    """Returns the argument that a template stands for. The two functions look up a tensor and a scalar by number."""
    if type(template) is not tuple:
        return template
    tag = template[0]
    if tag == TENSOR:
        return tensor(template[1])
    if tag == SCALAR:
        return scalar(template[1])
    if tag == LIST:
        return [fill(item, tensor, scalar) for item in template[1:]]
    return float.fromhex(template[1]) if tag == FLOAT else template[1]


def arguments(
    call: Call, tensor: Callable[[int], Any], scalar: Callable[[int], Any]
) -> tuple[list[Any], dict[str, Any]]:
    """Returns a call's positional and keyword arguments. The two functions look up a tensor and a scalar by number."""
    args = [fill(arg, tensor, scalar) for arg in call.args]
    return args, {name: fill(arg, tensor, scalar) for name, arg in call.kwargs}


def flattened(result: Any) -> list[Any]:
    """Returns the leaves of an operator's result."""
    if type(result) in (list, tuple):
        return [leaf for item in result for leaf in flattened(item)]
    return [result]


class Schema(NamedTuple):
    """What an operator does with its arguments."""

    names: tuple[str, ...]
    written: tuple[str, ...]
    """The arguments that it changes in place."""
    returned: tuple[str | None, ...]
    """For each result, the name of the argument that the operator changes and returns there, or None."""
    is_view: bool
    is_random: bool


@functools.cache
def schema_of(op: Any) -> Schema:
    """Returns an operator's argument names, which of them it changes or returns, and whether it is a view or random."""
    declared = op._schema
    written = {arg.name: arg.alias_info for arg in declared.arguments if arg.name in written_arguments(op)}

    def returned(result: Any) -> str | None:
        if not (result.alias_info and result.alias_info.is_write):
            return None
        return str(next(name for name, alias in written.items() if alias.before_set == result.alias_info.before_set))

    return Schema(
        names=tuple(arg.name for arg in declared.arguments),
        written=tuple(written),
        returned=tuple(returned(result) for result in declared.returns),
        is_view=any(result.alias_info and not result.alias_info.is_write for result in declared.returns),
        is_random=torch.Tag.nondeterministic_seeded in op.tags and "attention" not in op.__name__,
    )


def written_tensors(op: Any, args: Sequence[Any], kwargs: Mapping[str, Any]) -> list[torch.Tensor]:
    """Returns the tensors that a call changes. Batch norm's schema hides that it changes the running statistics."""
    schema = schema_of(op)
    given = dict(zip(schema.names, args), **kwargs)
    names = schema.written
    if op is torch.ops.aten.native_batch_norm.default and given["training"]:
        names = ("running_mean", "running_var")
    return [tensor for name in names for tensor in flattened(given.get(name)) if tensor is not None]
