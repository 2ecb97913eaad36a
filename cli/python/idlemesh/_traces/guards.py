"""The conditions under which a call does the same as a recorded one.

Most guards require a value to be equal. Those are listed in VALUE_GUARDS, and their values are the cache's key. Two
more kinds cannot be written as one value: the batch's sizes must be the same or within a dynamic recording's range,
and Python must get the same answers when it reads the batch's tensors.
"""

from collections.abc import Callable, Hashable, Mapping, Sequence
from dataclasses import dataclass, replace

import torch

from .._capture.function import Batch
from .._capture.opaque import summaries_of
from .._capture.queries import BatchGuard
from .._capture.recording import Recording
from .._capture.snapshot import Snapshot
from .._dynamic_shapes.recordings import Example, Sizes, Specialization


@dataclass(frozen=True)
class Frame:
    """What a call starts from."""

    function: Hashable
    """Identifies the function, with any arguments that are not in the batch. With None, the call is never cached."""
    batch: Batch
    snapshot: Snapshot
    """The objects that the function can reach."""
    fingerprint: Hashable
    """A hash that is equal for snapshots whose objects look the same to Python."""
    is_preview: bool = False
    """Whether the caller undoes the call afterwards, as a data-parallel run does for each rank's batch.

    Such previews share dynamic recordings with other calls, but no traces.
    """


def _opaque_objects(frame: Frame) -> Hashable | None:
    summaries = tuple(summaries_of(frame.snapshot).values())
    return None if None in summaries else summaries


OBJECTS = "an object that the call can reach"

VALUE_GUARDS: Mapping[str, Callable[[Frame], Hashable | None]] = {
    "the function": lambda frame: frame.function,
    OBJECTS: lambda frame: frame.fingerprint,
    "a Python value in the batch": lambda frame: frame.batch.kind(),
    "an iterator, a large array or os.environ": _opaque_objects,
}
"""Maps the name that a warning gives each guarded value to the function that reads the value.

A function returns None for a value that cannot be compared, and the call is then not cached. A new kind of guard needs
only an entry here. It may read the frame, and any state of the process.
"""


def values_of(frame: Frame) -> tuple[Hashable, ...]:
    return tuple(read(frame) for read in VALUE_GUARDS.values())


@dataclass(frozen=True)
class Guards:
    """The guards of a trace, or those that a trace must have to serve a frame."""

    values: tuple[Hashable, ...]
    """The result of each of VALUE_GUARDS."""
    sizes: Sizes
    is_preview: bool
    is_cacheable: bool
    """Whether another call can be known to do the same."""
    outcome: Hashable = ()
    """Identifies the values that Python reads from the batch's tensors."""
    specialization: Specialization | None = None
    """The dynamic recording that covers the sizes, if there is one."""

    @staticmethod
    def of(frame: Frame) -> "Guards":
        values = values_of(frame)
        return Guards(values, frame.batch.sizes(), frame.is_preview, all(value is not None for value in values))

    @property
    def branch(self) -> Hashable:
        """A value that is equal for calls that differ only in their sizes."""
        return self.values, self.outcome

    @property
    def key(self) -> Hashable:
        """A value that is equal for calls that can share a trace."""
        return self.branch, self.specialization.dynamic if self.specialization else self.sizes, self.is_preview

    def uncacheable(self) -> "Guards":
        return replace(self, is_cacheable=False, specialization=None)

    def checked_against(self, example: Example) -> "Guards":
        """Returns these guards, but uncacheable if their dynamic recording has mispredicted the call in the example."""
        if self.specialization is None or self.specialization.dynamic.predicts(example, self.specialization.point):
            return self
        return self.uncacheable()

    def first_difference(self, other: "Guards") -> str:
        """Names a guarded value that cannot be compared, or else the first that differs from the other guards'."""
        unknown = [name for name, value in zip(VALUE_GUARDS, self.values) if value is None]
        differing = [name for name, ours, theirs in zip(VALUE_GUARDS, self.values, other.values) if ours != theirs]
        return next(iter(unknown + differing), OBJECTS)


class ReadGuard:
    """Tells whether Python would read the same values from another batch's tensors as it has in a recording."""

    def __init__(self, recording: Recording, specialization: Specialization | None) -> None:
        self._by_specialization = {specialization: BatchGuard(recording)}
        self._resizable = recording if specialization is not None and recording.queries else None

    def holds(self, tensors: Sequence[torch.Tensor], specialization: Specialization | None) -> bool:
        if self._resizable is None or specialization is None:
            return next(iter(self._by_specialization.values())).holds(tensors)
        if specialization not in self._by_specialization:
            recording = specialization.dynamic.pattern.resize(self._resizable, specialization.point)
            recording.scalars = specialization.dynamic.scalars_at(specialization.point, recording.scalars)
            self._by_specialization[specialization] = BatchGuard(recording)
        return self._by_specialization[specialization].holds(tensors)
