"""Gives a step the loop's counters only if it reads them. Most steps do not, and each input that varies costs traces."""

import functools
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any


class NeedsContext(BaseException):
    """Makes the preparation start again with the counters. It is no Exception, so that no step catches it."""


@contextmanager
def withholding(x: Any, names: tuple[str, ...]) -> Iterator[None]:
    """Makes reading some attributes of an object raise NeedsContext."""
    kind: type = type(x)
    x.__class__ = _guarded(kind, names)
    try:
        yield
    finally:
        x.__class__ = kind


@functools.cache
def _guarded(kind: Any, names: tuple[str, ...]) -> type:
    def get(x: Any, name: str) -> Any:
        if name in names or name == "__dict__":
            raise NeedsContext
        return kind.__getattribute__(x, name)

    return type(kind.__name__, (kind,), {"__getattribute__": get})
