"""Decides when a module's call can reuse a trace, and audits the traces that have been reused.

A trace is reused while the objects and the weights that the module leads to look the same. Tracing again, at growing
intervals and before a job is submitted, finds the lasting changes to anything else.
"""

import functools
import hashlib
import itertools
from collections.abc import Callable, Hashable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from types import FunctionType
from typing import Any, Generic, NamedTuple, TypeVar

import torch

from .._base.errors import Unsupported
from .._base.source import Location, describe
from .._base.tree import Structure
from .._capture.function import Batch
from .._capture.objects import tables_of
from .._capture.opaque import Watch
from .._capture.queries import BatchGuard
from .._capture.recording import Recording, arguments
from .._capture.scalars import digest
from .._capture.state import State
from .._dynamic_shapes.families import stand_in
from .weights import Stamp

_GROWTH = 8  # of the interval between two audits
_MAX_VERSIONS = 16  # Each holds a snapshot of the module.
_MAX_OUTCOMES = 32  # of the queries of one call, each of which is tried for a batch

T = TypeVar("T")


class Recorded(NamedTuple):
    """A call's recording, and the parts of its result that are no tensors."""

    recording: Recording
    structure: Structure

    def contents(self) -> Hashable:
        """Returns a value that is equal for calls that do the same."""
        recording = self.recording
        constants = tuple(map(digest, recording.constants))
        return recording.signature(), repr(recording.scalars), constants, repr(self.structure)


class _Version:
    """A module's objects and weights at one moment."""

    def __init__(self, state: State) -> None:
        self.snapshot = state.backup()
        self.opaque = Watch(self.snapshot)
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


@dataclass
class _Entry(Generic[T]):
    value: T
    recorded: Recorded
    record: Callable[[], Recorded]
    version: _Version
    guard: BatchGuard
    unaudited: int = 0
    """The calls that have reused the trace since it was last confirmed."""
    interval: int = 0
    """The number of such calls after which the next is traced."""


class TraceCache(Generic[T]):
    """What has been made of the traces of one module."""

    def __init__(self, name: str, state: State, traces_every_call: bool) -> None:
        self._name, self._state, self._traces_every_call = name, state, traces_every_call
        self._version = _Version(state)
        self._entries: dict[Hashable, list[_Entry[T]]] = {}  # A call has one for each outcome of its queries.
        self._is_frozen = False

    def freeze(self) -> None:
        """Reuses traces without audits, for a module whose calls are known to differ all the time."""
        self._is_frozen = True

    def get(
        self, call: Hashable, batch: Batch, record: Callable[[Batch], Recorded], convert: Callable[[Recorded], T]
    ) -> T:
        """Returns the value for a call's trace. A call of None is never reused, and record must change no object."""
        if call is None or (self._traces_every_call and not self._is_frozen):
            return convert(record(batch))
        self._look()
        entries = self._entries.setdefault((call, self._version.fingerprint), [])
        entry = next((entry for entry in entries if entry.guard.holds(batch.tensors)), None)
        if entry is not None and self._is_frozen:
            return entry.value
        if entry is not None and entry.unaudited < entry.interval:
            entry.unaudited += 1
            return entry.value
        recorded = record(batch)
        if entry is None:
            empty = stand_in(replace(batch, answers=recorded.recording.answers), batch.sizes())
            guard = BatchGuard(recorded.recording)
            entry = _Entry(convert(recorded), recorded, functools.partial(record, empty), self._version, guard)
            if len(entries) < _MAX_OUTCOMES:
                entries.append(entry)
        elif recorded.contents() == entry.recorded.contents():
            entry.unaudited, entry.interval = 0, _GROWTH * max(entry.interval, 1)
        elif entry.unaudited:
            raise self._refusal(entry, recorded)
        else:  # No call has used the wrong trace, and the cause may well change again.
            self._traces_every_call = True
            return convert(recorded)
        return entry.value

    def audit(self) -> None:
        """Traces again whatever has been reused since its last audit, and refuses a difference."""
        self._look_at_opaque_objects()
        for entry in itertools.chain(*self._entries.values()):
            recorded = self._repeat(entry) if entry.unaudited else None
            if recorded is not None and recorded.contents() != entry.recorded.contents():
                raise self._refusal(entry, recorded)
            entry.unaudited = 0

    def _look_at_opaque_objects(self) -> None:
        """Forgets all traces once an object has changed that no audit could set back, such as os.environ."""
        if not self._is_frozen and self._version.opaque.changes():
            self._entries.clear()

    def _look(self) -> None:
        self._look_at_opaque_objects()
        if self._version.is_current():
            return
        before, self._version = self._version, _Version(self._state)
        versions = {entry.version for entry in itertools.chain(*self._entries.values())}
        if self._version.weights != before.weights or len(versions) > _MAX_VERSIONS:
            self.audit()
            self._entries.clear()

    def _repeat(self, entry: _Entry[T]) -> Recorded | None:
        """Records a call with the objects that it had. It returns None if a tensor's change in place prevents that."""
        with self._returned_to(entry.version):
            if entry.version.has_its_weights():
                return entry.record()
            with suppress(Exception):  # The weights may have another type or shape by now.
                recorded = entry.record()
                if _has_same_tensors(recorded.recording, entry.recorded.recording):
                    return recorded
        return None

    @contextmanager
    def _returned_to(self, version: _Version) -> Iterator[None]:
        if version.snapshot.is_current():
            yield
            return
        # The user may still have objects that the module no longer leads to.
        present = _Version(State({str(key): x for key, (_, x) in version.snapshot.objects.items()}))
        try:
            version.restore()
            yield
        finally:
            present.restore()

    def _refusal(self, entry: _Entry[T], recorded: Recorded) -> Unsupported:
        return Unsupported(
            f"{self._name} depends on something that the package cannot see, and that has changed during its last "
            f"{entry.unaudited + 1} calls; keep that in an attribute of the module, or pass trace_every_step=True"
            + describe(_first_difference(entry.recorded.recording, recorded.recording))
        )


def _has_same_tensors(a: Recording, b: Recording) -> bool:
    """Reports whether Python has seen the same of the weights in two recordings."""
    layouts = {x.key: x.layout for x in a.inputs if x.source == "variable"}
    return a.reads == b.reads and all(layouts.get(x.key, x.layout) == x.layout for x in b.inputs)


def _first_difference(old: Recording, new: Recording) -> Location:
    differing = (location for a, b, location in zip(_calls(old), _calls(new), new.locations) if a != b)
    shorter, longer = sorted((old.locations, new.locations), key=len)
    return next(differing, longer[len(shorter)] if len(longer) > len(shorter) else ())


def _calls(recording: Recording) -> Iterator[str]:
    """Describes each call with the values of its scalars and constants."""
    values: dict[str, Any] = {"scalar": recording.scalars, "constant": list(map(digest, recording.constants))}
    inputs = {x.number: values[x.source][x.key] if x.source in values else x.key for x in recording.inputs}
    for call in recording.calls:
        yield repr((call.op, arguments(call, lambda n: (n, inputs.get(n)), recording.scalars.__getitem__)))
