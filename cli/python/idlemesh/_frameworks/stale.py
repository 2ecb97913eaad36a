"""Keeps code from reading tensors whose current elements are on the mesh, or have yet to be computed."""

import copy
import sys
from collections.abc import Callable, Iterable, Sequence
from contextlib import ExitStack
from typing import Any

import torch
from torch import Tensor

from .._base.source import is_users

_PROPERTIES = ("shape", "dtype", "device", "ndim", "layout", "requires_grad", "grad", "is_leaf", "is_cuda", "is_meta")
_READ_GRADIENT = vars(torch._C.TensorBase)["grad"].__get__
# These functions need no elements, and a framework's loop calls them in every step.
_HARMLESS = {
    *(getattr(Tensor, name).__get__ for name in _PROPERTIES),
    *(getattr(Tensor, name).__set__ for name in ("grad", "requires_grad")),
    *(Tensor.numel, Tensor.dim, Tensor.size, Tensor.element_size, Tensor.is_floating_point, Tensor.requires_grad_),
}


def trap_reads(
    tensors: Iterable[Tensor],
    optimizers: Iterable[torch.optim.Optimizer],
    refresh: Callable[[], None],
    on_gradient: Callable[[], None] | None,
) -> ExitStack:
    """Calls refresh before any use of the tensors' elements or the optimizers' state, until the result is closed.

    It calls on_gradient when the user's own code reads a gradient, which no refresh would bring back.
    """

    def call(cls: type, func: Any, types: Any, args: Sequence[Any] = (), kwargs: Any = None) -> Any:
        if func not in _HARMLESS:
            refresh()
        elif on_gradient and func == _READ_GRADIENT and is_users(sys._getframe(1).f_code.co_filename):
            on_gradient()
        with torch._C.DisableTorchFunctionSubclass():
            return func(*args, **kwargs or {})

    def deep_copy(tensor: Tensor, memo: Any) -> Tensor:
        refresh()  # The copy would otherwise get the trap's class.
        return copy.deepcopy(tensor, memo)

    methods = {"__torch_function__": classmethod(call), "__deepcopy__": deep_copy}
    traps: dict[type, Any] = {kind: type(kind.__name__, (kind,), methods) for kind in (Tensor, torch.nn.Parameter)}
    undo = ExitStack()
    for tensor in tensors:
        if type(tensor) in traps:
            undo.callback(setattr, tensor, "__class__", type(tensor))
            tensor.__class__ = traps[type(tensor)]
    for optimizer in optimizers:
        undo.callback(vars(optimizer).pop, "state_dict")
        vars(optimizer)["state_dict"] = _refreshing(optimizer.state_dict, refresh)
    return undo


def _refreshing(method: Callable[[], Any], refresh: Callable[[], None]) -> Callable[[], Any]:
    def call() -> Any:
        refresh()
        return method()

    return call
