"""Makes a graph compute in float32 what PyTorch computes in float64, for text generation and for diffusion."""

from typing import Any

import torch
from torch.fx import Graph

from .._ops.aten import Spec, aten
from .._ops.float64 import has_float64


def _narrowed(value: Any) -> Any:
    if isinstance(value, list):
        return [_narrowed(item) for item in value]
    return Spec(value.shape, torch.float32) if value is not None and value.dtype is torch.float64 else value


def narrow(graph: Graph) -> None:
    """Converts the graph's inputs and constants of float64, and gives all results of that type float32 instead."""
    for node in list(filter(has_float64, graph.nodes)):
        if node.op == "call_function":
            node.meta["val"] = _narrowed(node.meta["val"])
            continue
        readers = list(node.users)
        with graph.inserting_after(node):
            converted = graph.call_function(aten._to_copy.default, (node,), {"dtype": torch.float32})
        converted.meta["val"] = _narrowed(node.meta["val"])
        for reader in readers:
            reader.replace_input_with(node, converted)
