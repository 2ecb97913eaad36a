"""Rewrites the parts of a transformer's layer that would take many passes over memory.

The graph must have no dead nodes. The operators' implementations here serve the comparison with eager PyTorch.
"""

import operator
from collections.abc import Sequence
from typing import Any

import torch
import torch.nn.functional as F
from torch import Tensor
from torch.fx import Node

from .._ops.aten import Spec, aten, define, is_float32
from .._ops.attention import ATTENTION, ATTENTION_BACKWARD
from .functional import HALF, Builder
from .norms import rewrite_norms
from .patterns import Rewriter, has_shape, is_copy, match, operator_of, original, prune, replace, spec_of
from .rounding import UNROUNDED

_SWIGLU, _SWIGLU_BACKWARD = define("SwiGLU"), define("SwiGLUBackward")
_ROTARY = define("Rotary")


def _swiglu(gate: Tensor, up: Tensor) -> Tensor:
    return F.silu(gate) * up


def _swiglu_backward(gradient: Tensor, gate: Tensor, up: Tensor) -> Any:
    return aten.silu_backward(gradient * up, gate), gradient * F.silu(gate)


def _rotary(x: Tensor, tables: Tensor) -> Tensor:
    return x * tables[0] + x.roll(x.shape[-1] // 2, -1) * tables[1]


torch.library.impl("idlemesh::SwiGLU", "cpu", _swiglu)
torch.library.impl("idlemesh::SwiGLUBackward", "cpu", _swiglu_backward)
torch.library.impl("idlemesh::Rotary", "cpu", _rotary)

_KEY, _VALUE = -7, -6  # These are the positions of attention's arguments, from the end.


def rewrite_layers(builder: Builder) -> None:
    rewrite_norms(builder)
    rewriter = _Rewriter(builder)
    rewriter.share_heads()
    # A rule may need nodes that a later one would replace.
    rules = (
        ("silu_backward", rewriter.fuse_swiglu_backward),
        ("mul", rewriter.fuse_swiglu),
        ("add", rewriter.fuse_rotary),
        ("mm", rewriter.absorb_factor),
        ("add", rewriter.accumulate_product),
    )
    rewriter.apply(rules)


def _is_scaling(node: Any) -> bool:
    """Reports whether a node multiplies by a number that a matmul can apply instead.

    That must give the bits of a job in which the number is an input, so a product that gets rounded does not count.
    """
    is_product = operator_of(node) == "mul" and UNROUNDED not in node.meta
    return is_product and type(node.args[1]) in (int, float) and node.args[1] != 0


def _is_reshape(node: Any) -> bool:
    return is_copy(node) or operator_of(node) == "view"


def _unshaped(node: Any) -> Any:
    while _is_reshape(node):
        node = node.args[0]
    return node


def _readers(node: Node) -> list[Node]:
    """Returns the nodes that read a node or its copies."""
    return [reader for user in node.users for reader in (_readers(user) if is_copy(user) else [user])]


def _feeds_only_products(node: Node) -> bool:
    def is_product(user: Node) -> bool:
        is_view = _is_reshape(user) or operator_of(user) == "t"
        return _feeds_only_products(user) if is_view else operator_of(user) == "mm"

    return all(map(is_product, node.users))


def _repeated_heads(node: Node) -> Node | None:
    """Returns the keys or values whose heads a node repeats, as repeat_kv of transformers does."""
    found = match(("view", ("expand", ("view", "shared"))), node)
    if found is None or len(spec_of(found["shared"]).shape) != 4:
        return None
    (batch, heads, *rest), repeated = (spec_of(found["shared"]).shape, spec_of(node).shape)
    expanded = original(original(node).args[0])
    is_by_head = has_shape((batch, heads, 1, *rest), expanded.args[0])
    fits = has_shape((batch, heads, repeated[1] // heads, *rest), expanded) and [*repeated[2:]] == rest
    shared: Node = found["shared"]
    return shared if is_by_head and fits and repeated[0] == batch else None


def _sum_over_repeats(gradient: Node, shared: Node) -> Node | None:
    """Returns the only reader of the gradient of repeated heads, if that adds up the repeats."""
    batch, heads, *rest = spec_of(shared).shape
    views = _readers(gradient)
    if len(views) != 1 or not has_shape((batch, heads, spec_of(gradient).shape[1] // heads, *rest), views[0]):
        return None
    sums = _readers(views[0])
    is_sum = len(sums) == 1 and operator_of(views[0]) == "view" and match(("sum", "x", [2]), sums[0]) is not None
    return sums[0] if is_sum else None


class _Rewriter(Rewriter):
    def __init__(self, builder: Builder) -> None:
        super().__init__(builder)
        self._tables: dict[tuple[Any, ...], Node] = {}

    def share_heads(self) -> None:
        """Gives attention its keys and values before their heads are repeated, so that a group shares its matmuls."""
        passes: dict[tuple[Node, Node], list[Node]] = {}
        for node in self._graph.nodes:
            if node.target in (ATTENTION, ATTENTION_BACKWARD):
                passes.setdefault((original(node.args[_KEY]), original(node.args[_VALUE])), []).append(node)
        for (key, value), nodes in passes.items():  # All passes must change, because they share their dropout.
            # The keys are the positions of the gradients among the backward pass's results.
            shared = {1: _repeated_heads(key), 2: _repeated_heads(value)}
            if shared[1] is not None and shared[2] is not None:
                self._share_heads(nodes, shared)

    def _share_heads(self, nodes: Sequence[Node], shared: dict[int, Any]) -> None:
        """Gives the nodes of one attention the unrepeated keys and values, and drops the sums over their gradients.

        It changes nothing unless each of those gradients is summed over the repeats.
        """
        backward = [node for node in nodes if node.target is ATTENTION_BACKWARD]
        items: list[Any] = [item for node in backward for item in node.users if item.args[1] in shared]
        sums: list[Any] = [_sum_over_repeats(item, shared[item.args[1]]) for item in items]
        if None in sums or spec_of(shared[1]).shape[1] != spec_of(shared[2]).shape[1]:
            return
        for node in nodes:
            for i, position in ((1, _KEY), (2, _VALUE)):
                repeated: Any = node.args[position]
                with self._graph.inserting_before(node):
                    source = self._cast(shared[i], spec_of(repeated).dtype)
                node.update_arg(len(node.args) + position, source)
                prune(repeated)
                if node in backward:
                    node.meta["val"][i] = spec_of(source)
        for item, total in zip(items, sums):
            item.meta["val"] = item.args[0].meta["val"][item.args[1]]
            with self._graph.inserting_before(total):
                self._replace(total, item)

    def fuse_swiglu(self, node: Node) -> None:
        found, spec = match(("mul", ("silu", "gate"), "up"), node), spec_of(node)
        if found and has_shape(spec.shape, *found.values()):
            operands = (self._cast(found[name], spec.dtype) for name in ("gate", "up"))
            replace(node, self._add(spec, _SWIGLU, *operands))

    def fuse_swiglu_backward(self, node: Node) -> None:
        """Replaces the gradients of both operands of silu(gate) * up by one kernel.

        The gradient of up is the later reader of the silu, or else its only reader.
        """
        found, spec = (match(("silu_backward", ("mul", "gradient", "up"), "gate"), node), spec_of(node))
        if not found or not has_shape(spec.shape, *found.values()):
            return
        silus = (x for x in _readers(found["gate"]) if operator_of(x) == "silu")
        products = (x for silu in silus for x in _readers(silu) if operator_of(x) == "mul")
        of_up = next((x for x in products if found["gradient"] in map(original, x.args)), None)
        if of_up is None:
            return
        with self._graph.inserting_before(min(node, of_up)):
            if found["up"] > min(node, of_up):
                return
            operands = (self._cast(found[name], spec.dtype) for name in ("gradient", "gate", "up"))
            both = self._add([spec, spec], _SWIGLU_BACKWARD, *operands)
            items = [self._add(spec, operator.getitem, both, i) for i in range(2)]
        for old, new in zip((node, of_up), items):
            with self._graph.inserting_before(old):
                self._replace(old, new)

    def fuse_rotary(self, node: Node) -> None:
        """Replaces x·cos + rotate_half(x)·sin, or the gradient of that with respect to x."""
        spec = spec_of(node)
        width = spec.shape[-1] if spec.shape else 1
        half, last = width // 2, len(spec.shape) - 1
        if width % 2:
            return

        def part(x: Any, start: int) -> Any:
            return "slice", x, last, start, f"end {start}"

        def padded(x: Any, start: int) -> Any:
            return ("slice_scatter", ("new_zeros",), x, last, start, f"end of padded {start}")

        rotated = "cat", [("neg", part("x", half)), part("x", 0)], "axis"
        forward = match(("add", ("mul", "x", "cos"), ("mul", rotated, "sin")), node)
        scaled = "mul", "x", "sin"
        unrotated = ("add", padded(("neg", part(scaled, 0)), half), padded(part(scaled, half), 0))
        found = forward or match(("add", ("mul", "x", "cos"), unrotated), node)
        if not found or not has_shape(spec.shape, found["x"]) or found.get("axis", last) not in (last, -1):
            return
        are_halves = found["end 0"] == found.get("end of padded 0", half) == half
        are_halves &= min(found[f"end {half}"], found.get(f"end of padded {half}", width)) >= width
        cos, sin = found["cos"], found["sin"]
        if are_halves and isinstance(cos, Node) and has_shape(spec_of(cos).shape, sin) and self._is_table(cos, spec):
            options = forward is None, len(spec.shape)
            key = _unshaped(cos), _unshaped(sin), spec_of(cos), options  # Each layer has views of its own.
            if key not in self._tables:
                self._tables[key] = self._tables_of(cos, sin, *options)
            operands = (self._cast(x, spec.dtype) for x in (found["x"], self._tables[key]))
            replace(node, self._add(spec, _ROTARY, *operands))

    @staticmethod
    def _is_table(cos: Node, x: Spec) -> bool:
        return spec_of(cos).shape[-1:] == x.shape[-1:] and is_float32(spec_of(cos).dtype)

    def _tables_of(self, cos: Node, sin: Node, is_inverse: bool, rank: int) -> Node:
        """Returns the argument tables of Rotary, which all layers share."""
        *rows, width = spec_of(cos).shape
        half, dtype = width // 2, spec_of(cos).dtype
        shape = [1] * (rank - len(rows)) + rows  # This has one more axis in front, and lacks the last.
        cos, sin = (self._view(self._cast(x, dtype), [*shape, width]) for x in (cos, sin))
        part = Spec(torch.Size([*shape, half]), dtype)
        low, high = (self._add(part, aten.slice.Tensor, sin, rank, start, start + half) for start in (0, half))
        negated = self._add(part, aten.neg.default, low)
        signed = self._add(spec_of(sin), aten.cat.default, [high, negated] if is_inverse else [negated, high], rank)
        return self._add(Spec(torch.Size([2, *shape[1:], width]), dtype), aten.cat.default, [cos, signed], 0)

    def absorb_factor(self, product: Node) -> None:
        """Moves a number by which a matmul's left operand is multiplied into the matmul, as for LoRA's gradients."""
        views: list[Node] = []
        scaled: Any = product.args[0]
        while _is_reshape(scaled) or operator_of(scaled) == "t":
            views.append(scaled)
            scaled = scaled.args[0]
        if not _is_scaling(scaled) or not _feeds_only_products(scaled):
            return
        left = self._cast(scaled.args[0], spec_of(scaled).dtype)
        for view in reversed(views):
            left = self._add(spec_of(view), view.target, left, *view.args[1:], **view.kwargs)
        replace(product, self._multiple(product, (left, product.args[1]), scaled.args[1]))

    def _multiple(self, product: Node, operands: Sequence[Any], factor: float) -> Node:
        """Adds a matmul like product that also multiplies by a number."""
        dtype = spec_of(product).dtype
        unused = self._add(Spec(torch.Size(), dtype), aten.zeros.default, [], dtype=dtype)
        return self._addmm(product, unused, *operands, beta=0, alpha=factor)

    def _addmm(self, product: Node, *args: Any, **factors: float) -> Node:
        """Adds a matmul with the shape and the precision of product."""
        node = self._add(spec_of(product), aten.addmm.default, *args, **factors)
        node.meta[HALF] = product.meta.get(HALF)
        return node

    def accumulate_product(self, node: Node) -> None:
        """Turns the sum of a tensor and a multiple of a matmul into a matmul that adds to the tensor in place."""
        if node.kwargs or not has_shape(spec_of(node).shape, *node.args):
            return
        found = [(product, factor, i) for i in range(2) for product, factor in _scaled_product(node.args[i])]
        if not found:
            return
        # A layer's matmul reads the tensor while it computes, whereas an adapter's would wait for memory. Of two of the
        # same kind, the later needs its operands for less time.
        *rest, (product, factor, i) = sorted(found, key=lambda x: (not _is_adapter(x[0]), x[0]))
        spec = spec_of(product)
        other: Any = node.args[1 - i]
        for first, own_factor, _ in rest:
            if own_factor != 1:
                other = self._multiple(first, first.args, own_factor)
        total = self._cast(self._view(other, spec.shape), spec.dtype)
        self._replace(node, self._addmm(product, total, *product.args, alpha=factor))


def _is_adapter(product: Node) -> bool:
    """Reports whether a matmul directly follows another. It ignores sizes, because all lengths must share a graph."""
    return operator_of(_unshaped(product.args[0])) in ("mm", "addmm")


def _scaled_product(node: Any) -> list[tuple[Node, float]]:
    """Returns the matmul of which a node is a multiple and the factor, if nothing else reads any node on the way."""
    factor = 1.0
    while len(node.users) == 1 and is_float32(spec_of(node).dtype):
        if operator_of(node) == "mm":
            return [(node, factor)]
        # The product of two factors would round differently than a job in which one of them is an input.
        if _is_scaling(node) and 1 in (factor, node.args[1]):
            factor *= node.args[1]
        elif not _is_reshape(node):
            break
        node = node.args[0]
    return []
