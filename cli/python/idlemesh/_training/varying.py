"""Finds the Python values that differ from step to step, in the user's objects and in the batches.

Such a value is no longer part of a step's starting point. It is an input of the step's tape instead.
"""

from collections import Counter
from collections.abc import Callable, Hashable, Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from .._base.tree import Structure
from .._capture.function import Batch, is_comparable
from .._capture.objects import Path
from .._capture.snapshot import Leaf
from .._capture.state import State, View

_MIN_VALUES = 3  # that something must have had; a flag that switches once gives a second one
_MAX_PATHS = 256  # More values that change are data, and each new one would discard the traces.
_ANY = Structure(str, constant="any value")

Position = tuple[int, ...]
"""The indices that lead to a field of a batch, which is a largest part without tensors."""


def _has_tensor(part: Structure) -> bool:
    return part.kind is None or any(map(_has_tensor, part.children or ()))


def _map_fields(part: Structure, function: Callable[[Position, Structure], Structure], at: Position = ()) -> Structure:
    if part.kind is None:
        return part
    if not _has_tensor(part):
        return function(at, part)
    children = (_map_fields(child, function, (*at, i)) for i, child in enumerate(part.children or ()))
    return Structure(part.kind, part.keys, tuple(children))


def with_fields(batch: Batch, values: Mapping[Hashable, Any]) -> Batch:
    """Returns a batch that has other objects at some positions."""

    def field_at(position: Position, part: Structure) -> Structure:
        return Structure(object, constant=values[position]) if position in values else part

    return replace(batch, structure=_map_fields(batch.structure, field_at))


@dataclass
class Values:
    """The varying values at the start of a step."""

    kind: Hashable
    """The batch's kind without them, or None if it cannot be told from others."""
    objects: Mapping[Path, Any]
    fields: dict[Position, Structure] = field(default_factory=dict)

    def inputs(self) -> dict[Hashable, Any]:
        inputs: dict[Any, Any] = {position: part.fill(()) for position, part in self.fields.items()}
        return inputs | dict(self.objects)

    def key(self) -> Hashable | None:
        """Returns something that is equal for steps with the same values, or None if that cannot be told."""
        if not all(map(is_comparable, self.fields.values())):
            return None
        return repr(list(self.objects.values())), tuple(self.fields.values())


class Varying:
    """Watches the steps of a run."""

    def __init__(self, state: State) -> None:
        self._state = state
        self._changes: Counter[Path] = Counter()
        self._new: set[Path] = set()
        self._seen: dict[tuple[str, Position], set[Hashable]] = {}  # the first values of each field, by phase

    def note_changes(self, before: View, changes: Mapping[Path, Leaf], by_loader: bool) -> None:
        """Counts changes of leaves. Those in an object that the loader has brought along are data."""
        objects = self._state.view.snapshot.objects if by_loader else {}
        brought = {path for key, (path, _) in objects.items() if key not in before.snapshot.objects}
        for path, leaf in changes.items():
            if type(leaf) in (int, float, str) and path in before.leaves and path[:-1] not in brought:
                self._changes[path] += 1
                if self._changes[path] == _MIN_VALUES - 1:
                    self._new.add(path)

    def update_state(self) -> bool:
        """Tells the state of the values that have turned out to vary, and reports whether there are new ones."""
        state = self._state
        new, self._new = self._new, set()
        if not new or len(state.varying | new) > _MAX_PATHS:
            return False
        state.varying |= new
        state.refresh()
        return True

    def values_of(self, phase: str, batch: Batch) -> Values:
        values = Values(None, self._state.varying_values())

        def field_at(position: Position, part: Structure) -> Structure:
            seen = self._seen.setdefault((phase, position), set())
            if len(seen) < _MIN_VALUES:
                seen.add(part if is_comparable(part) else object())
            if len(seen) < _MIN_VALUES:
                return part
            values.fields[position] = part
            return _ANY

        values.kind = Batch(batch.tensors, _map_fields(batch.structure, field_at)).kind()
        return values
