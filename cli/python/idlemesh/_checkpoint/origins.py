"""Remembers which run the user's tensors come from, so that the next call goes on where that run has ended.

The objects alone cannot hold a run's state: a 16-bit tensor lacks the low bits, and nothing in them says how many
random streams were used. What is remembered of a tensor goes when the tensor does.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import NamedTuple

import torch
from torch.utils.weak import WeakIdKeyDictionary

from .._base.tree import checksum
from .._capture.objects import Path
from .._capture.snapshot import Leaf
from .checkpoint import Checkpoint, Header

_MAX_OUTDATED = 4  # Each path keeps this many outdated values, of which the first is that of freshly built objects.


class Source(NamedTuple):
    """Names a checkpoint's variable, or one row of a stacked variable."""

    name: str
    row: int | None = None

    def select(self, variable: torch.Tensor) -> torch.Tensor:
        return variable if self.row is None else variable[self.row]


@dataclass
class Origin:
    """A checkpoint without its tensors."""

    header: Header
    next_stream: int
    accumulated: int
    leaves: dict[Path, Leaf]
    outdated: dict[Path, list[Leaf]]
    """The values that objects have if the checkpoint was never loaded into them."""
    loaded: dict[Path, Leaf] = field(default_factory=dict)
    """The values that the objects had right after the checkpoint was loaded into them."""
    job: str = ""
    """The ID of the job if the checkpoint is the run's final state, and otherwise an empty string."""

    @staticmethod
    def of(checkpoint: Checkpoint) -> "Origin":
        outdated = {path: list(leaves) for path, leaves in checkpoint.header.outdated}
        accumulated = checkpoint.position.accumulated
        origin = Origin(checkpoint.header, checkpoint.next_stream, accumulated, checkpoint.leaves, outdated)
        origin.job = checkpoint.job if checkpoint.is_final else ""
        origin.add_outdated(checkpoint.history.first_leaves())
        return origin

    def add_outdated(self, leaves: dict[Path, Leaf]) -> None:
        for path, leaf in leaves.items():
            first, *later = self.outdated.get(path, [leaf])
            later = [x for x in later if x != leaf] + ([] if leaf == first else [leaf])
            self.outdated[path] = [first, *later[1 - _MAX_OUTDATED :]]


@dataclass
class _Record:
    """What this process knows about one of the user's tensors."""

    checksums: dict[str, int] = field(default_factory=dict)
    """The tensor's checksum when a run was submitted or last loaded, by the run's key."""
    submitted: set[str] = field(default_factory=set)
    """The keys of the runs that were submitted with the tensor."""
    origin: Origin | None = None
    exact: torch.Tensor | None = None
    """The loaded elements in float32, if the tensor has a narrower type."""

    @property
    def loaded_checksum(self) -> int | None:
        return None if self.origin is None else self.checksums[self.origin.header.key]


_records = WeakIdKeyDictionary()


def note_submitted(tensor: torch.Tensor, key: str) -> None:
    record = _records.setdefault(tensor, _Record())
    if key not in record.submitted:
        record.submitted.add(key)
        record.checksums[key] = checksum(tensor)


def note_loaded(tensor: torch.Tensor, elements: torch.Tensor, origin: Origin) -> None:
    record = _records.setdefault(tensor, _Record())
    record.checksums[origin.header.key] = checksum(tensor)
    record.origin = origin
    is_narrow = tensor.is_floating_point() and tensor.element_size() < elements.element_size()
    record.exact = elements.clone() if is_narrow else None


def _record_of(tensor: torch.Tensor) -> _Record:
    return _records.get(tensor) or _Record()


def belongs_to(tensor: torch.Tensor, key: str) -> bool:
    """Reports whether a run was submitted with this very tensor, or loaded into it."""
    return key in _record_of(tensor).checksums


def was_submitted(tensor: torch.Tensor, key: str) -> bool:
    return key in _record_of(tensor).submitted


def was_loaded(tensor: torch.Tensor) -> bool:
    return _record_of(tensor).origin is not None


def is_edited(tensor: torch.Tensor, key: str) -> bool:
    """Reports whether something else than a load has changed a tensor that belongs to a run."""
    record = _record_of(tensor)
    return checksum(tensor) not in (record.checksums[key], record.loaded_checksum)


def origin_of(tensors: Iterable[torch.Tensor]) -> Origin | None:
    """Returns the checkpoint that was loaded into the tensors, unless the user has overwritten all of it."""
    for tensor in sorted(tensors, key=lambda x: not x.requires_grad):
        record = _record_of(tensor)
        if record.origin is not None and checksum(tensor) == record.loaded_checksum:
            return record.origin
    return None


def has_exact(tensor: torch.Tensor) -> bool:
    exact = _record_of(tensor).exact
    return exact is not None and exact.shape == tensor.shape


def exact_elements(tensor: torch.Tensor) -> torch.Tensor:
    """Returns a tensor's elements. Those of a 16-bit tensor that are still as loaded get their float32 values back."""
    own, exact = tensor.detach(), _record_of(tensor).exact
    if exact is None or not has_exact(tensor):
        return own
    return torch.where(exact.to(own.dtype) == own, exact, own.float())
