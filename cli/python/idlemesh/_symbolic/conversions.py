"""Lets symbols pass through float, int, len and the functions of math, whose C code would pin them.

Those names are shadowed only in a module that has been seen to need it, and only while a tape is written. For any other
argument, and so for other threads, a shadow acts as its original.
"""

import math
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from types import BuiltinFunctionType, SimpleNamespace
from typing import Any

import numpy as np

from .symbols import Symbol, apply, lifted

Namespace = dict[str, Any]
"""The global variables of a module."""


class _Shadow(type):
    """The metaclass of a stand-in for a type of numbers."""

    original: type

    def __call__(cls, *args: Any, **kwargs: Any) -> Any:
        return apply(cls.original, *args, **kwargs)

    def __instancecheck__(cls, x: Any) -> bool:
        return isinstance(x, cls.original)

    def __subclasscheck__(cls, kind: type) -> bool:
        return issubclass(kind, cls.original)

    def __getattr__(cls, name: str) -> Any:
        return np.dtype(cls.original) if name == "dtype" else getattr(cls.original, name)

    def __eq__(cls, other: object) -> bool:
        return other is cls or other is cls.original

    def __hash__(cls) -> int:
        return hash(cls.original)


def _length(x: Any) -> Any:
    return apply(len, x) if isinstance(x, Symbol) and isinstance(x, str) else len(x)


_BUILTINS = {"len": _length} | {kind.__name__: _Shadow(kind.__name__, (), {"original": kind}) for kind in (float, int)}


def _shadow_of(x: Any) -> Any:
    if x is math:
        return SimpleNamespace(**{name: _shadow_of(member) for name, member in vars(math).items()})
    return lifted(x) if type(x) is BuiltinFunctionType and x.__self__ is math else x


@contextmanager
def shadowing(namespaces: Iterable[Namespace]) -> Iterator[None]:
    with ExitStack() as undo:
        for namespace in namespaces:
            for name, x in list(namespace.items()):
                shadow = _shadow_of(x)
                if shadow is not x:
                    undo.callback(namespace.__setitem__, name, x)
                    namespace[name] = shadow
            for name in _BUILTINS.keys() - namespace.keys():
                undo.callback(namespace.pop, name)
                namespace[name] = _BUILTINS[name]
        yield
