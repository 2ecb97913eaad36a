"""Finds the shapes, types and strides of an operator's results."""

from collections.abc import Hashable, Mapping, Sequence
from typing import Any

import torch
from torch._subclasses.fake_tensor import FakeTensor
from torch.utils._mode_utils import no_dispatch

from .aten import aten

# These operators return the gradient of their second argument, and lack a meta function in some versions.
_GRADIENTS_WITHOUT_META = {
    aten._ctc_loss_backward.Tensor,
    aten.multi_margin_loss_backward.default,
    aten.multilabel_margin_loss_backward.default,
}
_PLAIN = (type(None), bool, int, float, str, torch.dtype, torch.device, torch.layout, torch.memory_format)


class _Uncacheable(Exception):
    pass


class FakeResults:
    """Calls operators on fake tensors as fake_results does, but caches the layouts of the results.

    The layers of a model repeat the same calls, so lowering a graph asks for each layout many times.
    """

    def __init__(self) -> None:
        self._known: dict[Hashable, tuple[Any, ...]] = {}

    def of(self, op: Any, args: Sequence[Any], kwargs: Mapping[str, Any]) -> Any:
        """Returns a call's results as fake tensors. Only a single plain result is cached."""
        try:
            key = op, _key(args), _key(list(kwargs.items()))
        except _Uncacheable:
            return fake_results(op, args, kwargs)
        if key in self._known:
            mode, device, shape, strides, dtype = self._known[key]
            with no_dispatch():
                return FakeTensor(mode, torch.empty_strided(shape, strides, dtype=dtype, device="meta"), device)
        result = fake_results(op, args, kwargs)
        if args and _is_plain(args[0]) and _is_plain(result) and not result.storage_offset():
            self._known[key] = (result.fake_mode, result.fake_device, result.shape, result.stride(), result.dtype)
        return result


def _is_plain(x: Any) -> bool:
    """Reports whether a value is a fake tensor that its layout describes. The fake mode knows the elements of some."""
    return isinstance(x, FakeTensor) and x.constant is None and x.layout is torch.strided and not x.is_complex()


def _key(x: Any) -> tuple[Any, ...]:
    if isinstance(x, (list, tuple)):
        return tuple(map(_key, x))
    if isinstance(x, _PLAIN):
        return type(x), x
    if _is_plain(x):
        return x.shape, x.stride(), x.storage_offset(), x.dtype
    raise _Uncacheable


def fake_results(op: Any, args: Sequence[Any], kwargs: Mapping[str, Any]) -> Any:
    """Calls an operator on fake tensors."""
    if op is aten._ctc_loss.Tensor:  # The second result's shape depends on the targets, but the runner needs none.
        return args[0].new_empty(args[0].shape[1]), args[0].new_empty(args[0].shape[1], 1, 1)
    if op in _GRADIENTS_WITHOUT_META:
        return args[1].new_empty(args[1].shape)
    if op is aten._weight_norm_interface_backward.default:  # Older versions have no meta function.
        return args[1].new_empty(args[1].shape), args[2].new_empty(args[2].shape)
    return op(*args, **kwargs)
