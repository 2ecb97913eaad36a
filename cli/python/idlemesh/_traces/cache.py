"""Keeps traces under their guards, and confirms each before it is reused."""

from collections.abc import Callable, Hashable, Iterator, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, replace
from typing import Any, Generic, TypeVar

import torch

from .._capture.queries import outcome_of
from .._capture.recording import Recording
from .._dynamic_shapes.recordings import DynamicRecordings, Example, Probe
from . import outside
from .audit import Auditor, Baseline
from .guards import Frame, Guards, ReadGuard
from .libraries import LibraryVariables
from .outside import Access

NEW_OUTCOME = "what Python reads of the batch"
NEW_SIZES = "the batch's sizes"

_MAX_TRACES = 2000
_MAX_DYNAMIC_BRANCHES = 64  # Each branch holds whole recordings, which are large.
_MAX_OUTCOMES = 32  # Each outcome is tried for every batch.

Graph = TypeVar("Graph")
SideEffects = TypeVar("SideEffects")


@dataclass(eq=False)
class Trace(Generic[Graph, SideEffects]):
    """What a recorded call has done. The cache does not look into the graph or the side effects."""

    guards: Guards
    graph: Graph
    side_effects: SideEffects
    is_pure: bool = True
    """Whether the graph and the side effects are all that the call has done, unlike when it uses the module random."""


@dataclass
class _Entry(Generic[Graph, SideEffects]):
    trace: Trace[Graph, SideEffects]
    reads: ReadGuard
    baseline: Baseline | None = None
    """What an audit needs. Only a confirmed trace has it, because its snapshot is too large to keep for every trace."""
    is_doubted: bool = False
    """Whether other code of the user has run since the recording, which would explain a disagreement."""
    was_impure: bool = False
    """Whether a call under these guards, other than the first, has been impure or has changed a guarded value.

    The trace is then never confirmed. The first call is excused, because it may set something up once.
    """


class TraceCache(Generic[Graph, SideEffects]):
    """The traces of the functions that share one state. It is not safe for concurrent use.

    For each call, use lookup and reusable. Then either replay that trace and call note_reuse, or record the call and
    pass it to add. Call audit before submitting a job.
    """

    def __init__(self, auditor: Auditor, reuses: bool) -> None:
        self.is_erratic = False
        """Whether two recordings under the same guards have disagreed. No trace is reused from then on."""
        self._auditor = auditor
        self._reuses = reuses
        self._variables = LibraryVariables()
        self._entries: dict[Hashable, _Entry[Graph, SideEffects]] = {}  # The keys are values of Guards.key.
        # This has the values that Python has read from the batch, by Guards.values and then by outcome.
        self._answers: dict[Hashable, dict[Hashable, Sequence[torch.Tensor]]] = {}
        self._dynamic: dict[Hashable, DynamicRecordings] = {}  # The keys are values of Guards.branch.
        self._latest: dict[Hashable, Guards] = {}  # This has the guards of the last miss for each Frame.function.

    def lookup(self, frame: Frame, probe: Probe | None = None) -> Guards:
        """Returns the guards under which to look for a frame's trace, whether or not there is such a trace.

        After a miss, their outcome is only a guess, which guards_of corrects. If the caller passes a probe, a trace
        also serves the other lengths that its dynamic recording covers.
        """
        self._follow_libraries()
        guards = Guards.of(frame)
        if not guards.is_cacheable or not self._reuses or self.is_erratic:
            return guards.uncacheable()
        misses = []
        for candidate in self._candidates(guards, frame, probe):
            entry = self._entries.get(candidate.key)
            if entry is not None and entry.reads.holds(frame.batch.tensors, candidate.specialization):
                return candidate
            misses.append(candidate if entry is None else replace(candidate, outcome=None, specialization=None))
        return misses[0]

    def get(self, guards: Guards) -> Trace[Graph, SideEffects] | None:
        """Returns the trace under some guards, whether or not it is confirmed."""
        entry = self._entry(guards)
        return None if entry is None else entry.trace

    def reusable(self, guards: Guards) -> Trace[Graph, SideEffects] | None:
        """Returns the trace under some guards if it is confirmed."""
        entry = self._entry(guards)
        return None if entry is None or entry.baseline is None else entry.trace

    def watching(self, guards: Guards) -> AbstractContextManager[list[Access]]:
        """Returns the context in which to record a call. It yields a list that is empty unless the call is impure.

        Watching slows Python down, so only a call that can confirm a trace is watched.
        """
        entry = self._entry(guards)
        return nullcontext([]) if entry is None or entry.was_impure else outside.watching(self._variables)

    def note_reuse(self, guards: Guards, position: int) -> None:
        """Takes note that the call at a position in the run has replayed a trace. That may start an audit."""
        baseline = self._entries[guards.key].baseline
        assert baseline is not None
        self._auditor.note_reuse(baseline, position)
        self._variables.have_changed()  # A probe or an audit has run the user's code, but has been undone.

    def guards_of(self, looked_up: Guards, recording: Recording) -> Guards:
        """Returns the result of lookup with the true outcome, which is known only once the call has been recorded."""
        guards = replace(looked_up, outcome=outcome_of(recording))
        dynamic = self._dynamic.get(guards.branch) if guards.is_cacheable else None
        return replace(guards, specialization=None if dynamic is None else dynamic.found(guards.sizes))

    def reason_for_miss(self, frame: Frame, guards: Guards) -> str | None:
        """Names what is new about a recorded call, or returns None if it only confirms a trace. Call it before add."""
        latest = self._latest.get(frame.function, guards)
        self._latest[frame.function] = guards
        outcomes = self._answers.get(guards.values)
        if outcomes is None:
            return guards.first_difference(latest)
        if guards.outcome not in outcomes:
            return NEW_OUTCOME
        return NEW_SIZES if self.get(guards) is None else None

    def add(
        self,
        trace: Trace[Graph, SideEffects],
        recording: Recording,
        baseline: Baseline,
        predicts: Callable[[Trace[Graph, SideEffects]], bool | None],
    ) -> None:
        """Stores a trace in place of any earlier one with the same guards, and confirms it if the two agree.

        The function predicts gets the earlier trace, and reports whether replaying that would have given the new call.
        It returns None if the two cannot be compared yet.
        """
        guards = trace.guards
        self._variables.have_changed()  # What a recording itself changes, such as a cache, is left to the audits.
        if not guards.is_cacheable:
            return
        outcomes = _put(self._answers, guards.values, self._answers.get(guards.values, {}), _MAX_TRACES)
        _put(outcomes, guards.outcome, recording.answers, _MAX_OUTCOMES)
        earlier = self._entries.get(guards.key)
        entry = _put(self._entries, guards.key, _Entry(trace, ReadGuard(recording, guards.specialization)), _MAX_TRACES)
        if earlier is None:
            return
        entry.was_impure = earlier.was_impure or not trace.is_pure or not baseline.guards_hold()
        verdict = None if entry.was_impure else predicts(earlier.trace)
        if verdict:
            entry.baseline = baseline
        elif verdict is not None and not earlier.is_doubted:
            self.is_erratic = True
            self.clear()

    def add_example(self, guards: Guards, example: Example) -> None:
        """Takes note of a pure call that no dynamic recording covers, so that one can be fitted to such calls."""
        if guards.is_cacheable and guards.specialization is None:
            dynamic = self._dynamic.get(guards.branch) or DynamicRecordings()
            _put(self._dynamic, guards.branch, dynamic, _MAX_DYNAMIC_BRANCHES).add(example)

    def audit(self) -> None:
        """Raises Unsupported unless every trace that has been reused since its last audit still holds."""
        self._follow_libraries()
        self._auditor.audit()
        self._variables.have_changed()

    def doubt(self) -> None:
        """Makes every trace wait for a new confirmation, because other code of the user has run."""
        for entry in self._entries.values():
            entry.baseline = None
            entry.is_doubted = True
        for dynamic in self._dynamic.values():
            dynamic.doubt()

    def clear(self) -> None:
        """Forgets all traces. Those that have been reused are still audited."""
        self._entries.clear()
        self._answers.clear()
        self._dynamic.clear()

    def _follow_libraries(self) -> None:
        """Records all calls again if a library's variable has changed, which would also fail the earlier audits."""
        if self._variables.have_changed():
            self._auditor.forget()
            self.doubt()

    def _entry(self, guards: Guards) -> _Entry[Graph, SideEffects] | None:
        return self._entries.get(guards.key) if guards.is_cacheable else None

    def _candidates(self, guards: Guards, frame: Frame, probe: Probe | None) -> Iterator[Guards]:
        """Yields the guards of the traces that could serve a frame: one for each outcome that has been recorded."""
        for outcome, answers in (self._answers.get(guards.values) or {(): ()}).items():
            candidate = replace(guards, outcome=outcome) if outcome else guards
            dynamic = self._dynamic.get(candidate.branch)
            if dynamic is None or probe is None:
                yield candidate
                continue
            _put(self._dynamic, candidate.branch, dynamic, _MAX_DYNAMIC_BRANCHES)
            specialization = dynamic.find(replace(frame.batch, answers=answers), probe)
            yield candidate if specialization is None else replace(candidate, specialization=specialization)


_Value = TypeVar("_Value")


def _put(table: dict[Any, _Value], key: Hashable, value: _Value, limit: int) -> _Value:
    """Stores a value as the newest item of an LRU table, drops the oldest beyond a limit, and returns the value."""
    table.pop(key, None)
    table[key] = value
    if len(table) > limit:
        del table[next(iter(table))]
    return value
