"""Traces a function of tensors into a graph of the ATen operators that the runner has."""

from collections.abc import Callable, Sequence
from contextlib import nullcontext
from typing import Any

import torch
from torch._subclasses.fake_tensor import FakeTensorMode
from torch.fx import Node
from torch.fx._lazy_graph_module import _LazyGraphModule
from torch.utils._python_dispatch import _get_current_dispatch_mode

from .._base.errors import Unsupported
from .._capture.recording import Call
from .._ops.aten import live_nodes
from .assertions import add_checks, keep_alive
from .half import mark_products
from .layers import rewrite_layers
from .lowering import REFUSAL, Lowering
from .narrowing import narrow
from .rewrites import rewrite
from .rounding import rounding


def _lower(function: Callable[..., Any], tensors: Sequence[Any], refused_call: int | None, narrows: bool) -> Lowering:
    lowering = Lowering(refused_call, keeps_float64=not narrows)
    builder = lowering.builder
    with FakeTensorMode(allow_non_fake_inputs=True, allow_fallback_kernels=False):
        inputs = [lowering.placeholder(tensor) for tensor in tensors]
        with lowering:
            results = function(*inputs)
        outputs = [None if result is None else builder.read(lowering.value(result)) for result in results]
    add_checks(builder, lowering.assertions)
    builder.graph.output(outputs)
    builder.call = None
    return lowering


def _computable(graph: torch.fx.Graph, nodes: Sequence[Node]) -> list[Node]:
    """Returns those of some nodes that depend on no call which the mesh cannot run."""
    refused: set[Node] = set()
    for node in graph.nodes:
        if REFUSAL in node.meta or not refused.isdisjoint(node.all_input_nodes):
            refused.add(node)
    return [node for node in nodes if node not in refused]


def begin_call(index: int | None) -> None:
    """Marks the nodes that the traced function makes from now on with the index of a recorded call, if any."""
    lowering = _get_current_dispatch_mode()
    assert isinstance(lowering, Lowering)
    lowering.builder.call = index


def trace(
    function: Callable[..., Any], tensors: Sequence[Any], calls: Sequence[Call] | None = None, narrows: bool = False
) -> torch.fx.GraphModule:
    """Returns a graph without side effects, whose results are those of the function.

    The function returns a list of tensors or None. Nothing is computed, and the given tensors stay as they are. If a
    result depends on a call that the mesh cannot run, the function runs again, and that call raises Unsupported.

    calls are the recorded calls that begin_call refers to. Without them or with narrows, 16-bit results keep the
    precision of float32. With narrows, float64 is computed as float32 too, and a call that no result needs is dropped.
    """
    lowering = _lower(function, tensors, None, narrows)
    graph = lowering.builder.graph
    live = live_nodes(graph)
    refused = [node.meta[REFUSAL] for node in live if REFUSAL in node.meta]
    if refused:
        _lower(function, tensors, min(refused), narrows)
        raise Unsupported("the mesh lacks an operator that the function does not call every time")
    if calls is not None:
        mark_products(graph, calls)
    if calls is not None and not narrows and not live.issuperset(lowering.fallible):
        keep_alive(lowering.builder, _computable(graph, [node for node in lowering.fallible if node not in live]))
        live = live_nodes(graph)
    live = rewrite(lowering.builder, lowering.constants, live)
    for node in reversed(graph.nodes):
        if node not in live and not node.users and node.op != "placeholder":
            graph.erase_node(node)
    if narrows:
        narrow(graph)
    with nullcontext() if calls is None or narrows else rounding(lowering.builder, calls):
        rewrite_layers(lowering.builder)
    return _LazyGraphModule(lowering.constants, graph)
