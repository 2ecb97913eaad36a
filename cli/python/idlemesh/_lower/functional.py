"""Builds a graph without side effects from calls that make views and change tensors in place.

A tensor is a root, which owns its memory, or a view of another tensor. A write to a view becomes a new value of each of
its ancestors, and the other views of that root are derived again when they are next read. The graph's values have no
strides, so as_strided is the only operator for which the layout of a root matters.
"""

import math
import operator
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import torch
from torch.fx import Graph, Node

from .._base.errors import Unsupported
from .._ops.aten import Spec, aten, bind, name_of

CALL = "call"  # Under this key, a node's meta has the index of the recorded call that has made it.
HALF = "half"  # A product with a true value under this key in its meta may compute in 16 bits.

_ALIASES = {"aten.alias", "aten.detach"}
_RESHAPES = {"aten.view", "aten._unsafe_view", "aten._reshape_alias", "aten.squeeze", "aten.unsqueeze"}
_SELECTIONS = {"aten.t", "aten.transpose", "aten.permute", "aten.select", "aten.slice", "aten.expand"}
_WINDOWS = {"aten.diagonal", "aten.unfold"}
VIEWS = _ALIASES | _RESHAPES | _SELECTIONS | _WINDOWS | {"aten.as_strided"}


@dataclass(eq=False)
class Memory:
    """The layout of a root, and the number of writes to it."""

    strides: tuple[int, ...]
    offset: int
    is_captured: bool = False
    writes: int = 0


@dataclass(eq=False)
class Value:
    """What a tensor holds. A view is op(parent, *args)."""

    spec: Spec
    memory: Memory
    node: Node | None = None
    writes: int = 0  # The field node is up to date if this equals memory.writes.
    parent: "Value | None" = None
    op: Any = None
    args: tuple[Any, ...] = ()

    def derive(self, shape: Sequence[int], op: Any, *args: Any) -> "Value":
        """Returns a view."""
        return Value(Spec(torch.Size(shape), self.spec.dtype), self.memory, parent=self, op=op, args=args)


def root(tensor: torch.Tensor, node: Node) -> Value:
    """Returns the value of a tensor that shares its memory with no other."""
    return Value(Spec.of(tensor), Memory(tensor.stride(), int(tensor.storage_offset())), node)


def _storage_order(shape: Sequence[int], strides: Sequence[int]) -> list[int] | None:
    """Returns the axes from the outermost to the innermost, or None if the elements overlap or have gaps."""
    order, step = sorted(range(len(shape)), key=lambda axis: -strides[axis]), 1
    for axis in reversed(order):
        if shape[axis] > 1 and strides[axis] != step:
            return None
        step *= shape[axis]
    return order


def _restride(source: Value, layout: torch.Tensor, offset: int) -> Value:
    """Returns a view with a layout's shape and strides, over a tensor's elements in row-major order.

    The clone is free in the runner. It gives the node the same meaning if PyTorch runs the graph.
    """
    strides = [stride if size > 1 else 0 for size, stride in zip(layout.shape, layout.stride())]
    dense = source.derive(source.spec.shape, aten.clone.default)
    return dense.derive(layout.shape, aten.as_strided.default, list(layout.shape), strides, offset)


def _as_strided(source: Value, result: torch.Tensor) -> Value:
    """Returns the view of a root's memory that has the layout of result."""
    while source.parent is not None:
        source = source.parent
    shape, offset = source.spec.shape, int(result.storage_offset()) - source.memory.offset
    order = _storage_order(shape, source.memory.strides)
    last = offset + sum((size - 1) * stride for size, stride in zip(result.shape, result.stride()))
    if order is None or offset < 0 or last >= shape.numel():
        raise Unsupported("as_strided is supported only within a tensor without gaps; call contiguous() first")
    return _restride(source.derive([shape[axis] for axis in order], aten.permute.default, order), result, offset)


def view(source: Value, op: Any, args: Sequence[Any], kwargs: Mapping[str, Any], result: torch.Tensor) -> Value:
    """Returns the value of a call of one of VIEWS."""
    name = name_of(op)
    if name in _ALIASES:
        return source
    if result.numel() == 0:
        return source.derive(result.shape, aten.new_empty.default, list(result.shape))
    if name in _RESHAPES:
        return source.derive(result.shape, aten.view.default, list(result.shape))
    if name == "aten.as_strided":
        return _as_strided(source, result)
    if name in _WINDOWS:
        layout = op(result.new_empty(source.spec.shape), *args[1:], **kwargs)
        return _restride(source, layout, layout.storage_offset())
    _, *rest = bind(op, args, kwargs).values()
    if name == "aten.expand":
        rest = [list(result.shape)]
    return source.derive(result.shape, op, *rest)


class Builder:
    """Appends nodes to a graph."""

    def __init__(self) -> None:
        self.graph = Graph()
        self.call: int | None = None
        """The recorded call to which the next nodes belong."""

    def add(self, spec: Any, op: Any, *args: Any, **kwargs: Any) -> Node:
        """Appends a call whose results have the given Spec, or list of them."""
        name = "item" if op is operator.getitem else op.overloadpacket.__name__.strip("_")
        node = self.graph.create_node("call_function", op, args, kwargs, f"{name}_{len(self.graph.nodes)}")
        node.meta["val"] = spec
        node.meta[CALL] = self.call
        return node

    def empty(self, spec: Spec) -> Node:
        """Appends a tensor whose elements are undefined."""
        return self.add(spec, aten.empty.memory_format, list(spec.shape), dtype=spec.dtype)

    def read(self, value: Value) -> Node:
        """Returns the node with a tensor's current elements."""
        if value.parent is not None and (value.node is None or value.writes != value.memory.writes):
            value.node = self.add(value.spec, value.op, self.read(value.parent), *value.args)
            value.writes = value.memory.writes
        assert value.node is not None
        return value.node

    def write(self, value: Value, node: Node) -> None:
        """Replaces a tensor's elements by those of a node with the same Spec."""
        if value.memory.is_captured:
            raise Unsupported("a tensor that is neither an argument nor part of the state is changed in place")
        if value.spec.shape.numel() == 0:
            return
        updates = [(value, node)]
        while value.parent is not None:
            node = self._write_back(value, value.parent, node)
            value = value.parent
            updates.append((value, node))
        value.memory.writes += 1
        for changed, new in updates:
            changed.node, changed.writes = new, value.memory.writes

    def _write_back(self, child: Value, parent: Value, node: Node) -> Node:
        """Returns the elements of a parent after its view has taken those of node."""
        name, spec = name_of(child.op), parent.spec
        is_whole = child.spec.shape.numel() == spec.shape.numel()
        if name == "aten.clone":
            return node
        if name == "aten.view" or name == "aten.expand" and is_whole:
            return self.add(spec, aten.view.default, node, list(spec.shape))
        if name in ("aten.t", "aten.transpose"):
            return self.add(spec, child.op, node, *child.args)
        if name == "aten.permute":
            axes = [axis % len(spec.shape) for axis in child.args[0]]
            return self.add(spec, child.op, node, [axes.index(axis) for axis in range(len(axes))])
        if name == "aten.select":
            return self.add(spec, aten.select_scatter.default, self.read(parent), node, *child.args)
        if name == "aten.slice":
            return self.add(spec, aten.slice_scatter.default, self.read(parent), node, *child.args)
        order = _storage_order(*child.args[:2]) if name == "aten.as_strided" and is_whole else None
        if order is None:
            return self._scatter(child, parent, node)
        stored = Spec(torch.Size(child.spec.shape[axis] for axis in order), spec.dtype)
        return self.add(spec, aten.view.default, self.add(stored, aten.permute.default, node, order), list(spec.shape))

    def _scatter(self, child: Value, parent: Value, node: Node) -> Node:
        """Writes any view back, by applying the view to the parent's positions and scattering the elements there."""
        shape, count = parent.spec.shape, math.prod(parent.spec.shape)
        flat = Spec(torch.Size([count]), parent.spec.dtype)
        positions = self.add(Spec(flat.shape, torch.int64), aten.arange.default, count)
        positions = self.add(Spec(shape, torch.int64), aten.view.default, positions, list(shape))
        positions = self.add(Spec(child.spec.shape, torch.int64), child.op, positions, *child.args)
        elements = self.add(flat, aten.view.default, self.read(parent), [count])
        elements = self.add(flat, aten.index_put.default, elements, [positions], node)
        return self.add(parent.spec, aten.view.default, elements, list(shape))
