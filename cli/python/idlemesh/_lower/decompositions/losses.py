"""Losses whose decompositions PyTorch lacks or gets wrong."""

from typing import Any

import torch

from ._registry import decomposes, rewrites
from .layers import gradients

_NONE, _MEAN = 0, 1  # These are PyTorch's numbers for the reductions.


def _reduce(losses: Any, reduction: int) -> Any:
    if reduction == _NONE:
        return losses
    return losses.mean() if reduction == _MEAN else losses.sum()


@decomposes("multi_margin_loss")
def multi_margin(
    x: Any, target: Any, p: float = 1, margin: float = 1, weight: Any = None, reduction: int = _MEAN
) -> Any:
    x, target = torch.atleast_2d(x), target.reshape(-1, 1)
    excess = margin - x.gather(1, target) + x
    excess = torch.where((excess > 0) & (torch.arange(x.shape[1]) != target), excess, 0) ** p
    return _reduce((excess if weight is None else excess * weight.reshape(-1)[target]).mean(1), reduction)


@decomposes("multi_margin_loss_backward")
def multi_margin_backward(gradient: Any, x: Any, *args: Any) -> Any:
    return gradients(lambda x: multi_margin(x, *args), gradient, x)[0]


@rewrites("multilabel_margin_loss_forward.default")
def multilabel_margin(x: Any, target: Any, reduction: int) -> Any:
    """Ignores a row's targets from its first negative one on. The meta function gives a single row another shape."""
    shape = x.shape
    x, target = torch.atleast_2d(x, target)
    is_valid = (target < 0).cumsum(1) == 0
    target = torch.where(is_valid, target, 0)
    is_target = torch.zeros_like(target).scatter_add(1, target, is_valid.long()) > 0
    excess = 1 - x.gather(1, target)[:, :, None] + x[:, None]
    excess = torch.where((excess > 0) & is_valid[:, :, None] & ~is_target[:, None], excess, 0)
    losses = (excess.sum((1, 2)) / x.shape[1]).reshape(shape[:-1])
    return _reduce(losses, reduction), is_target.reshape(shape).to(x.dtype)


@decomposes("multilabel_margin_loss_backward")
def multilabel_margin_backward(gradient: Any, x: Any, target: Any, reduction: int, is_target: Any) -> Any:
    return gradients(lambda x: multilabel_margin(x, target, reduction)[0], gradient, x)[0]
