"""Notes what a framework's schedulers and callbacks change between steps, so that a deferred step gets its own values."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from enum import Enum
from typing import Any, NamedTuple

import numpy as np
import torch

from .._base.errors import Unsupported
from .._capture.objects import PRIMITIVES, members, name_of, set_members
from .._capture.snapshot import Snapshot

_ABSENT = object()


class Edit(NamedTuple):
    """An assignment to a member of an object."""

    owner: Any
    label: str
    value: Any

    @property
    def place(self) -> tuple[int, str]:
        return id(self.owner), self.label

    def current(self) -> "Edit":
        """Returns the edit that would give the member the value that it has now."""
        return self._replace(value=(members(self.owner) or {}).get(self.label, _ABSENT))


def apply(edits: Iterable[Edit]) -> None:
    by_owner: dict[int, tuple[Any, dict[str, Any]]] = {}
    for owner, label, value in edits:
        by_owner.setdefault(id(owner), (owner, {}))[1][label] = value
    for owner, values in by_owner.values():
        wanted = (members(owner) or {}) | values
        set_members(owner, {label: value for label, value in wanted.items() if value is not _ABSENT})


def _is_plain(x: Any) -> bool:
    if type(x) is tuple:
        return all(map(_is_plain, x))
    return type(x) in PRIMITIVES or isinstance(x, (np.generic, Enum))


def _is_carried(before: Any, after: Any) -> bool:
    """Reports whether a journal can describe an assignment, which then need not end a job."""
    is_reset = type(after) in (dict, list) and type(before) is type(after) and not before and not after
    return is_reset or _is_plain(after)


class Edits:
    """The edits to some objects and to optimizers' settings since the state of a run was last loaded."""

    def __init__(self, objects: Mapping[str, Any], optimizers: Sequence[Any]) -> None:
        self.pending: list[Edit] = []
        """The edits that no step has been given yet."""
        self.inverses: dict[tuple[int, str], Edit] = {}
        """The edits that bring back the objects of the last load, by their places."""
        self._roots: dict[Any, Any] = {(name,): x for name, x in objects.items()}
        self._optimizers = optimizers
        self._snapshots = [self._of_objects(), self._of_settings()]

    def _of_objects(self) -> Snapshot:
        return Snapshot(self._roots, ignored=set(map(id, self._optimizers)))

    def _of_settings(self) -> Snapshot:
        roots: dict[Any, Any] = {
            (f"optimizers[{i}].param_groups",): x.param_groups for i, x in enumerate(self._optimizers)
        }
        return Snapshot(roots, ignored={id(group["params"]) for groups in roots.values() for group in groups})

    def note(self) -> str | None:
        """Finds new edits. If a journal cannot carry one of them, it names that."""
        structural = None
        for index, renew in enumerate((self._of_objects, self._of_settings)):
            snapshot = self._snapshots[index]
            with torch._C.DisableTorchFunction():  # The traps would cost a call of Python code for each tensor.
                is_current = snapshot.is_current()
            if is_current:
                continue
            for path in snapshot.changed_contents():
                raise Unsupported(f"a callback changes {name_of(path)} in place; assign a new value instead")
            for path, owner, old in snapshot.changed_objects():
                new = members(owner) or {}
                for label in old | new:
                    before, after = old.get(label, _ABSENT), new.get(label, _ABSENT)
                    if before is after:
                        continue
                    self.pending.append(Edit(owner, label, after))
                    self.inverses.setdefault((id(owner), label), Edit(owner, label, before))
                    if not _is_carried(before, after):
                        structural = name_of((*path, label))
            self._snapshots[index] = renew()
        return structural

    @contextmanager
    def undone(self) -> Iterator[None]:
        """Shows the objects of the last load, which is what a run that continues another expects."""
        present = [edit.current() for edit in self.inverses.values()]
        apply(self.inverses.values())
        try:
            yield
        finally:
            apply(present)

    @contextmanager
    def loading(self, later: Sequence[Edit]) -> Iterator[None]:
        """Surrounds a load, which brings back the edits that its steps were given. The later ones are made again."""
        present = [edit.current() for edit in self.inverses.values()]
        apply(self.inverses.values())
        try:
            yield
        except BaseException:
            apply(present)
            raise
        self.inverses = {edit.place: edit.current() for edit in later}
        apply(later)
        self._snapshots = [self._of_objects(), self._of_settings()]
