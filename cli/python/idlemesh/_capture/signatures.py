"""Turns an ATen call into a recorded call, for a script's queue and for the recorder of loop and map alike.

A recorded call returns tensors without elements, so the package must work out their layouts. PyTorch's fake tensors can
do that, but they are slow. The answer depends only on the call's *signature*: its operator, the layouts of its
operands, and its other arguments apart from the lifted numbers. A model repeats a few signatures, so each is cached.

Both users take the same three steps for each call:

1. A CallEncoder takes the tensors and the lifted numbers out of the arguments, and makes a key of the rest.
2. A SignatureCache has the Signature for that key, which says what the call creates, changes and returns.
3. The user makes a tensor of its own class for each layout in Signature.created, and returns Signature.nest of those.

Their subclasses of Signature differ in what happens to a call that cannot be recorded: a script runs it on the client,
while a traced function is refused.
"""

import functools
import itertools
import logging
import math
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any, TypeVar

import torch
from torch import Tensor
from torch._subclasses.fake_tensor import FakeTensorMode

from .._ops.aten import is_integer, name_of
from .._ops.checks import check_arguments
from .._ops.fake_results import fake_results
from .autocast import asks_for_half
from .dataflow import renumbered
from .overlap import conflicts
from .placeholder import Layout
from .recording import (
    BOOL,
    COMPLEX,
    FLOAT,
    LIST,
    SCALAR,
    TENSOR,
    Call,
    arguments,
    flattened,
    schema_of,
    written_tensors,
)

SEED_LIMIT = 2**62  # The seed of each random call is below this bound.
_DATA_DEPENDENT_TAGS = {torch.Tag.data_dependent_output, torch.Tag.dynamic_output_shape}
_MIXED, _HALF = 1, 2
_MAX_SIGNATURES = 100_000
_backward_pass = torch._C._current_graph_task_id
_enter_autocast, _leave_autocast = torch.autocast_increment_nesting, torch.autocast_decrement_nesting

CallKey = tuple[Hashable, ...]
"""Identifies a call's signature. It is flat, because hashing and comparing nested tuples would slow a script down.

It has the operator's ID, the names of the keyword arguments, the bits of Call.is_mixed and Call.is_half, and then these
items for the arguments in their order:

- A tensor is a named tuple that describes it, usually its Layout.
- A lifted number is its type, which is int or float.
- A list is (LIST, its length), followed by its items.
- Any other argument is its template; see recording.py.
"""


class CallEncoder:
    """Splits calls into their keys, their tensors and their lifted numbers. A script's step makes thousands of them.

    A lifted number is an argument that is kept beside the key and not in it, so that calls which differ only in such
    numbers, as in a learning rate, share a signature.
    """

    def __init__(self, usual_tensor: type[Tensor], describe: Callable[[Any], Hashable], lift_limit: float) -> None:
        """The function describe returns what stands for a tensor in a key, such as its Layout.

        An integer whose magnitude exceeds lift_limit is never lifted, and so stays in the key. usual_tensor is the
        class that most tensors will have, which is recognised faster than the others.
        """
        self._usual_tensor = usual_tensor
        self._describe = describe
        self._lift_limit = lift_limit

    def encode(
        self, op: Any, args: Sequence[Any], kwargs: Mapping[str, Any], lifts: bool
    ) -> tuple[CallKey, list[Any], list[float]]:
        """Returns a call's key, its tensors and its lifted numbers, of which there are none unless lifts is set."""
        # Activation checkpointing repeats forward calls within a backward pass, and enables gradients for those.
        is_backward = _backward_pass() != -1 and not torch.is_grad_enabled()
        # Autocast is turned off within a call, but its contexts still count their depth.
        _enter_autocast()
        is_in_autocast = _leave_autocast() > 0
        context = _MIXED | _HALF if asks_for_half(is_backward) else _MIXED * (is_backward or is_in_autocast)
        key: list[Any] = [id(op), (), context]  # Hashing an operator would call a Python function.
        tensors: list[Any] = []
        scalars: list[float] = []
        if kwargs:
            key[1] = tuple(kwargs)
            args = (*args, *kwargs.values())
        self._add(args, lifts, key, tensors, scalars)
        return tuple(key), tensors, scalars

    def _add(self, items: Iterable[Any], lifts: bool, key: list[Any], tensors: list[Any], scalars: list[float]) -> None:
        """Appends arguments to a key, and collects their tensors and lifted numbers. A list's numbers stay unlifted."""
        describe = self._describe
        for x in items:
            kind = type(x)
            if kind is self._usual_tensor:
                key.append(describe(x))
                tensors.append(x)
            elif lifts and (kind is float or kind is int and abs(x) <= self._lift_limit):
                key.append(kind)
                scalars.append(x)
            elif kind is int or x is None:
                key.append(x)
            elif kind is bool:
                key.append((BOOL, x))
            elif kind is float:
                key.append((FLOAT, x.hex()))
            elif kind is list or kind is tuple or kind is torch.Size:
                key.append((LIST, len(x)))
                self._add(x, False, key, tensors, scalars)
            elif isinstance(x, Tensor):
                key.append(describe(x))
                tensors.append(x)
            else:
                key.append((COMPLEX, x) if kind is complex else x)


def _decode(op: Any, key: CallKey) -> tuple[Call, list[Any]]:
    """Returns the call that a key stands for, and the descriptions of its tensors."""
    names: Any = key[1]
    context: Any = key[2]
    items = iter(key[3:])
    operands: list[Any] = []
    scalars = itertools.count()

    def template(item: Any) -> Any:
        if item is int or item is float:
            return SCALAR, next(scalars), item
        if type(item) is tuple and item[0] == LIST:
            return LIST, *[template(next(items)) for _ in range(item[1])]
        if isinstance(item, tuple) and type(item) is not tuple:
            operands.append(item)
            return TENSOR, len(operands) - 1
        return item

    templates = tuple(map(template, items))
    end = len(templates) - len(names)
    kwargs = tuple(zip(names, templates[end:]))
    return Call(op, templates[:end], kwargs, (), is_mixed=bool(context & _MIXED), is_half=context >= _HALF), operands


class Signature:
    """What all calls with the same operator, layouts and unlifted arguments have in common. It holds no tensor."""

    def __init__(self, call: Call, operands: Sequence[Layout], scalars: Sequence[float]) -> None:
        """The call numbers its operands and lifted numbers from zero. The scalars are examples of those numbers."""
        self.op = call.op
        self.call = call
        self.operands = operands
        self.scalar_count = len(scalars)
        self._scalars = scalars

        schema = schema_of(self.op)
        args, kwargs = arguments(call, int, int)
        given = dict(zip(schema.names, args), **kwargs)
        written: list[Any] = written_tensors(self.op, args, kwargs)
        self.written = written
        """The positions of the operands that the call changes."""
        self.returned: list[int | None] = [None if name is None else given[name] for name in schema.returned]
        """For each result in the operator's schema, the position of the operand that it is, or None if it is new."""
        self.conflicts = conflicts(self.op, operands, written)
        """The pairs of operands for which PyTorch rejects the call if they share their memory."""
        self.may_fail = any(is_integer(layout.dtype) for layout in operands) and not _is_total(self.op)
        """Whether the runner may refuse the operands' elements, as indices or as divisors."""
        self.generator = given.get("generator")
        self.is_random = schema.is_random
        self.is_view = schema.is_view
        self.results: Any = None
        """The layouts of the results, nested as the operator returns them. A subclass sets them from infer."""

    @property
    def returns_elements(self) -> bool:
        """Whether the operator gives Python the elements of a tensor, as item does."""
        return torch.Tag.data_dependent_output in self.op.tags

    @property
    def may_need_elements(self) -> bool:
        """Whether infer may fail because a result's shape depends on elements, as that of nonzero does."""
        return not _DATA_DEPENDENT_TAGS.isdisjoint(self.op.tags)

    @functools.cached_property
    def created(self) -> list[Layout | None]:
        """The layout of each new tensor in the flattened result. None marks a result that is absent or an operand."""
        return self.flatten(self.results)

    @functools.cached_property
    def resizes_operand(self) -> bool:
        """Whether the call gives a tensor that it overwrites another shape, as the argument out allows."""
        pairs = zip(self.returned, self._by_result(self.results))
        return any(i is not None and self.operands[i].shape != layout.shape for i, layout in pairs)

    @functools.cached_property
    def result_elements(self) -> int:
        return sum(math.prod(layout.shape) for layout in flattened(self.results) if layout is not None)

    def infer(self, mode: FakeTensorMode) -> Any:
        """Returns the results as fake tensors, or raises the operator's error."""
        with mode:
            args, kwargs = arguments(self.call, lambda i: self.operands[i].fake(mode), self._scalars.__getitem__)
            if self.op.__name__.startswith("_grouped_mm."):
                return _grouped_mm(*args)
            results = fake_results(self.op, args, kwargs)
            check_arguments(self.op, args, kwargs)
            return results

    def call_on(self, operands: Sequence[int], first_scalar: int) -> Call:
        """Returns the call as a recording stores it, given the numbers of its operands and of its first scalar."""
        return renumbered(self.call, operands.__getitem__, first_scalar.__add__)

    def flatten(self, nested: Any) -> list[Any]:
        """Turns what the operator returns into one item for each item of created."""
        flat: list[Any] = []
        for operand, item in zip(self.returned, self._by_result(nested)):
            flat += flattened(item) if operand is None else [None]
        return flat

    def nest(self, flat: Sequence[Any], tensors: Sequence[Tensor]) -> Any:
        """Arranges the items of created as the operator returns them, which undoes flatten.

        The tensors are the call's operands, which a call in place returns.
        """
        if self.returned == [None] and type(self.results) is Layout:
            return flat[0]
        remaining = iter(flat)
        nested = []
        for operand, layouts in zip(self.returned, self._by_result(self.results)):
            own = [next(remaining) for _ in layouts] if isinstance(layouts, list) else next(remaining)
            nested.append(own if operand is None else tensors[operand])
        return nested[0] if len(nested) == 1 else tuple(nested) or None

    def _by_result(self, nested: Any) -> Sequence[Any]:
        """Turns what the operator returns, or its layouts, into one item for each result in its schema."""
        if len(self.returned) == 1:
            return [nested]
        return nested or [None] * len(self.returned)


def _is_total(op: Any) -> bool:
    """Reports whether an operator is a copy or an elementwise function that accepts all integers."""
    name = name_of(op).removeprefix("aten.").rstrip("_")
    is_division = name in ("div", "floor_divide", "remainder", "fmod")
    return name in ("_to_copy", "copy") or torch.Tag.pointwise in op.tags and not is_division


_Signature = TypeVar("_Signature", bound=Signature)


class SignatureCache(dict[CallKey, _Signature]):
    """The signatures that a script or a tracer has met. Use get, and add after a miss."""

    def __init__(self, create: Callable[[Call, Any, Sequence[float], FakeTensorMode], _Signature]) -> None:
        """The function create makes a signature from its call, its operands, its scalars and a fake mode."""
        super().__init__()
        self._create = create
        self._fake_mode = FakeTensorMode(allow_fallback_kernels=False)

    def add(self, op: Any, key: CallKey, scalars: Sequence[float]) -> _Signature:
        """Creates and returns the signature of a call that a CallEncoder has split."""
        if len(self) == _MAX_SIGNATURES:
            self.clear()
        call, operands = _decode(op, key)
        signature = self[key] = self._create(call, operands, scalars, self._fake_mode)
        return signature


def draw_seed(generator: torch.Generator | None = None) -> int:
    """Advances a generator, by default PyTorch's own, in place of a random call that is only recorded.

    The number is the same whenever the generator has the same state, as after torch.manual_seed, or when activation
    checkpointing has set the generator back.
    """
    return int(torch.randint(SEED_LIMIT, (), generator=generator))


@contextmanager
def without_shape_errors() -> Iterator[None]:
    """Keeps PyTorch from logging a traceback when Signature.infer fails, for callers that expect such failures."""
    logger = logging.getLogger(FakeTensorMode.__module__)
    was_disabled = logger.disabled
    logger.disabled = True
    try:
        yield
    finally:
        logger.disabled = was_disabled


def _grouped_mm(a: torch.Tensor, b: torch.Tensor, offsets: Any = None, *_: Any) -> torch.Tensor:
    """Infers a grouped matmul, whose meta function refuses float32 in some versions although the CPU accepts it."""
    if a.dim() != b.dim():  # The groups divide the rows of a or the columns of b.
        return a.new_empty(a.shape[-2], b.shape[-1])
    groups = a.shape[0] if a.dim() == 3 else len(offsets)
    return a.new_empty(groups, a.shape[-2], b.shape[-1])
