"""Connects the calls of one module to the cache of traces.

A call with side effects is recorded every time, so the traces here are only graphs. The user may change the module
between two calls, and an audit must then bring the earlier version of the module back.
"""

import functools
import hashlib
from collections.abc import Callable, Hashable, Iterator
from contextlib import contextmanager, suppress
from types import FunctionType
from typing import Any, Generic, NamedTuple, TypeVar

import torch

from .._base.tree import Structure
from .._capture.function import Batch
from .._capture.objects import tables_of
from .._capture.recording import Recording
from .._capture.scalars import digest
from .._capture.state import State
from .._traces.audit import Auditor, Baseline
from .._traces.cache import Trace, TraceCache
from .._traces.guards import Frame, Guards
from .._traces.outline import Outline
from .weights import Stamp

# The cache is cleared once its confirmed traces refer to more versions than this, because each holds a snapshot of the
# module.
_MAX_VERSIONS = 16

T = TypeVar("T")


class Recorded(NamedTuple):
    """A call's recording, and the parts of its result that are no tensors."""

    recording: Recording
    structure: Structure
    redo: Callable[[], None] | None = None
    """A function that repeats the call's changes to Python objects, or None if later calls need not see any.

    A call that has such a function is impure, and is recorded every time.
    """

    def contents(self) -> Hashable:
        """Returns a value that is equal for calls that do the same."""
        recording = self.recording
        constants = tuple(map(digest, recording.constants))
        return recording.signature(), repr(recording.scalars), constants, repr(self.structure)

    def outline(self) -> Outline:
        return Outline(self.recording, {"the Python values in its result": repr(self.structure)})


Record = Callable[[Batch], Recorded]
"""Records a call of the module, and undoes it."""


class _Version:
    """A module's objects and weights at one moment."""

    def __init__(self, state: State) -> None:
        self.snapshot = state.backup()
        objects = [x for _, x in self.snapshot.objects.values()]
        modules = (x for x in objects if isinstance(x, torch.nn.Module))
        self._tables = [(table, dict(table)) for module in modules for table in tables_of(module) or ()]
        self._stamps = [Stamp(found.tensor) for found in self.snapshot.tensors]
        self.weights = [stamp.value for stamp in self._stamps]
        kinds = [id(x.__code__ if isinstance(x, FunctionType) else type(x)) for x in objects]
        self.fingerprint = hashlib.sha256(repr((self.snapshot.leaves, kinds)).encode()).digest()

    def is_current(self) -> bool:
        return self.snapshot.is_current() and self.has_its_weights()

    def has_its_weights(self) -> bool:
        return all(stamp.is_current() for stamp in self._stamps)

    def restore(self) -> None:
        """Gives the objects their members back. A snapshot alone would lose the position of a deleted layer."""
        for table, items in self._tables:
            table.clear()
            table.update(items)
        self.snapshot.restore()


class _Graph(NamedTuple):
    contents: Hashable
    converted: Any


class ModuleTraces(Generic[T]):
    """The traces of one module, each converted to what its caller needs."""

    def __init__(self, name: str, state: State, trace_every_step: bool) -> None:
        self._state = state
        self._cache = TraceCache[_Graph, None](Auditor(name, "calls"), reuses=not trace_every_step)
        self._version = _Version(state)
        self._confirmed_versions: set[_Version] = set()
        self._calls = 0

    def get(self, function: Hashable, batch: Batch, record: Record, convert: Callable[[Recorded], T]) -> T:
        """Returns what convert has made of a call's trace. It records the call unless a confirmed trace holds.

        function is a key for everything but the batch on which the result of record depends.
        """
        self._follow_changes()
        self._calls += 1
        frame = Frame(function, batch, self._version.snapshot, self._version.fingerprint)
        guards = self._cache.lookup(frame)
        trace = self._cache.reusable(guards)
        if trace is None:
            trace = self._record(frame, guards, record, convert)
        else:
            self._cache.note_reuse(guards, self._calls)
        converted: T = trace.graph.converted
        return converted

    def audit(self) -> None:
        """Raises Unsupported unless every trace that has been reused still holds."""
        self._cache.audit()

    def _record(
        self, frame: Frame, looked_up: Guards, record: Record, convert: Callable[[Recorded], T]
    ) -> Trace[_Graph, None]:
        """Records a call, and adds its trace to the cache. It converts the recording only if that is not known yet."""
        with self._cache.watching(looked_up) as accesses:
            recorded = record(frame.batch)
        recording, contents = recorded.recording, recorded.contents()
        guards = self._cache.guards_of(looked_up, recording)
        earlier = self._cache.get(guards)
        is_known = earlier is not None and earlier.graph.contents == contents
        graph = earlier.graph if earlier is not None and is_known else _Graph(contents, convert(recorded))
        trace = Trace(guards, graph, None, is_pure=recorded.redo is None and not accesses)

        retrace = functools.partial(self._retrace, self._version, record, recording)
        baseline = Baseline.of(frame, guards, recording, recorded.outline(), retrace)
        self._cache.add(trace, recording, baseline, lambda _: is_known)
        if self._cache.reusable(guards) is not None:
            self._confirmed_versions.add(self._version)
        if recorded.redo is not None:
            recorded.redo()
        return trace

    def _follow_changes(self) -> None:
        """Takes a new version of the module if it has changed.

        If its weights have changed, no earlier trace can be used again, so the cache is audited and cleared.
        """
        if self._version.is_current():
            return
        before, self._version = self._version, _Version(self._state)
        if self._version.weights != before.weights or len(self._confirmed_versions) > _MAX_VERSIONS:
            self._cache.audit()
            self._cache.clear()
            self._confirmed_versions.clear()

    def _retrace(self, version: _Version, record: Record, original: Recording, batch: Batch) -> Outline | None:
        """Records a call again for an audit, with the module's objects as they were at an earlier version.

        Weights that were changed in place cannot be restored. It returns None if that could explain a difference.
        """
        with self._returned_to(version):
            if version.has_its_weights():
                return record(batch).outline()
            with suppress(Exception):  # The weights may have another type or shape by now.
                recorded = record(batch)
                if _has_same_tensors(recorded.recording, original):
                    return recorded.outline()
        return None

    @contextmanager
    def _returned_to(self, version: _Version) -> Iterator[None]:
        """Gives the module's objects the members of an earlier version for the duration of the context."""
        if version.snapshot.is_current():
            yield
            return
        # The old version may have objects that the module no longer leads to, but that the user still holds. They must
        # get their present members back too.
        present = _Version(State({str(key): x for key, (_, x) in version.snapshot.objects.items()}))
        try:
            version.restore()
            yield
        finally:
            present.restore()


def _has_same_tensors(a: Recording, b: Recording) -> bool:
    """Reports whether two recordings agree in the weights' layouts, and in the elements that Python has read."""
    layouts = {x.key: x.layout for x in a.inputs if x.source == "variable"}
    return a.reads == b.reads and all(layouts.get(x.key, x.layout) == x.layout for x in b.inputs)
