"""Records the cross-entropy over a large vocabulary as one operator, which also returns the gradient.

The operators give the sum of the rows' losses and the gradients of that sum, so the backward pass only scales them.
Their implementations here serve the comparison with eager PyTorch.
"""

from typing import Any

import torch
import torch.nn.functional as F
from torch import Tensor

from .aten import define, is_float32, is_transformed

_CLASSES = range(1 << 12, (1 << 24) + 1)  # Fewer take little memory, and the device would round the numbers of more.

CROSS_ENTROPY = define("CrossEntropy")
LINEAR_CROSS_ENTROPY = define("LinearCrossEntropy")


def cross_entropy(input: Tensor, target: Tensor, **options: Any) -> Any:
    """Replaces F.cross_entropy, which hands on all its options by name."""
    reduction, ignored = options.get("reduction", "mean"), options.get("ignore_index", -100)
    is_plain = all(options.get(name) is None for name in ("weight", "size_average", "reduce"))
    is_plain &= reduction in ("mean", "sum") and not options.get("label_smoothing")
    fits = input.dim() == 2 and is_float32(input.dtype) and input.numel() > 0 and input.shape[1] in _CLASSES
    fits &= target.dtype is torch.int64 and target.shape == input.shape[:1]
    if not is_plain or not fits or is_transformed():
        return F.cross_entropy(input, target, **options)
    # The clone is free in the runner, and lets the caller change the logits before the backward pass.
    return _CrossEntropy.apply(input.clone(), target, ignored, reduction == "mean")


class _CrossEntropy(torch.autograd.Function):
    @staticmethod
    def forward(ctx: Any, logits: Tensor, target: Tensor, ignored: int, averages: bool) -> Any:
        loss, gradient = CROSS_ENTROPY(logits, target, ignored)
        count = (target != ignored).sum()
        ctx.save_for_backward(logits, target, gradient, count)
        ctx.ignored, ctx.averages = ignored, averages
        return (loss / count if averages else loss).to(logits.dtype)

    @staticmethod
    def backward(ctx: Any, factor: Tensor) -> Any:
        logits, target, gradient, count = ctx.saved_tensors
        if torch.is_grad_enabled():  # With create_graph, the gradient must be differentiable itself.
            gradient = _gradient(logits, target, ctx.ignored)
        # Without any target the gradient is zero, even if the mean or the caller divides the loss by their count.
        if ctx.averages:
            factor = _precise(factor) / count.clamp(min=1)
        else:
            factor = torch.where(count > 0, factor, 0)
        return gradient * factor, None, None, None


def _precise(x: Tensor) -> Tensor:
    return x.to(torch.promote_types(x.dtype, torch.float32))


def _gradient(logits: Tensor, target: Tensor, ignored: int) -> Tensor:
    is_target = torch.arange(logits.shape[1]) == target[:, None]
    return ((_precise(logits).softmax(1) - is_target.float()) * (target != ignored)[:, None]).to(logits.dtype)


def _loss_and_gradient(logits: Tensor, target: Tensor, ignored: int) -> Any:
    loss = F.cross_entropy(_precise(logits), target, ignore_index=ignored, reduction="sum")
    return loss, _gradient(logits, target, ignored).contiguous()


def linear_loss_and_gradients(
    x: Tensor,
    weight: Tensor,
    bias: Tensor | None,
    target: Tensor,
    ignored: int,
    mm: Any = torch.mm,
    trains: bool = True,
) -> Any:
    """Computes LinearCrossEntropy with a function for matmuls. The weight has a gradient only with trains."""
    logits = mm(x, weight.T)
    loss, gradient = _loss_and_gradient(logits if bias is None else logits + bias, target, ignored)
    return loss, mm(gradient, weight), mm(gradient.T, x) if trains else None, gradient.sum(0)


def _shapes(logits: Tensor, *_: Any) -> Any:
    return logits.new_empty((), dtype=torch.promote_types(logits.dtype, torch.float32)), logits.new_empty(logits.shape)


torch.library.impl("idlemesh::CrossEntropy", "cpu", _loss_and_gradient)
torch.library.impl("idlemesh::LinearCrossEntropy", "cpu", linear_loss_and_gradients)
torch.library.register_fake("idlemesh::CrossEntropy", _shapes)
