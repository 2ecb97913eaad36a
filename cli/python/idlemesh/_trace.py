"""Traces a function of tensors into a graph of the ATen operators that the runner has."""

import functools
import os
import sysconfig
import traceback
from collections.abc import Callable, Sequence
from typing import Any, NoReturn
from unittest import mock

import torch
from torch._decomp import core_aten_decompositions, get_decompositions
from torch._subclasses.fake_tensor import DataDependentOutputException, DynamicOutputShapeException
from torch.fx.experimental.proxy_tensor import make_fx
from torch.fx.experimental.symbolic_shapes import GuardOnDataDependentSymNode
from torch.nn.attention import SDPBackend, sdpa_kernel

from . import _meshctl as meshctl
from ._decompositions import BACKWARD
from ._errors import Unsupported

aten = torch.ops.aten

# PyTorch's core set keeps these operators, which the runner gets in parts.
_ALSO_DECOMPOSED = [
    "_adaptive_avg_pool2d",
    "_log_softmax_backward_data",
    "_native_batch_norm_legit",
    "clamp_max",
    "clamp_min",
    "diagonal",
    "elu",
    "hardtanh",
    "leaky_relu",
    "linalg_vector_norm",
    "mse_loss",
    "native_dropout_backward",
    "native_group_norm",
    "native_group_norm_backward",
    "nll_loss_forward",
    "reflection_pad1d",
    "reflection_pad2d",
    "replication_pad2d",
    "rsub",
    "split",
    "stack",
    "std",
    "unbind",
    "unfold",
    "upsample_bicubic2d",
    "upsample_bilinear2d",
]


@functools.cache
def _supported() -> frozenset[str]:
    return frozenset(meshctl.run("packaging", "operators")[0].split())


def name_of(op: Any) -> str:
    """Returns the runner's name for an operator. Overloads share one, except for the view that reinterprets bits."""
    return str(op) if op is aten.view.dtype else str(getattr(op, "overloadpacket", op))


def _batch_norm(
    x: Any, weight: Any, bias: Any, mean: Any, var: Any, training: bool, momentum: float, eps: float
) -> Any:
    """Replaces an operator whose schema hides that it changes the running statistics."""
    if not training:
        return aten._native_batch_norm_legit_no_training(x, weight, bias, mean, var, momentum, eps)
    if mean is not None:
        *results, new_mean, new_var = aten._native_batch_norm_legit_functional(
            x, weight, bias, mean, var, training, momentum, eps
        )
        mean.copy_(new_mean)
        var.copy_(new_var)
        return tuple(results)
    decomposed = get_decompositions([aten.native_batch_norm])[aten.native_batch_norm.default]
    return decomposed(x, weight, bias, mean, var, training, momentum, eps)


def _put_by_mask(x: Any, indices: Sequence[Any], values: Any, accumulate: bool = False) -> Any:
    """Replaces x[mask] = value by a selection. The number of other values would depend on the mask."""
    if not any(index is not None and index.dtype in (torch.bool, torch.uint8) for index in indices):
        return NotImplemented
    if len(indices) > 1 or values.numel() != 1 or accumulate:
        raise Unsupported(_DATA_DEPENDENT + _location(traceback.extract_stack()))
    mask = indices[0].bool()
    return torch.where(mask.reshape(*mask.shape, *[1] * (x.dim() - mask.dim())), values.reshape(()), x)


def _put_by_mask_in_place(x: Any, *args: Any, **kwargs: Any) -> Any:
    result = _put_by_mask(x, *args, **kwargs)
    return result if result is NotImplemented else x.copy_(result)


@functools.cache
def _decompositions() -> dict[Any, Callable[..., Any]]:
    table = {**core_aten_decompositions(), **get_decompositions([getattr(aten, name) for name in _ALSO_DECOMPOSED])}
    table[aten.native_batch_norm.default] = _batch_norm
    table |= BACKWARD
    masks = {aten.index_put.default: _put_by_mask, aten.index_put_.default: _put_by_mask_in_place}
    return {op: f for op, f in table.items() if name_of(op) not in _supported()} | masks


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
    return (
        "".join(f"\n  {frame.filename}, line {frame.lineno}: {frame.line}" for frame in shown)
        or " in the backward pass"
    )


def _fx(function: Callable[..., Any], tensors: Sequence[Any], table: dict[Any, Any]) -> torch.fx.GraphModule:
    # Libraries skip their tests of tensors' values while they are compiled. Fused CPU operators are turned off.
    with (
        mock.patch("torch.compiler.is_compiling", lambda: True),
        mock.patch("torch.compiler.is_exporting", lambda: True),
        torch.backends.mkldnn.flags(enabled=False, allow_tf32=None),
        sdpa_kernel(SDPBackend.MATH),
    ):
        return make_fx(function, table, tracing_mode="fake", _allow_non_fake_inputs=True)(*tensors)


def _missing(graph: torch.fx.GraphModule) -> list[Any]:
    calls = (node.target for node in graph.graph.nodes if isinstance(node.target, torch._ops.OpOverload))
    return [op for op in dict.fromkeys(calls) if name_of(op) not in _supported() and op is not aten.copy_.default]


_DATA_DEPENDENT = (
    "Python code or a shape depends on a tensor's value, which is not known when the model is traced; "
    "use tensor operations such as torch.where instead of"
)


def _refuse(op: Any, *args: Any, **kwargs: Any) -> NoReturn:
    if torch.Tag.data_dependent_output in op.tags or torch.Tag.dynamic_output_shape in op.tags:
        raise Unsupported(_DATA_DEPENDENT + _location(traceback.extract_stack()))
    raise Unsupported(
        f"the mesh lacks the operator {name_of(op)}, which is used" + _location(traceback.extract_stack())
    )


def trace(function: Callable[..., Any], tensors: Sequence[Any]) -> torch.fx.GraphModule:
    """Returns a graph in which only the final copy_ nodes change a tensor. The function returns a list of tensors or None.

    Nothing is computed, and the given tensors stay as they are.
    """
    try:
        with mock.patch("torch.set_rng_state") as set_rng_state:
            recorded = _fx(function, tensors, _decompositions())
    except (GuardOnDataDependentSymNode, DataDependentOutputException, DynamicOutputShapeException) as e:
        raise Unsupported(_DATA_DEPENDENT + _location(traceback.extract_tb(e.__traceback__))) from None
    tags = (tag for node in recorded.graph.nodes for tag in getattr(node.target, "tags", ()))
    if set_rng_state.called and torch.Tag.nondeterministic_seeded in tags:
        raise Unsupported(
            "random numbers cannot be drawn again, as activation checkpointing does for dropout; turn it off"
        )
    with torch.no_grad():
        pure = _fx(torch.func.functionalize(recorded), [t.detach() for t in tensors], _decompositions())
    pure.graph.eliminate_dead_code()
    if missing := _missing(pure):  # A second trace stops at the first use, which is then on the stack.
        _fx(function, tensors, {**_decompositions(), **{op: functools.partial(_refuse, op) for op in missing}})
        raise Unsupported("the mesh lacks the operators " + ", ".join(name_of(op) for op in missing))
    return pure
