"""Finds the scalars and the constants of a recording that come from symbols.

Autograd copies a number into the backward pass in C++, where no symbol can follow. PyTorch therefore gets a tag in the
symbol's place, which is a number that no program is likely to have, and the recording shows where the tag has gone.
"""

import math
import operator
from collections.abc import Callable, Sequence
from typing import Any

import numpy as np
import torch
from torch import Tensor
from torch.overrides import TorchFunctionMode

from .._ops.aten import tensors_in
from .._symbolic.symbols import NUMBERS, Symbol, Writer, apply, pinned, replace_symbols, settled, symbols_in
from .._symbolic.tape import Inputs
from .environment import CONSTRUCTORS
from .recorder import Recorder

_ARITHMETIC = ("add", "sub", "mul", "div", "truediv", "subtract", "multiply", "divide", "true_divide", "rsub")
_COMPARISONS = ("eq", "ne", "lt", "le", "gt", "ge")
_BLENDS = ("lerp", "addcmul", "addcdiv", "clamp", "clamp_min", "clamp_max", "clip", "where", "masked_fill")
_FILLS = ("fill", "full", "full_like", "new_full", "scalar_tensor")
_SPELLINGS = ("{}", "{}_", "__{}__", "__r{}__", "__i{}__", "_foreach_{}", "_foreach_{}_")
# These functions compute the same formula for every value of a number, in operators whose numbers can be inputs.
_TAGGED = {form.format(name) for name in (*_ARITHMETIC, *_COMPARISONS, *_BLENDS, *_FILLS) for form in _SPELLINGS}
_FIRST_INTEGER_TAG = 20_011


def _complement(x: Any) -> Any:
    return 1 - x


def _single(x: Any) -> float:
    return float(np.float32(x))


# PyTorch derives these numbers from an operand, as for the gradients of sub and lerp, and for a tensor's element.
_FORMS: tuple[Callable[[Any], Any], ...] = (operator.pos, operator.neg, _complement, _single)


def _tensor(data: Any, dtype: torch.dtype) -> Tensor:
    with torch._C._DisableTorchDispatch(), torch._C.DisableTorchFunction():
        return torch.tensor(data, dtype=dtype)


class Operands(Writer):
    """A writer whose symbols can be operands of the calls of a recorder."""

    def __init__(self, inputs: Inputs, recorder: Recorder, path_of: Callable[[Any], Any]) -> None:
        super().__init__(inputs, path_of)
        self.constants: list[tuple[int, int]] = []
        self._recorder = recorder
        self._tags: dict[int, Any] = {}  # by register

    def tag(self, x: Any) -> Any:
        """Returns what PyTorch gets for an argument."""
        if not isinstance(x, Symbol) or not isinstance(x, NUMBERS):
            return pinned(x)
        count = len(self._tags)
        is_integer = isinstance(x, (int, np.integer))
        tag = _FIRST_INTEGER_TAG + 2 * count if is_integer else 1 / (math.e + count / math.pi)
        return self._tags.setdefault(self.register_of(x), x.__class__(tag))

    def call_torch(self, func: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
        if getattr(func, "__name__", "") not in _TAGGED:
            return super().call_torch(func, args, kwargs)
        result = func(*map(self.tag, args), **{name: self.tag(x) for name, x in kwargs.items()})
        self._hide(args[0] if result is None else result)
        return result

    def construct(self, func: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
        """Calls a function such as torch.tensor on data that has symbols."""
        position, constants = CONSTRUCTORS[func], self._recorder.recording.constants
        data = self._opened(args[position])
        first = len(constants)
        result = func(*args[:position], replace_symbols(data, self.tag), *args[position + 1 :], **kwargs)
        if len(constants) == first + 1:
            self.constants.append((first, self.add(_tensor, data, constants[first].dtype)))
        self._hide(result)
        return result

    def _opened(self, data: Any) -> Any:
        return [self._opened(item) for item in data] if isinstance(data, (list, tuple)) else data

    def _hide(self, results: Any) -> None:
        """Keeps Python from reading what is computed from a tag."""
        for tensor in tensors_in(results):
            self._recorder.hide(tensor)

    def scalars(self) -> list[tuple[int, int]]:
        """Returns the index of each scalar that comes from a symbol, with a register that has its value."""
        tags = self._tags.items()
        sources = {float(form(tag)): (form, register) for form in reversed(_FORMS) for register, tag in tags}
        found = [(index, *sources[x]) for index, x in enumerate(self._recorder.recording.scalars) if x in sources]
        return [(index, self._add(form, (register,))) for index, form, register in found]


class Constructing(TorchFunctionMode):
    """Passes symbols on to functions such as torch.tensor, which do not ask their data for __torch_function__."""

    def __init__(self, operands: Operands) -> None:
        super().__init__()
        self._operands = operands

    def __torch_function__(self, func: Any, types: Any, args: Sequence[Any] = (), kwargs: Any = None) -> Any:
        if func in CONSTRUCTORS and symbols_in(args):
            args = settled(args)
            return self._operands.construct(func, args, kwargs or {})
        return func(*args, **kwargs or {})


def as_metric(number: Any) -> Tensor:
    """Returns a tensor for a number that a step returns."""
    number = apply(float, number)
    if isinstance(number, Symbol) and isinstance(number._writer, Operands):
        number = number._writer.tag(number)  # Older versions of torch.full accept no symbol.
    return torch.full((), number)
