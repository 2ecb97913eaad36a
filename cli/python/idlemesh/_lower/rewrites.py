"""Rewrites a lowered graph around attention and the loss, so that their largest tensors never exist.

The nodes that a rewrite replaces stay in the graph, without a path to its results.
"""

import operator
from collections.abc import Mapping
from typing import Any, NamedTuple

import torch
from torch.fx import Node

from .._ops.aten import Spec, aten, inputs_of, is_float32, live_nodes, name_of
from .._ops.attention import ATTENTION, ATTENTION_BACKWARD, GENERATOR_STATE
from .._ops.cross_entropy import CROSS_ENTROPY, LINEAR_CROSS_ENTROPY
from .functional import CALL, HALF, Builder
from .rounding import is_narrowing
from .static_values import static_value

_MASK, _NOISE, _CAUSAL = -5, -4, -3  # These are the positions of attention's arguments, from the end.
_AND = {"aten.bitwise_and", "aten.logical_and"}
_KEEPING_ORDER = (aten.view.default, aten.clone.default, aten._to_copy.default)


class _GradientUse(NamedTuple):
    """A node that computes one of the gradients that LinearCrossEntropy returns too."""

    node: Node
    result: int
    """The position of that gradient among the results of LinearCrossEntropy."""
    is_transposed: bool
    """Whether the node computes the transpose of that result."""


def rewrite(builder: Builder, constants: Mapping[str, torch.Tensor], live: set[Node]) -> set[Node]:
    """Applies all rewrites to a graph with the given constants and live nodes, and returns the live nodes after that."""
    targets = {ATTENTION, ATTENTION_BACKWARD, CROSS_ENTROPY}
    nodes = [node for node in builder.graph.nodes if node in live and node.target in targets]
    if not nodes:
        return live
    rewriter = _Rewriter(builder, constants, live)
    for node in nodes:
        if node.target is CROSS_ENTROPY:
            rewriter.fuse_head(node)
        else:
            rewriter.simplify_mask(node)
    rewriter.defer_dropout([node for node in nodes if node.target is not CROSS_ENTROPY])
    return live_nodes(builder.graph)


def _spec(node: Node) -> Spec:
    spec: Spec = node.meta["val"]
    return spec


def _name(node: Node) -> str:
    return name_of(node.target) if isinstance(node.target, torch._ops.OpOverload) else ""


def _copied(node: Any) -> Any:
    """Returns the node of which a node is an exact copy, or else the node itself."""
    while _name(node) in ("aten.clone", "aten.copy", "aten._to_copy", "aten.view", "aten.slice", "aten.expand"):
        source = node.args[1] if node.target is aten.copy.default else node.args[0]
        if _spec(source) != _spec(node):
            break
        node = source
    return node


def _matrix(node: Any) -> tuple[Node, bool]:
    """Returns the node that a matrix is a copy or the transpose of, and whether it is the transpose."""
    node, transposed = _copied(node), False
    while node.target is aten.t.default:
        node, transposed = _copied(node.args[0]), not transposed
    return node, transposed


def _conjuncts(mask: Any) -> list[Node]:
    """Returns boolean tensors whose conjunction broadcasts to a mask."""
    mask = _copied(mask)
    source = mask.args[0] if mask.args else None
    if _name(mask) in _AND and all(isinstance(x, Node) and _spec(x).dtype is torch.bool for x in mask.args):
        return list(dict.fromkeys(x for operand in mask.args for x in _conjuncts(operand)))
    if isinstance(source, Node) and mask.target in (aten.expand.default, aten.view.default):
        shape, smaller = _spec(mask).shape, _spec(source).shape
        if mask.target is aten.expand.default or shape == (1,) * (len(shape) - len(smaller)) + smaller:
            return _conjuncts(source)
    return [mask]


def _is_causal(mask: torch.Tensor, size: tuple[int, ...]) -> bool:
    """Reports whether a mask without repeated rows or matrices is the lower triangle."""
    is_one_matrix = mask.shape[:-2].numel() == 1
    if not is_one_matrix or (min(size) > 1 and mask.shape[-2:] != size):
        return False
    return torch.equal(mask.reshape(mask.shape[-2:]).expand(size), torch.ones(size, dtype=torch.bool).tril_())


class _Rewriter:
    def __init__(self, builder: Builder, constants: Mapping[str, torch.Tensor], live: set[Node]) -> None:
        self._builder, self._graph, self._constants, self._live = builder, builder.graph, constants, live
        self._masks: dict[tuple[Any, ...], tuple[Node | None, bool]] = {}

    def _readers(self, node: Node) -> list[Node]:
        return [user for user in node.users if user in self._live and node in inputs_of(user)]

    def simplify_mask(self, attention: Any) -> None:
        """Turns a triangular part of a boolean mask into the argument causal, with which half the scores are skipped.

        What remains is usually a row of padding for each sequence, or nothing.
        """
        mask, key = attention.args[_MASK], attention.args[_MASK - 2]
        if mask is None or _spec(mask).dtype is not torch.bool:
            return
        size = _spec(attention.args[_MASK - 3]).shape[2], _spec(key).shape[2]
        parts = _conjuncts(mask)
        if (*parts, size) not in self._masks:
            with self._graph.inserting_before(attention):
                self._masks[(*parts, size)] = self._simplified(parts, size)
        rest, causal = self._masks[(*parts, size)]
        attention.update_arg(len(attention.args) + _MASK, rest)
        attention.update_arg(len(attention.args) + _CAUSAL, causal or attention.args[_CAUSAL])

    def _simplified(self, parts: list[Node], size: tuple[int, int]) -> tuple[Node | None, bool]:
        """Returns the conjunction of some masks without the causal and all-true ones, and whether one was causal.

        The conjunction is None if no mask remains.
        """
        rest, causal = None, False
        for part in parts:
            value = static_value(part, self._constants)
            if value is not None and _spec(part).shape[-2:] == size and _is_causal(value, size):
                causal = True
            elif value is not None and bool(value.all()):
                continue
            elif rest is None:
                rest = part
            else:
                shape = torch.broadcast_shapes(_spec(rest).shape, _spec(part).shape)
                rest = self._builder.add(Spec(shape, torch.bool), aten.bitwise_and.Tensor, rest, part)
        return rest, causal

    def defer_dropout(self, attentions: list[Node]) -> None:
        """Passes attention the generator's state in place of a dropout mask that nothing else reads."""
        users: dict[Node, list[Node]] = {}
        for node in attentions:
            if node.args[_NOISE] is not None:
                users.setdefault(_copied(node.args[_NOISE]), []).append(node)
        for draw, own in users.items():
            if draw.target is not aten.bernoulli.p or not set(own).issuperset(self._readers_of_copies(draw)):
                continue
            with self._graph.inserting_before(draw):
                state = self._builder.add(Spec(torch.Size([3]), torch.int64), GENERATOR_STATE)
            for node in own:
                node.update_arg(len(node.args) + _NOISE, state)

    def _readers_of_copies(self, node: Node) -> list[Node]:
        original = _copied(node)
        nested = (self._readers_of_copies(x) if _copied(x) is original else [x] for x in self._readers(node))
        return [reader for readers in nested for reader in readers]

    def fuse_head(self, loss: Any) -> None:
        """Moves a linear layer and its gradients into the loss, if nothing else reads the logits or their gradient."""
        head = self._head_of(loss)
        results = {user.args[1]: user for user in self._readers(loss)}
        scaled = self._readers(results[1]) if 1 in results else []
        if head is None or len(scaled) > 1 or any(x.target is not aten.mul.Tensor for x in scaled):
            return
        *bias, x, transposed = head.args
        uses = self._gradient_uses(scaled[0], head) if scaled else []
        if uses is None:
            return

        dtype, (width, classes) = _spec(x).dtype, _spec(transposed).shape
        gradients = [Spec(torch.Size(shape), dtype) for shape in (_spec(x).shape, (classes, width), (classes,))]
        specs = [loss.meta["val"][0], *gradients]
        add = self._builder.add
        self._builder.call = loss.meta[CALL]
        with self._graph.inserting_before(loss):
            weight = add(specs[2], aten.t.default, transposed)
            fused = add(specs, LINEAR_CROSS_ENTROPY, x, weight, bias[0] if bias else None, *loss.args[1:])
            fused.meta[HALF] = head.meta.get(HALF)
            items = [add(spec, operator.getitem, fused, i) for i, spec in enumerate(specs)]
        if 0 in results:
            results[0].replace_all_uses_with(items[0])
        for use, i, is_transposed in uses:
            self._builder.call = use.meta[CALL]
            with self._graph.inserting_before(use):
                gradient = add(specs[i], aten.mul.Tensor, items[i], scaled[0].args[1])
                if is_transposed:
                    gradient = add(_spec(use), aten.t.default, gradient)
                use.replace_all_uses_with(add(_spec(use), aten.view.default, gradient, list(_spec(use).shape)))
        self._builder.call = None

    def _head_of(self, loss: Any) -> Any:
        """Returns the matmul whose result only a loss reads, or None."""
        node = loss.args[0]
        while len(self._readers(node)) == 1 and node.target in _KEEPING_ORDER and not is_narrowing(node):
            node = node.args[0]
        if node.target not in (aten.mm.default, aten.addmm.default) or node.kwargs or len(self._readers(node)) != 1:
            return None
        shape = _spec(loss.args[0]).shape
        has_row_bias = node.target is aten.mm.default or _spec(node.args[0]).shape == shape[1:]
        is_real = is_float32(_spec(node).dtype) and _spec(node.args[-1]).shape.numel() > 0
        return node if has_row_bias and is_real and _spec(node).shape == shape else None

    def _gradient_uses(self, gradient: Node, head: Any) -> list[_GradientUse] | None:
        """Returns the nodes that compute the gradients of an output layer's operands from the gradient of the logits.

        It returns None if any other node reads that gradient.
        """
        (x, x_transposed), (weight, transposed) = _matrix(head.args[-2]), _matrix(head.args[-1])
        shape = _spec(head).shape
        views, uses = [(gradient, False)], []
        for view, is_transposed in views:
            is_matrix = _spec(view).shape == (shape[::-1] if is_transposed else shape)
            for user in self._readers(view):
                operands = [view if arg is view else _matrix(arg) for arg in user.args if isinstance(arg, Node)]
                is_product = is_matrix and user.target is aten.mm.default
                is_column_sum = user.target is aten.sum.dim_IntList and list(user.args[1]) == [0]  # type: ignore[arg-type]
                if user.target in _KEEPING_ORDER and not is_transposed and is_float32(_spec(user).dtype):
                    views.append((user, False))
                elif is_matrix and user.target is aten.t.default:
                    views.append((user, not is_transposed))
                elif is_product and not is_transposed and operands == [view, (weight, not transposed)]:
                    uses.append(_GradientUse(user, 1, False))
                elif is_product and is_transposed and operands == [view, (x, x_transposed)]:
                    uses.append(_GradientUse(user, 2, False))
                elif is_product and not is_transposed and operands == [(x, not x_transposed), view]:
                    uses.append(_GradientUse(user, 2, True))
                elif is_matrix and not is_transposed and is_column_sum:
                    uses.append(_GradientUse(user, 3, False))
                else:
                    return None
        return uses
