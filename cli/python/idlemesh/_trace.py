"""Traces a function of tensors into a graph of the ATen operators that the runner has."""

import os
import sysconfig
import traceback
from collections.abc import Callable, Sequence
from typing import Any
from unittest import mock

import torch
from torch._subclasses.fake_tensor import FakeTensorMode
from torch.fx._lazy_graph_module import _LazyGraphModule
from torch.nn.attention import SDPBackend, sdpa_kernel

from ._aten import aten, live_nodes
from ._errors import Unsupported
from ._lowering import REFUSAL, Lowering


def _location(frames: Sequence[traceback.FrameSummary]) -> str:
    """Describes the innermost frame outside PyTorch and this package, and the user's own if that is in a library."""
    ours = tuple(os.path.dirname(path) + os.sep for path in (torch.__file__, __file__))
    start = max(
        (i for i, frame in enumerate(frames) if frame.name == "trace" and frame.filename == __file__), default=0
    )
    libraries = tuple(sysconfig.get_path(name) for name in ("purelib", "platlib", "stdlib"))
    outside = [
        frame
        for frame in frames[start:]
        if not frame.filename.startswith((*ours, "<string>", "<eval_with_key>"))
        and (not frame.filename.startswith(libraries) or "site-packages" in frame.filename)
    ]
    own = [frame for frame in outside if not frame.filename.startswith(libraries)]
    shown = {id(frame): frame for frame in own[-1:] + outside[-1:]}.values()
    return "".join(f"\n  {frame.filename}, line {frame.lineno}: {frame.line}" for frame in shown)


def _lower(function: Callable[..., Any], tensors: Sequence[Any], refused_call: int | None) -> Lowering:
    lowering = Lowering(refused_call)
    builder = lowering.builder
    with FakeTensorMode(allow_non_fake_inputs=True, allow_fallback_kernels=False):
        inputs = [lowering.placeholder(tensor) for tensor in tensors]
        values = [lowering.value(tensor) for tensor in inputs]
        placeholders = [builder.read(value) for value in values]
        with lowering:
            results = function(*inputs)
        outputs = [None if result is None else builder.read(lowering.value(result)) for result in results]
    for placeholder, value in zip(placeholders, values):
        if value.memory.writes:
            builder.add(value.spec, aten.copy_.default, placeholder, builder.read(value))
    builder.graph.output(outputs)
    return lowering


def _graph(function: Callable[..., Any], tensors: Sequence[Any]) -> torch.fx.GraphModule:
    lowering = _lower(function, tensors, None)
    graph = lowering.builder.graph
    live = live_nodes(graph)
    refused = [node.meta[REFUSAL] for node in live if REFUSAL in node.meta]
    if refused:
        _lower(function, tensors, min(refused))
        raise Unsupported("the mesh lacks an operator that the function does not call every time")
    for node in reversed(graph.nodes):
        if node not in live and not node.users and node.op != "placeholder":
            graph.erase_node(node)
    return _LazyGraphModule(lowering.constants, graph)


def trace(function: Callable[..., Any], tensors: Sequence[Any]) -> torch.fx.GraphModule:
    """Returns a graph in which only the final copy_ nodes change a tensor.

    The function returns a list of tensors or None. Nothing is computed, and the given tensors stay as they are. If a
    result depends on a call that the mesh cannot run, the function runs again, and that call raises Unsupported.
    """
    try:
        # Libraries skip their tests of tensors' values while they are compiled. Fused CPU operators are turned off.
        with (
            mock.patch("torch.set_rng_state") as set_rng_state,
            mock.patch("torch.compiler.is_compiling", lambda: True),
            mock.patch("torch.compiler.is_exporting", lambda: True, create=True),
            torch.backends.mkldnn.flags(enabled=False, **({"allow_tf32": None} if torch.__version__ >= "2.7" else {})),
            sdpa_kernel(SDPBackend.MATH),
        ):
            traced = _graph(function, tensors)
    except Unsupported as e:
        e.args = (str(e) + _location(traceback.extract_tb(e.__traceback__)),)
        raise
    tags = (tag for node in traced.graph.nodes for tag in getattr(node.target, "tags", ()))
    if set_rng_state.called and torch.Tag.nondeterministic_seeded in tags:
        raise Unsupported(
            "random numbers cannot be drawn again, as activation checkpointing does for dropout; turn it off"
        )
    return traced
