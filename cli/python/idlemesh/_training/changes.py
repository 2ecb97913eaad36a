"""Reports what the loader and each step have done to the user's objects, in the form of the journal."""

from collections.abc import Iterator
from contextlib import contextmanager

from .._base.errors import Unsupported
from .._capture.objects import Path, is_below
from .._capture.side_effects import difference, is_object
from .._capture.snapshot import Leaf
from .._capture.state import State, View
from .._checkpoint.journal import Journal
from .optimizers import Optimizers

_MAX_DIFFERENCES = 2000


class Changes:
    """Finds the changes to the objects of a borrowed state, and owns the journal that logs them."""

    def __init__(self, state: State, optimizers: Optimizers) -> None:
        self._state, self._optimizers = state, optimizers
        of_optimizers = state.view.counters | optimizers.leaves | optimizers.initial_leaves()
        self.journal = Journal(state.view.leaves | of_optimizers, state.view.snapshot)
        self._settings = optimizers.leaves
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

    def of_settings(self) -> dict[Path, Leaf]:
        """Returns the settings of the optimizers and the schedulers that have changed since the last call."""
        self._optimizers.refresh()
        before, self._settings = self._settings, self._optimizers.leaves
        return difference(before, self._settings)

    def accept_tensors(self) -> None:
        """Takes the tensors' present versions as the ones that require_unchanged_tensors compares with."""
        self._versions = [tensor._version for _, tensor in self._watched]

    def require_unchanged_tensors(self) -> None:
        for (name, tensor), version in zip(self._watched, self._versions):
            if tensor._version != version:
                raise Unsupported(f"{name} is changed in place between steps; change it in the step or in after_epoch")

    @contextmanager
    def trying(self) -> Iterator[None]:
        """Surrounds a trial between two steps.

        A trial changes no elements, but it raises the tensors' version counters, which must not look like a change.
        """
        self.require_unchanged_tensors()
        try:
            yield
        finally:
            self.accept_tensors()


def without_new_objects(changes: dict[Path, Leaf], before: View) -> dict[Path, Leaf]:
    """Returns a loader's changes without the objects that it has added, such as its own bookkeeping.

    Those objects last only for the epoch, and a journal could not create them.
    """
    objects = (path for path, leaf in changes.items() if is_object(leaf) or type(leaf) is tuple and leaf[0] == "same")
    added = {path for path in objects if before.leaves.get(path) is None}
    owners = {path[:-1] for path in added if path not in before.leaves and not is_object(changes.get(path[:-1]))}
    return {path: leaf for path, leaf in changes.items() if path not in owners and not is_below(path, added)}
