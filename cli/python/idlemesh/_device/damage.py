"""Decides which calls still run after one has failed on the device, so that a script keeps its model.

Locally, the exception would have skipped the calls that the script has queued since. None of them may therefore change
a tensor from before the failure. Their new tensors are computed, unless they depend on a call that is left out. Those
that do are *spoiled*, and any use of them fails in turn.
"""

from collections.abc import Collection, Sequence
from typing import NamedTuple

import torch

from .._base.errors import Error, JobFailed, NoProvider
from .._base.source import Location, describe
from .._remote.replies import RunFailed, TooLarge
from .buffers import Buffer, Entry, Weight, Zeros
from .segment import Segment

_SPOILED = "spoiled"


class OutOfMemory(JobFailed, torch.OutOfMemoryError):
    """The device lacks the memory for a graph."""


class OutOfMemoryEverywhere(NoProvider, torch.OutOfMemoryError):
    """No provider has the memory for a script's first graph."""


def error_of(failure: RunFailed, location: Location) -> Error:
    if not failure.is_out_of_memory:
        return JobFailed(failure.reason + describe(location))
    kind = OutOfMemoryEverywhere if isinstance(failure, TooLarge) else OutOfMemory
    # Searches for a batch size look for the first words.
    return kind(f"CUDA out of memory. Use a smaller batch, or a larger GPU: {failure.reason}{describe(location)}")


class Origin(NamedTuple):
    """What a run of a graph was made from."""

    segment: Segment
    targets: Sequence[Buffer]
    """The buffers that the run stores. They are the segment's outputs, except in a preview or a repetition."""
    uploads: dict[Buffer, torch.Tensor | Weight | Zeros]
    """The uploads that the run has made unnecessary, because it overwrites their buffers without reading them."""


class Damage:
    """Follows the calls in their order, from a failure until the script is told of it."""

    def __init__(self) -> None:
        self.failure: Error | None = None
        """The failure that the script has yet to be told of."""
        self.has_occurred = False
        """Whether any buffer may be spoiled."""
        self.left_out: set[Entry] = set()
        """The calls that have not run because of the latest failure. The caller clears them."""
        self._younger: set[Buffer] = set()  # These were created after the failure.
        self._unchanged: set[Buffer] = set()  # A call that is left out would have overwritten these.

    def sound_entries(
        self, entries: Sequence[Entry], failed: Collection[Entry] = (), failure: Error | None = None
    ) -> list[Entry]:
        """Returns the entries that can run, given those among them that have had a failure, and spoils the rest."""
        sound = []
        for entry in entries:
            operands = [value.buffer for value in entry.operands]
            cause = failure if entry in failed else next((x.failure for x in operands if x.failure), None)
            self.failure = self.failure or cause
            if self.failure is None:
                sound.append(entry)
                continue
            created = [value.buffer for value in entry.results]
            written = [operands[i] for i in entry.signature.written]
            self._younger.update(created)
            # After a lack of memory, the later steps would fail too, and each failure costs another job.
            may_run = cause is None and not isinstance(self.failure, torch.OutOfMemoryError)
            if may_run and self._unchanged.isdisjoint(operands) and self._younger.issuperset(written):
                sound.append(entry)
                continue
            self.left_out.add(entry)
            self.spoil([*created, *self._younger.intersection(written)], self.failure)
            for buffer in set(written) - self._younger:
                self._unchanged.add(buffer)
                buffer.mirror = None
        return sound

    def spoil(self, buffers: Sequence[Buffer], failure: Error) -> None:
        self.has_occurred = True
        self.failure = self.failure or failure
        later = failure
        if failure.code != _SPOILED:
            later = JobFailed(f"the tensor depends on an operation that has failed: {failure}", code=_SPOILED)
        for buffer in buffers:
            buffer.failure = later
            buffer.mirror = None

    def take_failure(self) -> Error | None:
        """Returns the failure and forgets it, after which calls may change all sound tensors again."""
        failure, self.failure = self.failure, None
        self._younger.clear()
        self._unchanged.clear()
        return failure
