"""Finds out whether code of the user's takes part in a library's work, before any line of that code has run."""

import gc
import inspect
import itertools
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from types import FrameType
from typing import Any

from .._base.source import callers, is_users

_GENERATED = "<string>"  # The generated methods of dataclasses and named tuples have this file name.


class UserCodeReached(BaseException):
    """Is raised in place of a call of the user's code. It is no Exception, so that no library handles it."""


def is_users_function(function: Any) -> bool:
    """Reports whether a function, or one that it wraps, is defined in the user's files."""
    while function is not None:
        code = getattr(function, "__code__", None)
        if code is not None and _is_users_file(code.co_filename):
            return True
        function = getattr(function, "__wrapped__", None) or getattr(function, "func", None)
    return False


def has_users_methods(instance: Any, names: list[str]) -> bool:
    """Reports whether the user has overridden or replaced any of some methods."""
    members = (inspect.getattr_static(instance, name, None) for name in names)
    return any(is_users_function(getattr(member, "__func__", member)) for member in members)


@contextmanager
def without_user_code() -> Iterator[None]:
    """Raises UserCodeReached when this thread is about to enter a function of the user's, such as a hook.

    A signal's handler still runs, and finalizers wait for the end of the block, because neither would be called again.
    """
    outer = set(callers(sys._getframe()))

    def trace(frame: FrameType, *_: Any) -> None:
        if _is_users_file(frame.f_code.co_filename):
            inner = itertools.takewhile(lambda caller: caller not in outer, callers(frame))
            if not any(map(_handles_signal, inner)):
                raise UserCodeReached

    earlier, was_collecting = sys.gettrace(), gc.isenabled()
    gc.disable()
    sys.settrace(trace)
    try:
        yield
    finally:
        sys.settrace(earlier)
        if was_collecting:
            gc.enable()


def _is_users_file(file: str) -> bool:
    return is_users(file) and file != _GENERATED


def _handles_signal(frame: FrameType) -> bool:
    """Recognises a handler by its last argument, which is the frame that the signal has interrupted."""
    arguments = (x[-1] if type(x) is tuple and x else x for x in frame.f_locals.values())
    return any(x is frame.f_back for x in arguments)
