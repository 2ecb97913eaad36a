"""Keeps Python's garbage collector from slowing a trace down."""

import gc
from collections.abc import Iterator
from contextlib import contextmanager

_THRESHOLD = 200_000  # The collector runs once for this many new objects.


@contextmanager
def collecting_rarely() -> Iterator[None]:
    """Makes garbage collections rare within the context.

    A trace creates enough objects to start a full collection, which walks the million that the libraries have.
    """
    first, *others = gc.get_threshold()
    if not 0 < first < _THRESHOLD:
        yield
        return
    gc.set_threshold(_THRESHOLD, *others)
    try:
        yield
    finally:
        gc.set_threshold(first, *others)
