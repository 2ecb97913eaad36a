"""Computes the nodes of a graph that follow from shapes and constants alone, such as a causal mask.

An export lowers its graph at the largest sizes that it allows, where a mask for the whole batch would take 64 GiB. An
axis along which a tensor only repeats itself therefore gets no memory.
"""

import math
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

import torch
from torch.fx import Node, map_arg
from torch.utils import _pytree as pytree

from .._ops.aten import Spec, aten, inputs_of

_MAX_BYTES = 4 << 30  # One tensor may take this many bytes, which is a mask for 65,536 tokens.
_COPIES = (aten.clone, aten._to_copy)
_FILLS = (aten.full, aten.ones, aten.zeros)
_VIEWS = (aten.expand, aten.permute, aten.select, aten.slice, aten.t, aten.transpose, aten.unsqueeze, aten.view)


class _TooLarge(Exception):
    pass


def static_value(result: Node, constants: Mapping[str, torch.Tensor]) -> torch.Tensor | None:
    """Returns a tensor that broadcasts to a node's elements, or None if they are not static or are too many."""
    needed = _static_ancestors(result)
    if needed is None:
        return None
    values: dict[Node, Any] = {}

    def value(node: Node) -> Any:
        if node in values:
            return values[node]
        spec = node.meta["val"]
        return torch.zeros((), dtype=spec.dtype).expand(spec.shape)  # Only its shape and its type are used.

    for node in (node for node in result.graph.nodes if node in needed):
        if node.op == "get_attr":
            values[node] = constants[node.target]
            continue
        try:
            values[node] = _call(node.target, map_arg(node.args, value), map_arg(node.kwargs, value), node.meta["val"])
        except _TooLarge:
            return None
    return _without_repeats(values[result])


def _static_ancestors(result: Node) -> set[Node] | None:
    """Returns a node and all that it needs, or None if an input, a random number or undefined memory is among them."""
    found, pending = set(), [result]
    while pending:
        node = pending.pop()
        is_random = torch.Tag.nondeterministic_seeded in getattr(node.target, "tags", ())
        if node.op == "placeholder" or is_random or "empty" in getattr(node.target, "__name__", ""):
            return None
        if node not in found:
            found.add(node)
            pending += inputs_of(node)
    return found


def _call(op: Any, args: Any, kwargs: Any, spec: Any) -> Any:
    """Computes a node on real tensors. Where it can, it leaves broadcast axes unexpanded to save memory."""
    packet = getattr(op, "overloadpacket", None)
    if packet in _VIEWS:
        with suppress(RuntimeError):  # The strides may not allow this view.
            return op(*args, **kwargs)
    if packet in _FILLS:
        return op([], *args[1:], **kwargs).expand(spec.shape)
    if isinstance(spec, Spec) and (packet in _COPIES or torch.Tag.pointwise in getattr(op, "tags", ())):
        args, kwargs = pytree.tree_map_only(torch.Tensor, _without_repeats, (args, kwargs))
        shapes = [x.shape for x in pytree.tree_leaves((args, kwargs)) if isinstance(x, torch.Tensor)]
        _require_room(Spec(torch.broadcast_shapes(*shapes), spec.dtype))
        return op(*args, **kwargs).expand(spec.shape)
    for x in pytree.tree_leaves((spec, args, kwargs), is_leaf=lambda x: isinstance(x, Spec)):
        if isinstance(x, (Spec, torch.Tensor)):
            _require_room(x)
    args, kwargs = pytree.tree_map_only(torch.Tensor, torch.Tensor.contiguous, (args, kwargs))
    return op(*args, **kwargs)


def _require_room(x: Spec | torch.Tensor) -> None:
    if math.prod(x.shape) * x.dtype.itemsize > _MAX_BYTES:
        raise _TooLarge


def _without_repeats(x: torch.Tensor) -> torch.Tensor:
    """Returns the smallest view of a tensor that broadcasts to it."""
    axes = [axis for axis in range(x.dim()) if x.shape[axis] > 1]
    for axis in sorted(axes, key=lambda axis: x.stride()[axis] != 0):
        first = x.narrow(axis, 0, 1)
        if x.stride(axis) == 0 or torch.equal(x, first.expand_as(x)):
            x = first
    return x
