"""Finds RMSNorm, its gradient and the norms of gradient clipping, which PyTorch traces as many elementwise operators.

The operators' implementations here serve the comparison with eager PyTorch.
"""

from typing import Any

import torch
from torch import Tensor
from torch.fx import Node

from .._ops.aten import aten, define, is_float32
from .functional import Builder
from .patterns import Bindings, Rewriter, has_shape, match, original, replace, spec_of

_RMS_NORM, _RMS_NORM_BACKWARD = define("RMSNorm"), define("RMSNormBackward")
_NORMS = define("Norms")


def _inverse_rms(x: Tensor, eps: float) -> Tensor:
    return (x.pow(2).mean(-1, keepdim=True) + eps).rsqrt()


def _rms_norm(x: Tensor, weight: Tensor | None, eps: float) -> Tensor:
    normalised = x * _inverse_rms(x, eps)
    return normalised if weight is None else normalised.to(weight.dtype) * weight


def _rms_norm_backward(gradient: Tensor, x: Tensor, weight: Tensor | None, eps: float) -> Tensor:
    gradient = (gradient if weight is None else gradient * weight).to(x.dtype)
    inverse = _inverse_rms(x, eps)
    return gradient * inverse - (gradient * x).sum(-1, keepdim=True) * inverse.pow(3) / x.shape[-1] * x


def _norms(tensors: list[Tensor]) -> Tensor:
    return torch.stack([(x * x).sum().sqrt() for x in tensors])


torch.library.impl("idlemesh::RMSNorm", "cpu", _rms_norm)
torch.library.impl("idlemesh::RMSNormBackward", "cpu", _rms_norm_backward)
torch.library.impl("idlemesh::Norms", "cpu", _norms)

# Autograd gives the input of RMSNorm two terms: one directly, and one through the mean of the squares.
_DIRECT = "mul", "gradient", "inverse"
_ALONG = "sum", ("mul", "gradient", "x"), ["axis"], True
_OF_MEAN = "mul", ("mul", _ALONG, -0.5), ("pow", "inverse", 3)
_THROUGH_MEAN = "mul", ("expand", ("div", _OF_MEAN, "width")), ("mul", ("pow", "x", 1), 2)
_INVERSE = "rsqrt", ("add", ("mean", ("pow", "x", 2), ["axis"], True), "eps")


def rewrite_norms(builder: Builder) -> None:
    rewriter = _Rewriter(builder)
    rules = (
        ("add", rewriter.fuse_rms_norm_backward),
        ("mul", rewriter.fuse_rms_norm),
        ("mul", rewriter.absorb_weight),
        ("cat", rewriter.fuse_norms),
    )
    rewriter.apply(rules)


def _is_over_rows(found: Bindings) -> bool:
    x = spec_of(found["x"])
    return is_float32(x.dtype) and len(x.shape) > 0 and found["axis"] in (-1, len(x.shape) - 1)


def _is_rms(found: Bindings) -> bool:
    return _is_over_rows(found) and type(found["eps"]) in (int, float)


def _is_weight(weight: Any, x: Node) -> bool:
    return has_shape(spec_of(x).shape[-1:], weight) and is_float32(spec_of(weight).dtype)


def _without_weight(gradient: Node) -> tuple[Node, Node | None]:
    """Returns the factors of a gradient that is a product with a row of weights, or else itself and None."""
    found = match(("mul", "gradient", "weight"), gradient)
    if found and has_shape(spec_of(gradient).shape, found["gradient"]) and _is_weight(found["weight"], gradient):
        return found["gradient"], found["weight"]
    return gradient, None


class _Rewriter(Rewriter):
    def fuse_rms_norm(self, node: Node) -> None:
        found, spec = match(("mul", "x", _INVERSE), node), spec_of(node)
        if found and _is_rms(found):
            replace(node, self._add(spec, _RMS_NORM, self._cast(found["x"], spec.dtype), None, found["eps"]))

    def absorb_weight(self, node: Node) -> None:
        """Moves a weight into its norm. The gradient of a trained weight keeps another norm without it."""
        spec = spec_of(node)
        for norm, weight in (node.args, node.args[::-1]):
            source = original(norm)
            if getattr(source, "target", None) is _RMS_NORM and source.args[1] is None and _is_weight(weight, source):
                x, _, eps = source.args
                replace(node, self._add(spec, _RMS_NORM, x, self._cast(original(weight), spec.dtype), eps))
                return

    def fuse_rms_norm_backward(self, node: Node) -> None:
        """Replaces the sum of the two terms of RMSNorm's input gradient by one kernel.

        Autograd may have added the first term to the input's other gradients.
        """
        found = match(("add", _THROUGH_MEAN, _DIRECT), node)
        found = found or match(("add", _THROUGH_MEAN, ("add", _DIRECT, "others")), node)
        forward = found and match(_INVERSE, found["inverse"])
        if not found or not forward or forward["x"] is not found["x"] or not _is_rms(forward):
            return
        spec = spec_of(node)
        tensors = (found[name] for name in ("x", "gradient", "others") if name in found)
        if not has_shape(spec.shape, *tensors) or not _is_over_rows(found) or found["width"] != spec.shape[-1]:
            return
        gradient, weight = _without_weight(found["gradient"])
        x = self._cast(found["x"], spec.dtype)
        total = self._add(spec, _RMS_NORM_BACKWARD, gradient, x, weight, forward["eps"])
        if "others" in found:
            total = self._add(spec, aten.add.Tensor, self._cast(found["others"], spec.dtype), total)
        replace(node, total)

    def fuse_norms(self, node: Any) -> None:
        """Replaces a stack of L2 norms, which would take four commands and three passes for each tensor."""
        spec = spec_of(node)
        if len(spec.shape) != 1:
            return
        tensors = []
        for part in node.args[0]:
            found = match(("view", ("sqrt", ("sum", ("mul", "x", "x"), []))), part)
            if not found or not is_float32(spec_of(found["x"]).dtype) or not spec_of(found["x"]).shape.numel():
                return
            tensors.append(found["x"])
        replace(node, self._add(spec, _NORMS, [self._cast(x, spec.dtype) for x in tensors]))
