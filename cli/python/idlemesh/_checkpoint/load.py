"""Brings the user's objects to a checkpoint."""

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field
from typing import Any

import numpy as np
import torch

from .._base.errors import InvalidInput, NotFinite, VerificationFailed, listed
from .._capture.evaluation import leave_evaluation
from .._capture.objects import HOOK_TABLES, Finder, Path, find, is_below, kind_name, members, name_of, set_members
from .._capture.side_effects import ABSENT
from .._capture.snapshot import Leaf
from .._capture.state import NUMBER
from .._capture.stock import from_stock
from . import edits, origins
from .checkpoint import Checkpoint
from .journal import object_key
from .origins import Source

NEEDS_MODEL = (
    "nothing was loaded: the run was made by idlemesh.train, so pick it up with Run(id, model, optimizer, scheduler)"
)
_OPTIONAL_ROOTS = ("(optimizer)", "(scheduler)")  # A run of train can be picked up without these.
_UNCHANGED: Any = object()
_TYPES = {str(x): x for x in vars(torch).values() if isinstance(x, torch.dtype)}


def load_state(roots: Mapping[str, Any], checkpoint: Checkpoint, is_strict: bool) -> None:
    """Changes the objects, unless one of the run's tensors does not fit them or is no longer finite.

    With is_strict, their frozen weights must be the run's too.
    """
    foreign = edits.foreign_optimizers(checkpoint.header, Finder(roots))
    loader = Loader(roots, checkpoint, checkpoint.tensors.__getitem__, foreign)
    for (name, _), target in loader.tensors.items():
        _check_elements(name, checkpoint.tensors[name], target)
    edits.check_frozen(checkpoint.header, Finder(roots), is_strict)
    for (name, _), target in loader.tensors.items():
        target.detach().copy_(checkpoint.tensors[name])
    loader.apply(checkpoint.leaves)
    loader.leave_evaluation()

    origin = origins.Origin.of(checkpoint)
    origin.loaded = edits.current_leaves(dict(checkpoint.header.settings) | checkpoint.leaves, Finder(roots))
    for source, tensor in loader.tensors.items():
        origins.note_loaded(tensor, source.select(checkpoint.tensors[source.name]), origin)
    loader.refuse_lost()


def _check_elements(name: str, value: torch.Tensor, target: torch.Tensor) -> None:
    if value.shape != target.shape:
        raise VerificationFailed(f"the provider has returned {name} in another shape; ask for: meshctl job check")
    if isinstance(target, torch.nn.Parameter) and not _is_finite(value) and _is_finite(target):
        raise NotFinite(f"the run has made {name} NaN or infinite, so nothing was loaded")


def _is_finite(tensor: torch.Tensor) -> bool:
    """Tries the sum first, which needs no temporary tensors, but may overflow."""
    return bool(tensor.detach().sum().isfinite() or tensor.isfinite().all())


def _copy(elements: torch.Tensor, device: torch.device, dtype: torch.dtype) -> torch.Tensor:
    """Copies a variable's elements to a device.

    When a run is resumed, a large variable may stay on the mesh, and one expanded zero stands in for it. The copy of
    that gets NumPy's zeros, which take no memory until they are written.
    """
    is_stand_in = elements.numel() > 1 and elements.untyped_storage().nbytes() == elements.element_size()
    if not is_stand_in or device.type != "cpu" or any(elements.untyped_storage().tolist()):
        return elements.to(device, dtype, copy=True)
    zeros = np.zeros(elements.numel() * dtype.itemsize, np.uint8)
    return torch.from_numpy(zeros).view(dtype).view(elements.shape).detach()


def _check_form(roots: Mapping[str, Any], checkpoint: Checkpoint) -> None:
    """Refuses objects that are passed in another form than the run's, because none of them would be loaded."""
    if not roots:  # Run(id) asks only for the metrics.
        return
    header = checkpoint.header
    labels = {path[0] for path in (*header.originals.values(), *checkpoint.leaves)}
    if "" in labels and labels.isdisjoint(roots):
        raise InvalidInput(NEEDS_MODEL)
    changed = [header.originals[name] for name in header.changed]
    holders = dict.fromkeys(path[:2] for path in changed if path[0] == "state" and path[-1] != ".grad")
    lacks_state = "state" in labels and "state" not in roots
    if lacks_state or (holders and all(find(roots, path) is None for path in holders)):
        places = f"; its tensors are in {', '.join(map(name_of, list(holders)[:3]))}" if holders else ""
        raise InvalidInput(
            "nothing was loaded: the run was made by idlemesh.loop, so pick it up with Run(id, state=...) "
            f"and a list or dict like the one that it was given{places}"
        )


@dataclass
class _Node:
    """The changes at a path and below it."""

    leaf: Any = _UNCHANGED
    children: dict[str, "_Node"] = field(default_factory=dict)

    def set(self, path: Path, leaf: Leaf) -> None:
        node = self
        for label in path:
            node = node.children.setdefault(label, _Node())
        node.leaf = leaf


class Loader:
    """Sets the members of objects, and creates the tensors that they lack. It writes to no existing tensor."""

    def __init__(
        self,
        roots: Mapping[str, Any],
        checkpoint: Checkpoint,
        elements_of: Callable[[str], torch.Tensor],
        spared: Collection[Path],
    ) -> None:
        """Refuses objects that do not fit. Everything at or below a spared path stays as it is."""
        _check_form(roots, checkpoint)
        self._roots, self._checkpoint = roots, checkpoint
        self._elements_of, self._spared = elements_of, spared
        finder = Finder(roots)
        self._originals = {name: finder.find(path) for name, path in checkpoint.header.originals.items()}
        self._moved = {key: finder.find(path) for key, path in checkpoint.header.moved.items()}
        tensors = (x for x in self._originals.values() if isinstance(x, torch.Tensor))
        self._device = next(tensors, torch.empty(0)).device
        self._lost: list[str] = []
        self.tensors: dict[Source, torch.Tensor] = {}
        """The tensor in the objects for each variable. Before apply, these are the ones that exist already."""
        for name in checkpoint.header.changed:
            self._match(name, checkpoint.header.originals[name])

    def _match(self, name: str, path: Path) -> None:
        """Pairs a checkpoint's variable with the user's tensor at its path, if that exists and has the same shape.

        It raises an error if the provider has not returned the variable, or if the model does not fit it.
        """
        checkpoint, target = self._checkpoint, self._originals[name]
        is_gradient = path[-1] == ".grad"
        if is_below(path, self._spared) or is_gradient and name not in checkpoint.tensors:
            return
        if name not in checkpoint.tensors:
            raise VerificationFailed(f"the provider has not returned {name}; ask for: meshctl job check")
        shape = checkpoint.shape_of(name)
        if path[0] not in self._roots:
            self._lost += [] if path[0] in _OPTIONAL_ROOTS else [name]
        elif isinstance(target, torch.Tensor) and target.shape == shape:
            self.tensors[Source(name)] = target
        elif name not in checkpoint.header.types and not is_gradient:
            raise InvalidInput(f"the run has a tensor {name} of shape {list(shape)}, but the model does not")

    def apply(self, leaves: Mapping[Path, Leaf]) -> None:
        """Sets the values that the objects can take, and notes the others for refuse_lost."""
        changes = _Node()
        for path, leaf in leaves.items():
            if not is_below(path, self._spared):
                changes.set(path, leaf)
        for label, root in self._roots.items():  # An alias refers to an earlier root, which must be complete.
            if label in changes.children:
                self._container((label,), changes.children.pop(label), root)
        for label in changes.children.keys() - _OPTIONAL_ROOTS:
            self._lost += [name_of((label, inner)) for inner in changes.children[label].children]

    def refuse_lost(self) -> None:
        """Raises if there are objects, and they could not take a value."""
        if self._lost and self._roots:
            raise InvalidInput(
                f"the run has changed {listed(self._lost)}, which cannot be loaded here; all else is loaded, so set "
                "that yourself, or load with the Run that has submitted it"
            )

    def leave_evaluation(self) -> None:
        """Ends the validation during which the checkpoint was taken, if there is one."""
        modules = map(Finder(self._roots).find, self._checkpoint.position.evaluating or ())
        leave_evaluation([module for module in modules if isinstance(module, torch.nn.Module)])

    def _build(self, path: Path, node: _Node, old: Any) -> Any:
        """Returns the new value at a path, given the old one. A mutable container is changed in place."""
        leaf = node.leaf
        if leaf is not _UNCHANGED and not isinstance(leaf, tuple):
            return type(old)(leaf) if isinstance(old, np.generic) and leaf is not None else leaf
        kind = None if leaf is _UNCHANGED else leaf[0]
        if kind in (None, "list", "tuple", "dict"):
            return self._container(path, node, old)
        if kind in ("object", "other"):
            return self._object(path, node, old)
        if kind == "same":
            return find(self._roots, leaf[1]) if leaf[1][0] in self._roots else old
        if kind in ("array", "set"):
            return _collection(leaf, old)
        value = self._tensor(leaf, old)
        if isinstance(value, torch.Tensor) and value.is_leaf:
            labels = [".grad", ".requires_grad"] if kind == "original" else [".grad"]
            own = {label: node.children[label] for label in labels if label in node.children}
            self._container(path, _Node(children={k: x for k, x in own.items() if x.leaf != ABSENT}), value)
        return value

    def _object(self, path: Path, node: _Node, old: Any) -> Any:
        """Returns the object that a leaf describes, with its members loaded.

        A journal holds no code, so the object must exist in this process, or be one of PyTorch's own layers or
        functions.
        """
        leaf, key = node.leaf, object_key(path, node.leaf)
        if len(leaf) == 2:  # Format 1 names no kind.
            return self._container(path, node, old)
        for candidate in old, self._moved.get(key):
            if candidate is not None and kind_name(candidate) == leaf[2]:
                return self._container(path, node, candidate) if leaf[0] == "object" else candidate
        found = self._checkpoint.objects[key] if key in self._checkpoint.objects else _new_object(leaf, old)
        if found is None:
            self._lost.append(name_of(path))
            return old
        return self._container(path, node, found) if leaf[0] == "object" else found

    def _tensor(self, leaf: Leaf, old: Any) -> Any:
        """Returns the tensor that a leaf describes, or the Python number if the variable stands for one."""
        kind, *details = leaf
        device = old.device if isinstance(old, torch.Tensor) else None
        if kind == "value":
            return torch.tensor(details[2], dtype=_TYPES[details[0]], device=device).reshape(details[1])
        name, types = details[0], self._checkpoint.header.types
        if kind == "original" and name not in types:
            return self._originals.get(name, old)
        dtype, row = (types[name], None) if kind == "original" else details[1:]
        if name not in self._checkpoint.tensors:  # The run has not kept a gradient that no later step reads.
            return None
        if dtype == NUMBER:
            return self._elements_of(name).item()
        source = Source(name, row)
        if source not in self.tensors:  # Tensors that are one object on the mesh stay so.
            elements = source.select(self._elements_of(name))
            self.tensors[source] = _copy(elements, device or self._device, _TYPES[dtype])
        return self.tensors[source]

    def _container(self, path: Path, node: _Node, old: Any) -> Any:
        """Loads the members of a list, a tuple, a dict or an object, and returns the container."""
        content: Any
        kind, content = ("object", ()) if node.leaf is _UNCHANGED else node.leaf[:2]
        current = members(old)
        present = {label: child for label, child in node.children.items() if child.leaf != ABSENT}
        if kind in ("list", "tuple"):
            labels = [f"[{i}]" for i in range(content)]
        elif kind == "dict":
            labels = content
        elif isinstance(old, (list, tuple)):
            labels = list(current or ())
        else:  # An attribute that the journal does not know, such as a scheduler's function, stays.
            staying = [label for label in current or () if label in present or label not in node.children]
            added = [label for label, child in present.items() if child.leaf is not _UNCHANGED]
            labels = list(dict.fromkeys([*staying, *added]))
        if kind == "object":
            self._lost += [name_of((*path, label)) for label in present if label not in labels]
        if kind in ("list", "tuple", "dict") and (current is None or isinstance(old, dict) != (kind == "dict")):
            old, current = {"list": [], "tuple": (), "dict": {}}[kind], {}
        if current is None or any(label.startswith("[#") and label not in current for label in labels):
            self._lost.append(name_of(path))
            return old
        wanted = {label: current.get(label) for label in labels}
        for label in filter(present.__contains__, labels):
            inner = (*path, label)
            wanted[label] = self._build(inner, present[label], wanted[label])
            # A new member that cannot be loaded stays absent, and does not become None.
            if label not in current and name_of(inner) in self._lost[-1:]:
                del wanted[label]
        if isinstance(old, tuple):
            named: Any = type(old)
            return named(*wanted.values()) if hasattr(old, "_fields") else tuple(wanted.values())
        # A member that has no leaf may have changed meanwhile under another path, as a module's variable can.
        others = {label: x for label, x in (members(old) or {}).items() if label in wanted and label not in present}
        set_members(old, wanted | others)
        return old


def _new_object(leaf: Leaf, old: Any) -> Any:
    """Creates the function or the layer of PyTorch that a leaf names, or returns None.

    The journal has only the settings that differ from those of the old layer, so the others are copied from that.
    """
    new = from_stock(leaf[2])
    if isinstance(new, torch.nn.Module):
        shared = {
            label: x for label, x in (members(old) or {}).items() if label in leaf[1] and label not in HOOK_TABLES
        }
        set_members(new, (members(new) or {}) | shared)
    return new


def _collection(leaf: Leaf, old: Any) -> Any:
    """Returns a set or a small array. It reuses the old one if it can, since the user's code may have its own alias."""
    if leaf[0] == "set":
        items = old if isinstance(old, set) else set()
        items.clear()
        items.update(leaf[1])
        return items
    array = np.array(leaf[3], leaf[1]).reshape(leaf[2])
    if isinstance(old, np.ndarray) and old.flags.writeable and (old.shape, old.dtype) == (array.shape, array.dtype):
        old[...] = array
        return old
    return array
