"""Turns an ATen call into a recorded call, for a script's queue and for the recorder of loop and map alike.

A recorded call returns tensors without elements, so the package must work out their layouts. PyTorch's fake tensors can
do that, but they are slow. The answer depends only on the call's *signature*: its operator, the layouts of its
operands, and its other arguments apart from the lifted numbers. A model repeats a few signatures, so each is cached.

Both users take the same three steps for each call:

1. encode_call takes the tensors and the lifted numbers out of the arguments.
2. SignatureCache.of finds the Signature, which says what the call creates, changes and returns.
3. The user makes a tensor of its own class for each layout in Signature.created, and returns Signature.nest of those.

Their subclasses of Signature differ in what happens to a call that cannot be recorded: a script runs it on the client,
while a traced function is refused.
"""

import functools
import logging
import math
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any, Generic, TypeVar

import torch
from torch import Tensor
from torch._subclasses.fake_tensor import FakeTensorMode

from .._ops.fake_results import fake_results
from .dataflow import renumbered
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
_MAX_SIGNATURES = 100_000

Templates = tuple[Hashable, ...]
"""The arguments of a call in the notation of recording.py, with its tensors and its lifted numbers counted from zero.

The first item holds the names of the keyword arguments, whose values follow those of the positional arguments.
"""


def encode_call(
    args: Sequence[Any], kwargs: Mapping[str, Any], lift_limit: float | None
) -> tuple[Templates, list[Any], list[float]]:
    """Splits a call's arguments into their templates, their tensors and their lifted numbers.

    Floats are lifted, and so are integers whose magnitude is at most lift_limit. With None, no number is lifted. The
    result is a plain tuple because a script calls this function thousands of times in each step.
    """
    tensors: list[Any] = []
    scalars: list[float] = []
    if kwargs:
        return _encode([tuple(kwargs)], (*args, *kwargs.values()), lift_limit, tensors, scalars), tensors, scalars
    return _encode([()], args, lift_limit, tensors, scalars), tensors, scalars


def _encode(
    templates: list[Hashable], items: Iterable[Any], lift_limit: float | None, tensors: list[Any], scalars: list[float]
) -> Templates:
    """Returns the given templates followed by one for each item, and appends to the lists tensors and scalars."""
    for x in items:
        kind: Any = type(x)
        if kind is int and (lift_limit is None or abs(x) > lift_limit):
            templates.append(x)
        elif isinstance(x, Tensor):
            templates.append((TENSOR, len(tensors)))
            tensors.append(x)
        elif lift_limit is not None and (kind is float or kind is int):
            templates.append((SCALAR, len(scalars), kind))
            scalars.append(x)
        elif isinstance(x, (list, tuple)):
            templates.append(_encode([LIST], x, None, tensors, scalars))
        elif kind is float:
            templates.append((FLOAT, x.hex()))
        elif kind is bool:
            templates.append((BOOL, x))
        elif kind is complex:
            templates.append((COMPLEX, x))
        else:
            templates.append(x)
    return tuple(templates)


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
        self.written: list[Any] = written_tensors(self.op, args, kwargs)
        """The positions of the operands that the call changes."""
        self.returned: list[int | None] = [None if name is None else given[name] for name in schema.returned]
        """For each result in the operator's schema, the position of the operand that it is, or None if it is new."""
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
            return fake_results(self.op, args, kwargs)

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
        """Is the inverse of flatten. The tensors are the call's operands, which a call in place returns."""
        if len(self.returned) == 1 and type(self.results) is Layout:
            operand = self.returned[0]
            return flat[0] if operand is None else tensors[operand]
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


_Signature = TypeVar("_Signature", bound=Signature)


class SignatureCache(Generic[_Signature]):
    """The signatures that a script or a tracer has met. It is not safe for concurrent use."""

    def __init__(self, create: Callable[[Call, Any, Sequence[float], FakeTensorMode], _Signature]) -> None:
        """The function create makes a missing signature from its call, its operands, its scalars and a fake mode."""
        self._create = create
        self._fake_mode = FakeTensorMode(allow_fallback_kernels=False)
        self._known: dict[Hashable, _Signature] = {}

    def of(self, op: Any, templates: Templates, operands: tuple[Hashable, ...], scalars: Sequence[float]) -> _Signature:
        """Returns the signature of an encoded call. The operands describe its tensors, usually by their layouts."""
        key = id(op), templates, operands  # Hashing an operator would call a Python function.
        signature = self._known.get(key)
        if signature is None:
            if len(self._known) == _MAX_SIGNATURES:
                self._known.clear()
            signature = self._known[key] = self._create(_call_of(op, templates), operands, scalars, self._fake_mode)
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


def _call_of(op: Any, templates: Templates) -> Call:
    names: Any = templates[0]
    end = len(templates) - len(names)
    return Call(op, templates[1:end], tuple(zip(names, templates[end:])), ())


def _grouped_mm(a: torch.Tensor, b: torch.Tensor, offsets: Any = None, *_: Any) -> torch.Tensor:
    """Infers a grouped matmul, whose meta function refuses float32 in some versions although the CPU accepts it."""
    if a.dim() != b.dim():  # The groups divide the rows of a or the columns of b.
        return a.new_empty(a.shape[-2], b.shape[-1])
    groups = a.shape[0] if a.dim() == 3 else len(offsets)
    return a.new_empty(groups, a.shape[-2], b.shape[-1])
