"""Notes the tests that Python code makes on the sizes of tensors, such as length % 8 == 0.

A recording holds at other lengths only if each such guard has the same outcome there.

To see the tests, the mode Guarding makes tensors return their varying sizes as the class Size, a subclass of int whose
operators append a guard whenever their result could decide a branch.
"""

import math
import operator
from collections.abc import Callable, Sequence
from typing import Any

import torch
from torch import Tensor
from torch.overrides import TorchFunctionMode

from .._capture.function import Function
from .formulas import Formula, NoFit, Point

Guard = Callable[[Point], bool]
Shape = Sequence[int | Formula]
_Binary = Callable[[Any, Any], Any]
_Method = Callable[["Size", Any], Any]


def _formula_of(number: int) -> Callable[[Point], int]:
    return number.formula if isinstance(number, Size) else lambda _: number


def _method(function: _Binary, *, is_tracked: bool, guarded: _Binary | None, is_reflected: bool = False) -> _Method:
    """Returns a binary method of Size that computes a function of the two operands.

    With is_tracked, an integer result is a Size again. If guarded is given, the method adds a guard that requires
    guarded(left, right) to keep its present value at other points.
    """

    def method(size: "Size", other: Any) -> Any:
        if not isinstance(other, int):
            return NotImplemented
        operands = (other, size) if is_reflected else (size, other)
        values = [int.__int__(x) for x in operands]
        left, right = map(_formula_of, operands)
        result = function(*values)
        if guarded is not None:
            outcome = guarded(*values)
            size.guards.append(lambda point: bool(guarded(left(point), right(point)) == outcome))
        if is_tracked and type(result) is int:
            return Size.of(result, lambda point: function(left(point), right(point)), size.guards)
        return result

    return method


def _arithmetic(function: _Binary, guarded: _Binary | None = None) -> tuple[_Method, _Method]:
    forward = _method(function, is_tracked=True, guarded=guarded)
    return forward, _method(function, is_tracked=True, guarded=guarded, is_reflected=True)


def _test(function: _Binary) -> Any:
    return _method(function, is_tracked=False, guarded=function)


def _reflected_test(function: _Binary) -> Any:
    return _method(function, is_tracked=False, guarded=function, is_reflected=True)


class Size(int):
    """A size that varies: an int with a formula for its value at other points, and a list for the guards on it."""

    formula: Callable[[Point], int]
    guards: list[Guard]

    @staticmethod
    def of(value: int, formula: Callable[[Point], int], guards: list[Guard]) -> "Size":
        size = Size(value)
        size.formula, size.guards = formula, guards
        return size

    __add__, __radd__ = _arithmetic(operator.add)
    __sub__, __rsub__ = _arithmetic(operator.sub)
    __mul__, __rmul__ = _arithmetic(operator.mul)
    __pow__, __rpow__ = _arithmetic(operator.pow)  # type: ignore[assignment]
    __floordiv__, __rfloordiv__ = _arithmetic(operator.floordiv, guarded=operator.mod)
    __eq__, __ne__ = _test(operator.eq), _test(operator.ne)
    __lt__, __le__, __gt__, __ge__ = _test(operator.lt), _test(operator.le), _test(operator.gt), _test(operator.ge)
    __mod__, __rmod__ = _test(operator.mod), _reflected_test(operator.mod)
    __and__, __rand__ = _test(operator.and_), _reflected_test(operator.and_)
    __or__, __ror__ = _test(operator.or_), _reflected_test(operator.or_)
    __xor__, __rxor__ = _test(operator.xor), _reflected_test(operator.xor)
    __rshift__, __lshift__ = _test(operator.rshift), _test(operator.lshift)

    def __divmod__(self, other: Any) -> Any:
        return self // other, self % other

    def __neg__(self) -> Any:
        return 0 - self

    def __abs__(self) -> Any:
        return -self if self < 0 else self

    def __bool__(self) -> bool:
        return bool(self != 0)

    def __int__(self) -> int:
        """Returns a plain int. Its uses cannot be followed, so a guard requires the size to keep this value."""
        value = int.__int__(self)
        self.guards.append(lambda point: self.formula(point) == value)
        return value

    def __hash__(self) -> int:
        return hash(int(self))

    def __deepcopy__(self, _: Any) -> "Size":
        return self


def hold(guards: Sequence[Guard], point: Point) -> bool:
    try:
        return all(guard(point) for guard in guards)
    except ArithmeticError:
        return False


class Guarding(TorchFunctionMode):
    """Makes tensors return each size that varies as a Size."""

    def __init__(self, point: Point, shape_of: Callable[[Tensor], Shape | None], guards: list[Guard]) -> None:
        """shape_of gives the formulas of a tensor's shape, or None if it is fixed. New guards go into the list."""
        super().__init__()
        self._point, self._shape_of, self._guards = point, shape_of, guards
        self._readers: dict[Any, Callable[..., Any]] = {
            Tensor.shape.__get__: torch.Size,  # type: ignore[attr-defined]
            Tensor.size: lambda sizes, dim=None: torch.Size(sizes) if dim is None else sizes[dim],
            Tensor.numel: math.prod,
            torch.numel: math.prod,
            Tensor.__len__: lambda sizes: int(sizes[0]),
        }

    def ignore_len(self) -> None:
        """Lets len(tensor) return a plain int without a guard. Only probes at other sizes then show its effect."""
        del self._readers[Tensor.__len__]

    def around(self, function: Function) -> Function:
        def guarded(batch: Any) -> Any:
            with self:
                return function(batch)

        return guarded

    def __torch_function__(self, func: Any, types: Any, args: Sequence[Any] = (), kwargs: Any = None) -> Any:
        kwargs = kwargs or {}
        result = func(*args, **kwargs)
        shape = self._shape_of(args[0]) if args and func in self._readers else None
        if shape is None:
            return result
        sizes = [self._size(value, size) for value, size in zip(args[0].shape, shape, strict=True)]
        return self._readers[func](sizes, *args[1:], **kwargs)

    def _size(self, value: int, size: int | Formula) -> int:
        if not isinstance(size, Formula):
            return value
        if size.at(self._point) != value:
            raise NoFit
        return Size.of(value, size.at, self._guards)
