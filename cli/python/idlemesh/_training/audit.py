"""Checks that the traces which steps have reused are still what the user's code does.

A trace is reused on the strength of the objects that the package can see. Tracing again from the same starting point
finds every lasting change to the others. An audit is undone afterwards, so it has no effect on a run's result.
"""

import functools
import zlib
from collections.abc import Callable, Hashable, Mapping
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from typing import Any

import torch

from .._base.errors import Unsupported, warn
from .._base.source import Location, describe
from .._capture.function import Batch, Function
from .._capture.objects import Path, name_of
from .._capture.recording import Recording, arguments
from .._capture.scalars import digest
from .._capture.snapshot import Leaf
from .._capture.state import View
from .._symbolic.conversions import Namespace
from .._symbolic.tape import Tape
from .schedulers import HostStep
from .varying import Values

_FIRST_INTERVAL = 16  # reused traces before the first audit
_GROWTH = 4  # of the interval with each audit

Rewind = Callable[[], AbstractContextManager[None]]


class Outline:
    """What the user's own code has done in a step. It leaves out the optimizers, which run again for every step."""

    def __init__(self, recording: Recording, host: HostStep, changes: Mapping[Path, Leaf]) -> None:
        names = _input_names(recording)
        computed: dict[int, int] = {}

        def name(number: int) -> Hashable:
            return names.get(number) or ("tensor", computed.setdefault(number, len(computed)))

        self.calls: list[int] = []
        """A checksum of each call, which is the same in every process."""
        self.tape: Tape | None = None
        self.locations: list[Location] = []
        for index, call in enumerate(recording.calls):
            if index in host.optimizer_calls:
                continue
            args, kwargs = arguments(call, name, recording.scalars.__getitem__)
            kwargs.pop("generator", None)
            results = [name(number) for number in call.results if number is not None]
            self.calls.append(_checksum((call.op.__name__, args, kwargs, results)))
            self.locations.append(recording.locations[index])
        self.effects: dict[str, Any] = {f"the metric {key}": name(x) for key, x in recording.results.items()}
        self.effects["the calls of optimizers and schedulers"] = host.order, host.is_repeatable, host.use_of_settings
        self.effects["what it reads of the batch"] = [name(query.number) for query in recording.queries]
        own = (path for path in changes if not any(label.startswith(".state[") for label in path))
        self.effects |= {name_of(path): repr(changes[path]) for path in own}

    @functools.cached_property
    def checksum(self) -> int:
        return _checksum(self.calls)

    def difference(self, other: "Outline") -> str | None:
        """Describes the first difference from another outline, if there is one."""
        if self.calls != other.calls:
            longer = max(other, self, key=lambda outline: len(outline.calls))
            differing = (i for i, pair in enumerate(zip(self.calls, other.calls)) if pair[0] != pair[1])
            first = next(differing, min(len(self.calls), len(other.calls)))
            return "its operators or their numbers" + describe(longer.locations[first])
        if self.tape and other.tape and self.tape.code != other.tape.code:
            return "what it does with a varying number or text" + describe(self.tape.first_difference(other.tape))
        keys = {**self.effects, **other.effects}
        return next((key for key in keys if self.effects.get(key) != other.effects.get(key)), None)


def _checksum(value: Any) -> int:
    return zlib.crc32(repr(value).encode())


def _input_names(recording: Recording) -> dict[int, Hashable]:
    names: dict[int, Hashable] = {}
    for x in recording.inputs:
        if x.source == "constant":
            names[x.number] = digest(recording.constants[x.key])
        else:
            names[x.number] = x.source, recording.scalars[x.key] if x.source == "scalar" else x.key
    return names


@dataclass(eq=False)
class Trace:
    """A recorded call, with all that is needed to make it again."""

    function: Function
    batch: Batch
    """A batch of the same shapes, without elements."""
    values: Values
    before: View
    changing: frozenset[str]
    varying: frozenset[Path]
    outline: Outline
    has_gradients: bool
    rewind: Rewind | None = None
    """If the outline is that of a trial with symbols, this also brings the optimizers and the schedulers back."""
    shadowed: Mapping[int, Namespace] = field(default_factory=dict)


class Auditor:
    """Keeps track of the traces that have been reused since they were last confirmed."""

    def __init__(self, retrace: Callable[[Trace], Outline], length: int | None) -> None:
        self._retrace, self._length = retrace, length
        self._unconfirmed: dict[Trace, tuple[int, int]] = {}  # with the first and the last step that have reused it
        self._reuses = 0
        self._next_audit = _FIRST_INTERVAL
        self._has_warned = False

    def note_reuse(self, trace: Trace, step: int) -> None:
        """Takes note of a step that has ended, and audits its trace at growing intervals."""
        first, _ = self._unconfirmed.get(trace, (step, step))
        self._unconfirmed[trace] = first, step
        self._reuses += 1
        if self._reuses < self._next_audit:
            return
        self._next_audit *= _GROWTH
        if self._length is None or self._length - step > self._reuses:  # Otherwise the last audit follows soon.
            self._confirm(trace)

    def audit(self) -> None:
        """Raises Unsupported unless all traces that have been reused still hold."""
        for trace in list(self._unconfirmed):
            self._confirm(trace)

    def excuse(self) -> None:
        """Accepts the reuses so far, because a change whose step is known would now explain any difference."""
        self._unconfirmed.clear()

    def note_failed_trial(self, trace: Trace) -> None:
        """Warns if a trial has repeated a change that the package cannot see, which may be why the trial has failed.

        A step that only reads the clock looks the same, and is harmless, so the run is not refused.
        """
        if self._has_warned:
            return
        difference = self._difference_between_repetitions(trace)
        if difference is not None:
            self._has_warned = True
            warn(
                "the package has repeated a call of the step while tracing it, and the calls disagree. If the step "
                "changes what the package cannot see, such as a variable of a library, that change was repeated too, "
                "and the run's result may be wrong. Keep that value in an object in state, or pass "
                f"trace_every_step=True. The calls differ in {difference}"
            )

    def _difference_between_repetitions(self, trace: Trace) -> str | None:
        """Compares two repetitions, and not the original call, which may differ harmlessly by filling a cache."""
        try:
            return self._retrace(trace).difference(self._retrace(trace))
        except Exception as e:  # noqa: BLE001  # A repetition may fail, for example by popping an empty list.
            return f"whether they raise {e!r}"

    def _confirm(self, trace: Trace) -> None:
        first, last = self._unconfirmed.pop(trace)
        with torch.set_grad_enabled(trace.has_gradients):
            difference = trace.outline.difference(self._retrace(trace))
        if difference is not None:
            raise Unsupported(
                f"steps {first:,} to {last:,} have reused a trace, but something that the package cannot see has "
                "changed the step since then; keep that value in an object in state, or pass trace_every_step=True. "
                f"The step differs in {difference}"
            )
