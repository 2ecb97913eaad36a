"""Marks the products that the runner may compute in 16 bits. It applies its own rules about their sizes."""

from collections.abc import Sequence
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
_VIEWS = {"view", "t", "transpose", "permute", "select", "slice"}


def mark_products(graph: Graph, calls: Sequence[Call]) -> None:
    """Marks the products of calls that have 16-bit tensors, or that are within autocast."""
    for node in graph.nodes:
        name = name_of(node.target) if hasattr(node.target, "overloadpacket") else ""
        if name not in _PRODUCTS or node.meta[CALL] is None:
            continue
        call = calls[node.meta[CALL]]
        operands: Any = node.args[-2:] if name in _MATMULS else node.args[:1]
        asks = call.is_half or spec_of(operands[0]).dtype in HALVES
        if asks and name_of(call.op) in _CALLS and (name not in _MATMULS or _is_layer(*operands)):
            node.meta[HALF] = True


def _is_layer(left: Node, right: Node) -> bool:
    """Reports whether a matmul is a linear layer or one of its gradients, and not a step of decoding.

    Any other matmul may sum over tokens, as attention does, and a later token must not change their common scale. A
    step of decoding is bound by the time to read the weights, which 16 bits would only lengthen.
    """
    if operator_of(left) == "view" and spec_of(left.all_input_nodes[0]).shape[1:-1][-1:] == (1,):
        return False
    return operator_of(left) == "t" or operator_of(right) == "t" or _is_input(right)


def _is_input(node: Any) -> bool:
    while is_copy(node) or operator_of(node) in _VIEWS:
        node = node.args[0]
    return node.op in ("placeholder", "get_attr")
