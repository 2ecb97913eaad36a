"""The tables that the other modules of this package fill as they are imported."""

from collections.abc import Callable
from typing import Any, TypeVar

from ..._base.errors import Unsupported

Function = Callable[..., Any]
_F = TypeVar("_F", bound=Function)

# A key is an operator's name, such as "aten.sort", or an overload's. Names also work for operators that only some
# versions of PyTorch have, or that a library defines later.
DECOMPOSITIONS: dict[str, Function] = {}
REWRITES: dict[str, Function] = {}
FLOAT64: dict[str, Function] = {}


def _registers(table: dict[str, Function], names: tuple[str, ...]) -> Callable[[_F], _F]:
    def register(function: _F) -> _F:
        for name in names:
            table[name.replace("::", ".") if "::" in name else "aten." + name] = function
        return function

    return register


def decomposes(*names: str) -> Callable[[_F], _F]:
    """Registers a function that computes the results of operators that change nothing.

    It takes an operator's arguments, and may return NotImplemented. Its results are reshaped and converted to what
    PyTorch's meta function gives. If it calls the same operator, the runner gets that call.
    """
    return _registers(DECOMPOSITIONS, names)


def decomposes_float64(*names: str) -> Callable[[_F], _F]:
    """Like decomposes, for the calls in float64 of operators that the runner has only in float32."""
    return _registers(FLOAT64, names)


def rewrites(*names: str) -> Callable[[_F], _F]:
    """Registers a function that replaces operators entirely, without their meta functions.

    It may return views, change its arguments, or return NotImplemented.
    """
    return _registers(REWRITES, names)


def require_floats(x: Any) -> None:
    """Refuses integers for an operator whose kernels would round them."""
    if not x.is_floating_point():
        raise Unsupported(f"the mesh runs this operator only on floating-point tensors, not on {x.dtype}")
