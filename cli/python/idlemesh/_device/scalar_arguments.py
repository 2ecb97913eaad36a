"""Queues the calls that get a tensor in place of a number, as L-BFGS passes one for alpha.

PyTorch's parser of arguments would read that tensor, which is a wait. Each such call is rewritten into calls that take
the tensor as an operand. As with the number, no gradient reaches it.
"""

import functools
from collections.abc import Callable, Sequence
from typing import Any

import torch
from torch import Tensor

from .names import GPU
from .tensor import DeviceTensor, device_of

Handler = Callable[[Any, Sequence[Any], dict[str, Any]], Any]

_NAMES = ("add", "sub", "addcmul", "addcdiv")
_SCALING = [getattr(torch, name) for name in _NAMES] + [getattr(Tensor, x + end) for x in _NAMES for end in ("", "_")]
_FILLING = {torch.full: 1, torch.full_like: 1, Tensor.new_full: 2}  # This has the position of each one's value.


def without_reads(handler_of: Callable[[Any], Handler]) -> dict[Any, Handler]:
    """Returns handlers for the functions that take numbers. Each wraps the handler that its function has had."""
    scaling = {func: functools.partial(_scale, handler_of(func)) for func in _SCALING}
    return scaling | {func: functools.partial(_fill, handler_of(func)) for func in _FILLING}


def _is_unread_float(x: Any) -> bool:
    """Reports whether an argument is a number that only the device has. PyTorch refuses one that needs a gradient."""
    is_unread = type(x) is DeviceTensor and x._value.buffer.mirror is None
    return is_unread and x.dtype is torch.float32 and not x.dim() and not x.requires_grad


def _scale(handler: Handler, func: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
    """Multiplies the second operand by the argument alpha or value."""
    name = "alpha" if "alpha" in kwargs else "value"
    if not _is_unread_float(kwargs.get(name)) or len(args) < 2:
        return handler(func, args, kwargs)
    are_floats = all(isinstance(x, Tensor) and x.dtype is torch.float32 for x in args)
    if not are_floats or device_of(kwargs[name]) is GPU and device_of(args[0]) is not GPU:
        return handler(func, args, kwargs)
    options = dict(kwargs)
    first, second, *rest = args
    return handler(func, (first, second * options.pop(name), *rest), options)


def _fill(handler: Handler, func: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
    """Broadcasts the value into a new tensor. Only one of float32 holds it without a conversion that could fail."""
    position = _FILLING[func]
    if len(args) != position + 1 or not _is_unread_float(args[position]) or kwargs.keys() - {"device", "dtype"}:
        return handler(func, args, kwargs)
    result = handler(func, (*args[:position], 0.0), kwargs)
    if result.dtype is not torch.float32 or type(result) is not DeviceTensor:
        return handler(func, args, kwargs)
    return result.fill_(args[position])
