"""Lets a model make ranges from its position in the text, which is a tensor during a decoding step."""

import operator
from collections.abc import Sequence
from typing import Any

import torch
from torch import Tensor
from torch.overrides import TorchFunctionMode
from torch.utils.weak import WeakIdKeyDictionary

_ADDITIONS = (Tensor.add, Tensor.__add__, Tensor.__radd__)
_COMPARISONS = {
    getattr(Tensor, form.format(name)): getattr(operator, name)
    for name in ("gt", "ge", "lt", "le")
    for form in ("{}", "__{}__")
}


class PositionRanges(TorchFunctionMode):
    """Computes arange(position, position + n) and x[position : position + n] without reading the position.

    It also decides a check of bounds that has the same outcome for all positions up to the last.
    """

    def __init__(self, position: Tensor, last: int) -> None:
        super().__init__()
        self._last = last
        # For each tensor that is the position plus a number, this has that number.
        self._offsets = WeakIdKeyDictionary()
        self._offsets[position] = 0

    def __torch_function__(self, func: Any, types: Any, args: Sequence[Any] = (), kwargs: Any = None) -> Any:
        kwargs = kwargs or {}
        if func is torch.arange and len(args) == 2 and "step" not in kwargs and self._are_positions(*args):
            return self._range(*args, **kwargs)
        if func is Tensor.__getitem__:
            return args[0][self._index(args[1])]
        result = func(*args, **kwargs)
        if kwargs or len(args) != 2 or type(args[1]) is not int or not self._are_positions(args[0]):
            return result
        offset, number = self._offsets[args[0]], args[1]
        if func in _ADDITIONS:
            self._offsets[result] = offset + number
        compare = _COMPARISONS.get(func)
        if compare and compare(offset, number) == compare(offset + self._last, number):
            return torch.tensor(compare(offset, number))
        return result

    def _are_positions(self, *values: Any) -> bool:
        return all(isinstance(x, Tensor) and x in self._offsets for x in values)

    def _range(self, start: Tensor, stop: Tensor, **options: Any) -> Tensor:
        return torch.arange(self._offsets[stop] - self._offsets[start], **options) + start

    def _index(self, index: Any) -> Any:
        """Replaces a slice only if it becomes the only tensor, because several would be broadcast together."""
        items = list(index) if isinstance(index, tuple) else [index]
        slices = {i: x for i, x in enumerate(items) if isinstance(x, slice) and x.step is None}
        axes = [i for i, x in slices.items() if self._are_positions(x.start, x.stop)]
        if len(axes) != 1 or any(isinstance(x, (Tensor, list)) for x in items):
            return index
        (axis,) = axes
        items[axis] = self._range(slices[axis].start, slices[axis].stop)
        return tuple(items)
