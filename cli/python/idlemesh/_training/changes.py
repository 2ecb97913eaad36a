"""Reports what the loader and each step have done to the user's objects, in the form of the journal."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager

from .._base.errors import Unsupported
from .._capture.journal import Journal, difference, is_object
from .._capture.objects import Path, is_below
from .._capture.snapshot import Leaf, leaf_of
from .._capture.state import State, View
from .schedulers import Hosts

_MAX_DIFFERENCES = 2000


class Changes:
    """Compares the objects of a borrowed state with their last report."""

    def __init__(self, state: State, hosts: Hosts) -> None:
        self._state, self._hosts = state, hosts
        optimizers = state.view.counters | hosts.leaves | hosts.initial_leaves()
        self.journal = Journal(state.view.leaves | optimizers, state.view.snapshot)
        self._values: Mapping[Path, Leaf] = {}
        self._settings = hosts.leaves
        self._differences: dict[tuple[bytes, bytes], dict[Path, Leaf]] = {}
        self._watched = [(name, tensor) for name, tensor in state.view.tensors.items() if not tensor.is_inference()]
        self.accept_tensors()

    def since(self, before: View) -> dict[Path, Leaf]:
        """Returns the leaves in which the current view differs from an earlier one."""
        after = self._state.view
        if before is after:
            return {}
        key = before.fingerprint, after.fingerprint
        if len(self._differences) >= _MAX_DIFFERENCES:
            self._differences.clear()
        if key not in self._differences:
            self._differences[key] = difference(before.leaves, after.leaves)
            self.journal.note_objects(self._differences[key], after.snapshot)
        return self._differences[key]

    def outside_views(self) -> dict[Path, Leaf]:
        """Returns the varying values and the optimizers' settings that have changed since the last call."""
        self._hosts.refresh()
        values, settings = self._values, self._settings
        self._values = {path: leaf_of(x) for path, x in self._state.varying_values().items()}
        self._settings = self._hosts.leaves
        return difference(values, self._values) | difference(settings, self._settings)

    def accept_tensors(self) -> None:
        self._versions = [tensor._version for _, tensor in self._watched]

    def require_unchanged_tensors(self) -> None:
        for (name, tensor), version in zip(self._watched, self._versions):
            if tensor._version != version:
                raise Unsupported(f"{name} is changed in place between steps; change it in the step or in after_epoch")

    @contextmanager
    def trying(self) -> Iterator[None]:
        """Surrounds a trial between two steps, which raises the versions of tensors although it changes none."""
        self.require_unchanged_tensors()
        try:
            yield
        finally:
            self.accept_tensors()


def without_new_objects(changes: dict[Path, Leaf], before: View) -> dict[Path, Leaf]:
    """Leaves out the objects that a loader adds, such as its own bookkeeping, which end with its epoch."""
    objects = (path for path, leaf in changes.items() if is_object(leaf) or type(leaf) is tuple and leaf[0] == "same")
    added = {path for path in objects if before.leaves.get(path) is None}
    owners = {path[:-1] for path in added if path not in before.leaves and not is_object(changes.get(path[:-1]))}
    return {path: leaf for path, leaf in changes.items() if path not in owners and not is_below(path, added)}
