"""The queued calls of a framework's step, and the loader that gives them to a job."""

import zlib
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any

import torch

from .._base.tree import checksum, flatten
from .callbacks import Edit, apply

Metrics = dict[str, Any]


@dataclass
class Entry:
    """A queued call of the step."""

    batch: Any
    edits: list[Edit]
    checksum: int
    """Covers the batch's tensors, and the optimizer's settings in an update."""
    updates: bool = False
    context: Any = None
    """The step's third argument, which it gets only once it has raised NeedsContext."""
    receivers: list[Callable[[Metrics], None]] = field(default_factory=list)
    """Are called with the step's metrics, while the job goes on. With tensors among those, it must end first."""


def checksum_of(arrays: Iterable[Any]) -> int:
    return zlib.crc32(repr([checksum(torch.as_tensor(x)) for x in arrays]).encode())


@dataclass
class Batches:
    """The loader of a job. One that only evaluates has a single step, which does nothing."""

    entries: Sequence[Entry]
    has_context: Callable[[], bool]

    def __len__(self) -> int:
        return len(self.entries) or 1

    def __iter__(self) -> Iterator[Any]:
        if not self.entries:
            yield None
        for entry in self.entries:
            apply(entry.edits)
            yield (entry.batch, entry.updates, entry.context) if self.has_context() else (entry.batch, entry.updates)


def versions_of(x: Any) -> list[tuple[int, int]]:
    """Returns a value that changes when one of a batch's tensors is replaced or written to."""
    return [(id(tensor), tensor._version) for tensor in flatten(x, torch.is_tensor)[0] if not tensor.is_inference()]
