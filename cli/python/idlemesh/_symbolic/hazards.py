"""Notices the decisions of the user's code that leave no guard on a tape."""

import datetime
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from types import FrameType
from typing import Any

from .._base.source import Location, is_users

_CLOCKS = {id(x) for x in (time, time.time, time.monotonic, time.perf_counter, datetime, datetime.datetime)}


@contextmanager
def noting_hazards(found: list[Location]) -> Iterator[None]:
    """Adds each function that may read the clock, and each line where C code may have refused a symbol.

    The user's code may catch such a TypeError, and then agree with the real step by chance.
    """

    def follow(frame: FrameType, event: str, argument: Any) -> Any:
        code = frame.f_code
        if not is_users(code.co_filename):
            return None
        frame.f_trace_lines = False
        has_clock = event == "call" and any(id(frame.f_globals.get(name)) in _CLOCKS for name in code.co_names)
        if has_clock or event == "exception" and issubclass(argument[0], TypeError):
            found.append(((code.co_filename, frame.f_lineno),))
        return follow

    debugger = sys.gettrace()
    sys.settrace(follow)
    try:
        yield
    finally:
        sys.settrace(debugger)
