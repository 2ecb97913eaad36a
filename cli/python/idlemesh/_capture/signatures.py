"""Encodes an ATen call, and infers the layouts of its results without computing them.

Every call that the package records passes through here, whether a script has queued it or a traced function has made
it. Inferring layouts with fake tensors is slow, but depends only on a call's *signature*: its operator, the layouts of
its operands, and its other arguments. A model repeats a few signatures, so its callers keep each one.
"""

import functools
import math
from collections.abc import Callable, Mapping, Sequence
from typing import Any

import torch
from torch._subclasses.fake_tensor import FakeTensorMode

from .._ops.fake_results import fake_results
from .placeholder import Layout
from .recording import BOOL, FLOAT, LIST, SCALAR, TENSOR, Call, arguments, flattened, schema_of, written_tensors

_DATA_DEPENDENT_TAGS = {torch.Tag.data_dependent_output, torch.Tag.dynamic_output_shape}

IsLifted = Callable[[Any], bool]
"""Reports whether an argument is a number that becomes an input of the graph, as a learning rate must."""


class EncodedCall:
    """A call whose tensors and lifted numbers are taken out of its arguments, and counted from zero."""

    def __init__(self, op: Any, args: Sequence[Any], kwargs: Mapping[str, Any], is_lifted: IsLifted | None) -> None:
        self.tensors: list[torch.Tensor] = []
        self.scalars: list[float] = []
        positional = tuple([self._template(x, is_lifted) for x in args])
        named = tuple([(name, self._template(x, is_lifted)) for name, x in kwargs.items()])
        self.call = Call(op, positional, named, ())

    def _template(self, x: Any, is_lifted: IsLifted | None) -> Any:
        if isinstance(x, torch.Tensor):
            self.tensors.append(x)
            return TENSOR, len(self.tensors) - 1
        if is_lifted is not None and is_lifted(x):
            self.scalars.append(x)
            return SCALAR, len(self.scalars) - 1, type(x)
        if isinstance(x, (list, tuple)):
            return LIST, *[self._template(item, None) for item in x]
        if type(x) is float:
            return FLOAT, x.hex()
        return (BOOL, x) if type(x) is bool else x


class Signature:
    """What all calls with the same operator, layouts and unlifted arguments have in common. It holds no tensor."""

    def __init__(self, encoded: EncodedCall, operands: Sequence[Layout]) -> None:
        self.op = encoded.call.op
        self.call = encoded.call
        self.operands = operands
        self.scalar_count = len(encoded.scalars)
        self._scalars = encoded.scalars

        schema = schema_of(self.op)
        args, kwargs = arguments(self.call, int, int)
        given = dict(zip(schema.names, args), **kwargs)
        self.written: list[Any] = written_tensors(self.op, given)
        """The positions of the operands that the call changes."""
        self.returned: list[int | None] = [None if name is None else given[name] for name in schema.returned]
        """For each result in the operator's schema, the position of the operand that it is, or None."""
        self.generator = given.get("generator")
        self.is_random = schema.is_random
        self.is_view = schema.is_view
        self.results: Any = None
        """The layouts of the results, nested as the operator returns them. The caller sets them from infer."""

    @property
    def returns_elements(self) -> bool:
        """Whether the operator gives Python the elements of a tensor, as item does."""
        return torch.Tag.data_dependent_output in self.op.tags

    @property
    def may_need_elements(self) -> bool:
        """Whether infer may fail because a result's shape depends on elements, as that of nonzero does."""
        return not _DATA_DEPENDENT_TAGS.isdisjoint(self.op.tags)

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

    def by_result(self, nested: Any) -> Sequence[Any]:
        """Turns what the operator returns, or its layouts, into one item for each result in its schema."""
        if len(self.returned) == 1:
            return [nested]
        return nested or [None] * len(self.returned)


def _grouped_mm(a: torch.Tensor, b: torch.Tensor, offsets: Any = None, *_: Any) -> torch.Tensor:
    """Infers a grouped matmul, whose meta function refuses float32 in some versions although the CPU accepts it."""
    if a.dim() != b.dim():  # The groups divide the rows of a or the columns of b.
        return a.new_empty(a.shape[-2], b.shape[-1])
    groups = a.shape[0] if a.dim() == 3 else len(offsets)
    return a.new_empty(groups, a.shape[-2], b.shape[-1])
