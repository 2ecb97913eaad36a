"""Names the tensors that a traced function can reach, and tracks what the function does to its objects."""

import functools
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from typing import Any

import torch
from torch.utils.weak import WeakIdKeyDictionary

from .._base.errors import InvalidInput, Unsupported
from .._base.tree import checksum
from .fused_optimizers import is_fused
from .objects import Path, is_compiled, is_optimizer, name_of
from .placeholder import Layout, Placeholder, is_number, is_stale, storage_id
from .recorder import Recorder
from .side_effects import LeafHasher
from .snapshot import GENERATORS, Found, Leaf, RandomState, Snapshot, is_counter, value_leaf

Optimizer = torch.optim.Optimizer
LRScheduler = torch.optim.lr_scheduler.LRScheduler
NUMBER = "number"  # A leaf has this in place of a dtype if its variable stands for a Python number.


@dataclass(frozen=True, eq=False)
class Variable:
    """A named tensor on the device. The graph treats it as a constant unless a step changes it.

    A *stacked* variable joins several of the user's tensors along a new first axis, as for both moments of Adam.
    """

    name: str
    paths: tuple[Path, ...]
    """Where the tensor belongs, or where each of its rows does if it is stacked."""
    shape: tuple[int, ...]
    dtype: torch.dtype
    originals: list[torch.Tensor] | None
    """The user's own tensors at those paths, or None if a step creates the variable."""
    in_optimizer: bool = False
    is_stacked: bool = False

    def initial(self) -> torch.Tensor | None:
        if self.originals is None:
            return None
        return torch.stack(self.originals) if self.is_stacked else self.originals[0].detach()

    @functools.cached_property
    def checksums(self) -> list[int]:
        """The checksum of each original that has elements, as of the first use."""
        return [checksum(x) for x in self.originals or () if not is_stale(x)]

    @property
    def is_gradient(self) -> bool:
        return self.paths[0][-1] == ".grad"


@dataclass
class View:
    """The user's objects between two steps: a snapshot of them, and the variable for which each tensor stands."""

    snapshot: Snapshot
    leaves: dict[Path, Leaf]
    tensors: dict[str, torch.Tensor]
    """The object that stands for each variable."""
    names: dict[int, str]
    """The variable for which a tensor stands, by its ID."""
    on_host: set[int]
    counters: dict[Path, Leaf]
    """The counters of traced optimizers. They change in every step, so they are kept out of leaves and fingerprint."""
    hasher: LeafHasher

    @functools.cached_property
    def fingerprint(self) -> bytes:
        return self.hasher.digest(self.leaves)

    @functools.cached_property
    def overlaps(self) -> dict[str, str]:
        """Maps each variable that shares memory with another to that one."""
        spans: dict[Hashable, list[tuple[int, int, str]]] = defaultdict(list)
        for name, tensor in self.tensors.items():
            if tensor.layout is torch.strided and tensor.numel():
                layout, size = Layout.of(tensor), tensor.element_size()
                spans[storage_id(tensor)].append((layout.offset * size, layout.end() * size, name))
        found = {}
        for shared in spans.values():
            reach, owner = 0, ""
            for start, end, name in sorted(shared):
                if start < reach:
                    found[name], found[owner] = owner, name
                reach, owner = max((reach, owner), (end, name))
        return found


class _WithoutOptimizers:
    """Keeps schedulers and the optimizers' parameter groups out of a snapshot.

    Those change in every step, and _training/optimizers.py follows them separately. The state of a traced optimizer is
    in the snapshot, but is never restored, because steps that skip the user's code advance it too.
    """

    def __init__(self) -> None:
        self._states: set[int] = set()

    def __call__(self, x: Any, found: dict[str, Any]) -> dict[str, Any]:
        if is_fused(x):
            return {label: member for label, member in found.items() if label.startswith(".params[")}
        if is_optimizer(x):
            self._states.update(map(id, x.state.values()))
            return {label: member for label, member in found.items() if not label.startswith(".param_groups[")}
        if isinstance(x, LRScheduler):
            return {".optimizer": found.get(".optimizer")}
        return dict(found) if id(x) in self._states else found


def _identity(tensor: torch.Tensor) -> Hashable:
    """Returns a key that is equal for tensors with the same memory and layout, such as a parameter and its .data."""
    if isinstance(tensor, Placeholder) or tensor.layout is not torch.strided or not tensor.numel():
        return id(tensor)
    return storage_id(tensor), Layout.of(tensor)


before_tracing: list[Callable[[], None]] = []
"""Holds a function that State calls first, while a script's session is open.

The function turns the script's tensors on the mesh into ordinary ones, because tracing needs their memory.
"""


class State:
    """Everything that some roots lead to. The roots are the user's state and the functions that are traced."""

    def __init__(self, roots: Mapping[str, Any]) -> None:
        for fetch_tensors in before_tracing:
            fetch_tensors()
        self.roots = roots
        self.variables: dict[str, Variable] = {}
        self.changing: set[str] = set()
        """The names of the variables that a step has changed."""
        self._paths: dict[Path, Any] = {(label,): root for label, root in roots.items()}
        self._originals: dict[Hashable, str] = {}
        # This has the tensors that a recorded step has created and left in the objects.
        self._made = WeakIdKeyDictionary()
        self._hasher = LeafHasher()
        self.view: View

    @contextmanager
    def borrowed(self, keeps_gradients: bool = True, continues: Snapshot | None = None) -> Iterator[None]:
        """Prepares the objects for tracing, and afterwards leaves them as they were.

        To continue where an earlier context has ended, pass the result of backup from that one.
        """
        backup = self.backup()
        with ExitStack() as undo:
            for found in backup.tensors:
                _prepare(found, undo)
            undo.callback(backup.restore)
            for found in backup.tensors:
                if not keeps_gradients and found.tensor.is_leaf:
                    found.tensor.grad = None
            for _, scaler in backup.instances(torch.amp.GradScaler):  # Gradients in float32 need no scaling.
                undo.callback(setattr, scaler, "_enabled", scaler._enabled)
                scaler._enabled = False
            if any(is_compiled(x) for _, x in backup.objects.values()):
                undo.enter_context(torch.compiler.set_stance("force_eager"))
            if continues is None:
                snapshot = self._look()
                self._name_originals(snapshot)
                self.view = self._view(snapshot)
            else:
                continues.restore()
                self._find_originals()
            yield

    @contextmanager
    def undoing(self) -> Iterator[None]:
        """Undoes a step that is recorded within the context, and sets the random generators back."""
        view, changing, backup, random = self.view, set(self.changing), self.backup(), self.random_state()
        try:
            yield
        finally:
            backup.restore()
            random.restore()
            self.view, self.changing = view, changing

    def backup(self) -> Snapshot:
        """Returns a snapshot that includes the optimizers and the schedulers."""
        return Snapshot(self._paths)

    def random_state(self) -> RandomState:
        return RandomState([generator for _, generator in self.view.snapshot.instances(GENERATORS)])

    def is_current(self) -> bool:
        return self.view.snapshot.is_current()

    def refresh(self) -> None:
        """Takes a new view of the objects, after something other than a recorded step has changed them."""
        self.view = self._view(self._look_again())

    def go_to(self, view: View) -> None:
        """Brings the objects from the current view to another, which replays the side effects between them."""
        if view is not self.view:
            view.snapshot.restore(self.view.snapshot)
            self.view = view

    def name_of(self, tensor: torch.Tensor) -> str | None:
        return self.view.names.get(id(tensor)) or self._originals.get(_identity(tensor))

    def is_known(self, name: str) -> bool:
        """Reports whether Python may read a variable, which must be no parameter and unchanged by any step."""
        originals = self.variables[name].originals
        if originals is None or name in self.changing:
            return False
        return not originals[0].requires_grad and not isinstance(originals[0], torch.nn.Parameter)

    def is_on_host(self, tensor: torch.Tensor) -> bool:
        return id(tensor) in self.view.on_host

    def end_step(self, recorder: Recorder) -> dict[str, int]:
        """Takes a new view after a recorded step, and returns the number of each changed variable's new value."""
        before, snapshot = self.view, self._look_again()
        for path, tensor, in_optimizer in snapshot.tensors:
            is_host_value = is_counter(tensor, in_optimizer) and recorder.has_seen(tensor) and recorder.is_known(tensor)
            if recorder.has_made(tensor) and not is_host_value and self.name_of(tensor) is None:
                if isinstance(tensor, torch.nn.Parameter):
                    raise Unsupported(f"the step creates the parameter {name_of(path)}; create it before the run")
                self._made[tensor] = True
        after = self._view(snapshot)
        overwritten = recorder.overwritten_variables()
        for name in overwritten.keys() & before.overlaps.keys():
            raise Unsupported(f"{name} changes in place, but shares its memory with {before.overlaps[name]}; clone one")

        assigned = {}
        for name, tensor in after.tensors.items():
            is_touched = recorder.has_seen(tensor) or name in overwritten or before.names.get(id(tensor)) != name
            if is_touched and not recorder.is_unchanged(tensor, name):
                assigned[name] = recorder.number(tensor)
        self.changing.update(assigned)
        self.view = after
        return assigned

    def _look(self) -> Snapshot:
        return Snapshot(self._paths, _WithoutOptimizers(), keeps_counters=False)

    def _look_again(self) -> Snapshot:
        """Returns what _look would. It saves the walk if only numbers and strings have changed, as a counter does."""
        earlier = self.view.snapshot
        has_traced_state = any(is_optimizer(x) and not is_fused(x) for _, x in earlier.instances(Optimizer))
        return (None if has_traced_state else earlier.updated()) or self._look()

    def _name_originals(self, snapshot: Snapshot) -> None:
        self._originals, self.changing = {}, set()
        # Parameters come first, so that an alias of a parameter's memory gets the parameter's name.
        ordered = sorted(snapshot.tensors, key=lambda found: not isinstance(found.tensor, torch.nn.Parameter))
        for path, tensor, in_optimizer in ordered:
            if not is_counter(tensor, in_optimizer) and _identity(tensor) not in self._originals:
                name = self._originals[_identity(tensor)] = name_of(path)
                self.variables[name] = Variable(
                    name, (path,), tuple(tensor.shape), tensor.dtype, [tensor], in_optimizer
                )

    def _find_originals(self) -> None:
        """Indexes the originals by their memory again, because each borrowing copies a GPU's tensors to the CPU."""
        variables = (self.variables[name] for name in self._originals.values())
        self._originals = {_identity(v.originals[0]): v.name for v in variables if v.originals}

    def _view(self, snapshot: Snapshot) -> View:
        """Names the tensors of a snapshot, and declares a variable for each one that a step has created."""
        view = View(snapshot, dict(snapshot.leaves), {}, {}, set(), {}, self._hasher)
        for path, tensor, in_optimizer in snapshot.tensors:
            is_made = isinstance(tensor, Placeholder) or tensor in self._made
            name = view.names.get(id(tensor)) or self._originals.get(_identity(tensor))
            if name is None and not is_made:
                view.leaves[path] = value_leaf(tensor)
                if is_counter(tensor, in_optimizer):
                    view.on_host.add(id(tensor))
                continue
            if name is None:
                name = f"{name_of(path)} {str(tensor.dtype).removeprefix('torch.')}{list(tensor.shape)}"
                variable = Variable(name, (path,), tuple(tensor.shape), tensor.dtype, None, in_optimizer)
                self.variables.setdefault(name, variable)
            view.names[id(tensor)] = name
            view.tensors.setdefault(name, tensor)
            dtype = NUMBER if is_number(tensor) else str(tensor.dtype)
            view.leaves[path] = ("variable", name, dtype, None) if is_made else ("original", name)
        traced = {path for path, x in snapshot.instances(Optimizer) if not is_fused(x)}
        paths = view.leaves if traced else ()
        for path in [path for path in paths if path[:-2] in traced and path[-2].startswith(".state[")]:
            if type(view.leaves[path]) is not tuple or view.leaves[path][0] == "value":
                view.counters[path] = view.leaves.pop(path)
        return view


def _prepare(found: Found, undo: ExitStack) -> None:
    """Moves a tensor to the CPU, so that the trace is the same for every device."""
    tensor = found.tensor
    if torch.nn.parameter.is_lazy(tensor):
        raise InvalidInput(f"{name_of(found.path)} has no shape yet; run the model on one batch first")
    if tensor.device.type not in ("cpu", "meta"):
        undo.callback(setattr, tensor, "data", tensor.data)
        tensor.data = tensor.data.cpu()
