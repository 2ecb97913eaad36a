"""Warns early if preparing a run will take long, and says why its steps cannot reuse a trace."""

import sys
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from types import FrameType
from typing import Any

import torch
from tqdm import tqdm

from .._base.errors import warn
from .._base.source import Location, callers, describe, is_users, located
from .._capture.objects import Path, find, members, name_of
from .._capture.recording import Recording
from .._capture.snapshot import leaf_of
from .._capture.state import State
from .._traces.outside import Access

_LONG = 60  # The warning appears only if the remaining recordings would take this many seconds.
_UNKNOWN_LENGTH = 1000  # If the loader has no length, the warning gives the time for this many steps.

Detector = Callable[[], Callable[[], Any]]
"""Is called before a step, and returns a function that reports whether something has happened since."""


@dataclass(frozen=True)
class Cause:
    """Why a step was traced. The text follows the word "because"."""

    text: str
    location: Location = ()
    detector: Detector | None = field(default=None, compare=False)
    """A way to find the source line while a later step runs, if the location is not known yet."""
    patience: int = 4
    """The number of recordings with this cause that are normal at the start of a run, and get no warning."""


NEW_SHAPES = Cause("the batches have ever new shapes that cannot share a trace; pad them to a few sizes", patience=40)
ERRATIC = Cause("the step depends on something that the package cannot see; keep that in an object in state")
REQUESTED = Cause("of trace_every_step=True")
DRAWS = "the step draws a random number in Python; draw it in the loader, and pass it in the batch"


def failed_guard(name: str) -> Cause:
    return Cause(f"{name} keeps changing; pass only tensors and a few distinct values to the step", patience=6)


def read_by_scheduler(names: list[str]) -> Cause | None:
    if not names:
        return None
    return Cause(f"the step changes {names[0]}, which a scheduler or an optimizer can read; use its own count of steps")


def access_outside(access: Access) -> Cause:
    text = f"the step calls {access.function}, whose result may change; do that in the loader, and pass it in the batch"
    return Cause(text, access.location, patience=1)


def read_of_batch(recording: Recording) -> Cause:
    pairs = zip(recording.queries, recording.answers)
    query, _ = max(pairs, key=lambda pair: (pair[1].numel(), pair[1].element_size()))
    text = "Python reads ever new values of the batch; compute them in the loader, or use tensor operations"
    return Cause(text, query.location, patience=8)


def change_of(state: State, path: Path) -> Cause:
    """Returns the cause of retracing for a value that keeps changing, with a way to find the line that changes it."""

    def detector() -> Callable[[], bool]:
        owner = find(state.roots, path[:-1]) if path[:-1] else None

        def read() -> Any:
            return leaf_of(state.roots[path[0]] if owner is None else (members(owner) or {}).get(path[-1]))

        first = read()
        return lambda: read() != first

    advice = "keep it in a tensor, or where only the loader can reach it"
    return Cause(f"{name_of(path)} keeps changing; {advice}", (), detector, 6)


class Slowness:
    """Counts the recorded steps of a run by their causes. It warns at most once."""

    def __init__(self, length: int | None) -> None:
        self._length = length
        self._counts: Counter[Cause] = Counter()
        self._first_steps: dict[Cause, int] = {}
        self._fastest: dict[Cause, float] = {}
        self._sought: Cause | None = None
        self._found: Location = ()
        self._has_warned = False

    def note(self, cause: Cause, step: int, seconds: float) -> None:
        """Takes note of a training step that was traced."""
        self._counts[cause] += 1
        first = self._first_steps.setdefault(cause, step)
        seconds = self._fastest[cause] = min(seconds, self._fastest.get(cause, seconds))
        if self._has_warned or self._counts[cause] < cause.patience:
            return
        steps = _UNKNOWN_LENGTH if self._length is None else self._length - step
        expected = steps * seconds * (self._counts[cause] - 1) / max(step - first, 1)
        if expected < _LONG:
            return
        if cause.detector is not None and cause != self._sought:
            self._sought = cause
            return
        self._has_warned, self._sought = True, None
        warn(
            f"at this rate, preparing the next {steps:,} steps takes about {tqdm.format_interval(expected)}. They are "
            f"traced anew because {cause.text}{describe(cause.location or self._found)}"
        )

    @contextmanager
    def locating(self) -> Iterator[None]:
        """Traces a step line by line with sys.settrace, if the warning still needs to find the line that causes it.

        It does nothing under a debugger, which uses the same hook.
        """
        if self._sought is None or self._sought.detector is None or sys.gettrace() is not None:
            yield
            return
        has_happened = self._sought.detector()
        last: Location = ()

        def follow(frame: FrameType, event: str, _: Any) -> Any:
            nonlocal last
            if not is_users(frame.f_code.co_filename):
                return None
            with torch._C._DisableTorchDispatch(), torch._C.DisableTorchFunction():
                if not self._found and has_happened():
                    self._found = last
            last = located(callers(frame.f_back if event == "return" else frame))[:1]
            return follow

        sys.settrace(follow)
        try:
            yield
        finally:
            sys.settrace(None)
