"""Marks the products that the runner may compute in 16 bits. It applies its own rules about their sizes."""

from collections.abc import Container, Sequence
from typing import Any

from torch.fx import Graph, Node

from .._capture.recording import Call
from .._ops.aten import HALVES, name_of
from .functional import CALL, HALF
from .patterns import is_copy, operator_of, spec_of

_MATMULS = {"aten.mm", "aten.addmm"}
_PRODUCTS = _MATMULS | {
    "aten.convolution",
    "aten.convolution_backward",
    "idlemesh.Attention",
    "idlemesh.AttentionBackward",
}
# Other calls may be decomposed into products too, as resampling is, but PyTorch would compute them in float32.
_CALLS = _PRODUCTS | {f"aten.{name}" for name in ("addmm_", "linear", "matmul", "conv1d", "conv2d", "conv3d")}
_SOURCES = _PRODUCTS | {"aten.bmm", "aten.embedding"}  # Their results are activations.
_VIEWS = {"view", "t", "transpose", "permute", "select", "slice"}


def mark_products(graph: Graph, calls: Sequence[Call]) -> None:
    """Marks the products of calls that have 16-bit tensors, or that are within autocast."""
    activations: set[Node] = set()
    for node in graph.nodes:
        name = name_of(node.target) if hasattr(node.target, "overloadpacket") else ""
        if node.meta.get(CALL) is None:
            continue
        call = calls[node.meta[CALL]]
        is_derived = name in _SOURCES or not activations.isdisjoint(node.all_input_nodes)
        if is_derived and not call.op._schema.is_mutable:  # An optimizer's results are weights again.
            activations.add(node)
        if name not in _PRODUCTS:
            continue
        operands: Any = node.args[-2:] if name in _MATMULS else node.args[:1]
        asks = call.is_half or spec_of(operands[0]).dtype in HALVES
        is_layer = name not in _MATMULS or _is_layer(operands[0], operands[1], activations)
        if asks and name_of(call.op) in _CALLS and is_layer:
            node.meta[HALF] = True


def _is_layer(left: Node, right: Node, activations: Container[Node]) -> bool:
    """Reports whether a matmul is a linear layer or one of its gradients, and not a step of decoding.

    Any other matmul may have tokens in its right operand, as attention does, and a later token must not change how the
    others are rounded. A step of decoding is bound by the time to read the weights, which 16 bits would only lengthen.
    """
    if operator_of(left) == "view" and spec_of(left.all_input_nodes[0]).shape[1:-1][-1:] == (1,):
        return False
    return operator_of(left) == "t" or (operator_of(right) == "t" and right not in activations) or _is_input(right)


def _is_input(node: Any) -> bool:
    while is_copy(node) or operator_of(node) in _VIEWS:
        node = node.args[0]
    return node.op in ("placeholder", "get_attr")
