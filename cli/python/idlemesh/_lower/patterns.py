"""Finds expressions in a lowered graph, and replaces them.

A pattern is a string, which names any argument, or a tuple of an operator's name and the patterns of its first
arguments. Anything else must equal the argument. Nodes that only copy their input do not count.
"""

from collections.abc import Callable, Iterator, Sequence
from typing import Any

import torch
from torch.fx import Node

from .._ops.aten import Spec, aten, is_float32, name_of
from .functional import Builder
from .rounding import UNROUNDED

Bindings = dict[str, Any]

_COMMUTATIVE = {"add", "mul"}
_COPIES = {"clone", "_to_copy", "view", "slice", "expand"}


def spec_of(node: Node) -> Spec:
    spec: Spec = node.meta["val"]
    return spec


def has_shape(shape: Sequence[int], *arguments: Any) -> bool:
    return all(isinstance(x, Node) and spec_of(x).shape == shape for x in arguments)


def operator_of(node: Any) -> str:
    """Returns the name of a node's operator without its namespace, or an empty string."""
    is_call = isinstance(node, Node) and isinstance(node.target, torch._ops.OpOverload)
    return name_of(node.target).partition(".")[2] if is_call else ""


def is_copy(node: Any) -> bool:
    """Reports whether a node has the value of its first argument. A cast has, because Round follows it."""
    if operator_of(node) not in _COPIES:
        return False
    own, source = spec_of(node), spec_of(node.args[0])
    are_floats = is_float32(own.dtype) and is_float32(source.dtype)
    return own.shape == source.shape and (are_floats or own.dtype is source.dtype)


def original(node: Any) -> Any:
    """Returns the argument of which an argument is a copy, or else itself."""
    while is_copy(node):
        node = node.args[0]
    return node


def match(pattern: Any, node: Any) -> Bindings | None:
    """Returns the arguments that the pattern's names stand for, or None if it does not describe the node."""
    return next(_matches(pattern, node, {}), None)


def _matches(pattern: Any, argument: Any, found: Bindings) -> Iterator[Bindings]:
    """Yields the bindings that extend found, one for each way in which an argument matches a pattern.

    A string is a variable, a list matches item by item, a tuple is an operator with its arguments, and anything else is
    a literal.
    """
    argument = original(argument)
    if isinstance(pattern, str):
        if found.get(pattern, argument) is argument:
            yield {**found, pattern: argument}
    elif isinstance(pattern, list):
        if isinstance(argument, (list, tuple)) and len(argument) == len(pattern):
            yield from _all_match(pattern, argument, found)
    elif not isinstance(pattern, tuple):
        if argument == pattern:
            yield found
    elif operator_of(argument) == pattern[0] and "alpha" not in argument.kwargs:
        yield from _all_match(pattern[1:], argument.args, found)
        if pattern[0] in _COMMUTATIVE:
            yield from _all_match(pattern[1:], argument.args[::-1], found)


def _all_match(patterns: Any, arguments: Any, found: Bindings) -> Iterator[Bindings]:
    if not patterns:
        yield found
    elif arguments:
        for more in _matches(patterns[0], arguments[0], found):
            yield from _all_match(patterns[1:], arguments[1:], more)


def replace(old: Node, new: Node) -> None:
    """Gives the readers of a node another, and erases all that only the old one has needed."""
    old.replace_all_uses_with(new)
    if UNROUNDED in old.meta:
        new.meta[UNROUNDED] = old.meta[UNROUNDED]
    prune(old)


def prune(node: Node) -> None:
    """Erases a call that has no readers, and then does the same for its arguments."""
    pending = [node]
    while pending:
        node = pending.pop()
        if node.op == "call_function" and not node.users and not node._erased:
            pending += node.all_input_nodes
            node.graph.erase_node(node)


class Rewriter:
    """The base of a set of rules, which add nodes to a graph."""

    def __init__(self, builder: Builder) -> None:
        self._graph, self._add = builder.graph, builder.add

    def apply(self, rules: Sequence[tuple[str, Callable[[Node], None]]]) -> None:
        """Calls each rule in turn for the nodes of an operator that have floats. It inserts its nodes before them."""
        by_operator: dict[str, list[Node]] = {}
        for node in self._graph.nodes:
            by_operator.setdefault(operator_of(node), []).append(node)
        for name, rule in rules:
            for node in by_operator.get(name, ()):
                if not node._erased and is_float32(spec_of(node).dtype) and spec_of(node).shape.numel():
                    with self._graph.inserting_before(node):
                        rule(node)

    def _cast(self, node: Node, dtype: torch.dtype) -> Node:
        """Returns a node converted to a type, for the comparison with eager PyTorch. Casts are free in the runner."""
        spec = spec_of(node)
        return (
            node
            if spec.dtype is dtype
            else self._add(Spec(spec.shape, dtype), aten._to_copy.default, node, dtype=dtype)
        )

    def _view(self, node: Node, shape: Sequence[int]) -> Node:
        spec = Spec(torch.Size(shape), spec_of(node).dtype)
        return node if spec == spec_of(node) else self._add(spec, aten.view.default, node, list(shape))

    def _replace(self, old: Node, new: Node) -> None:
        replace(old, self._cast(self._view(new, spec_of(old).shape), spec_of(old).dtype))
