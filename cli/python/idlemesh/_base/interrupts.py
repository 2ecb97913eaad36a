"""Lets Ctrl-C wait for the end of work that cannot be left half done."""

import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import FrameType

from .progress import say


class _Deferral:
    """A handler of SIGINT that holds the signal back from the handler that it has replaced."""

    def __init__(self, handler: Callable[[int, FrameType | None], object], is_breakable: bool) -> None:
        self.is_pending = False
        self.is_breakable = is_breakable
        self._handler = handler

    def __call__(self, number: int, frame: FrameType | None) -> None:
        if self.is_pending and self.is_breakable:
            self.is_pending = False
            self._handler(number, frame)
            return
        self.is_pending = True
        say("idlemesh: waiting for the mesh, so that the tensors stay readable; interrupt again to stop at once")


def _deferral() -> _Deferral | None:
    handler = signal.getsignal(signal.SIGINT)
    is_main = threading.current_thread() is threading.main_thread()
    return handler if is_main and isinstance(handler, _Deferral) else None


def is_interrupt_deferred() -> bool:
    return _deferral() is not None


@contextmanager
def deferring_interrupt(is_breakable: bool = True) -> Iterator[None]:
    """Handles the first SIGINT when the block has ended, and a second one at once if the block is breakable."""
    handler = signal.getsignal(signal.SIGINT)
    if not callable(handler) or threading.current_thread() is not threading.main_thread() or is_interrupt_deferred():
        yield
        return
    deferral = _Deferral(handler, is_breakable)
    signal.signal(signal.SIGINT, deferral)
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, handler)
        if deferral.is_pending:
            signal.raise_signal(signal.SIGINT)


@contextmanager
def breakable() -> Iterator[None]:
    """Lets a second SIGINT end a part of a block that is otherwise not breakable."""
    deferral = _deferral()
    if deferral is None or deferral.is_breakable:
        yield
        return
    try:
        deferral.is_breakable = True
        yield
    finally:
        deferral.is_breakable = False
