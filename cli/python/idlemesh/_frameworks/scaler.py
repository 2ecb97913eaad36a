"""Runs PyTorch's GradScaler with its scale on the client, so that its state and its skipped steps are a GPU's."""

from collections.abc import Callable
from contextlib import ExitStack
from typing import Any

import torch

from .._base.patching import assign, overriding, wrap
from .._device.names import CPU
from .._device.tensor import on_host


def patch_scaler(undo: ExitStack) -> None:
    """Changes PyTorch until undo is closed."""
    scaler = torch.amp.GradScaler
    wrap(scaler, "__init__", overriding(device="cpu"), undo)
    wrap(scaler, "_lazy_init_scale_growth_tracker", overriding(dev=CPU), undo)
    assign(scaler, "_unscale_grads_", _unscale, undo)
    wrap(scaler, "step", _step, undo)
    wrap(scaler, "update", _update, undo)
    wrap(scaler, "load_state_dict", _load, undo)


@torch.no_grad()
def _unscale(
    _: Any, optimizer: torch.optim.Optimizer, inverse_scale: torch.Tensor, *__: Any
) -> dict[torch.device, torch.Tensor]:
    """Unscales the gradients with operators that the mesh has, and returns 1 unless all of them are finite."""
    gradients = [x.grad for group in optimizer.param_groups for x in group["params"] if x.grad is not None]
    if not gradients:
        return {}
    sums = [gradient.mul_(inverse_scale).sum(dtype=torch.float32) for gradient in gradients]
    is_finite = torch.stack(sums).sum().isfinite()
    return {CPU: is_finite.logical_not().float()}


def _step(step: Callable[..., Any], scaler: Any, /, optimizer: Any, *args: Any, **kwargs: Any) -> Any:
    """Makes the scaler unscale for a fused optimizer too, because the mesh's kernel takes no scale."""
    with ExitStack() as undo:
        assign(optimizer, "_step_supports_amp_scaling", False, undo)
        return step(scaler, optimizer, *args, **kwargs)


def _load(load: Callable[..., None], scaler: Any, /, state_dict: dict[str, Any]) -> None:
    """Keeps the initial scale if a checkpoint has none, as those of 8da145ad and of a run without a GPU have."""
    if state_dict:
        load(scaler, state_dict)


def _update(update: Callable[..., None], scaler: Any, /, new_scale: Any = None) -> None:
    update(scaler, on_host(new_scale))
