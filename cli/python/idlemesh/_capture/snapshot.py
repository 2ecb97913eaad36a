"""Takes note of everything that some objects lead to, so that changes can be found and undone."""

import copy
import functools
import itertools
import operator
import random
import weakref
from collections import deque
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import contextmanager
from typing import Any, NamedTuple

import numpy as np
import torch

from .objects import PRIMITIVES, Path, is_named_value, is_optimizer, kind_name, members, set_members, tables_of
from .placeholder import Placeholder

GENERATORS = (random.Random, np.random.Generator, np.random.RandomState, torch.Generator)
_MAX_DEPTH = 60
_MAX_ELEMENTS = 1024  # A snapshot copies the elements of an array or a set only up to this size.

Leaf = Any
"""Describes the value at a path, in a form that can be written as JSON.

A number, a string or None stands for itself. Anything else is a tuple that starts with its kind:

- ("list", length), ("tuple", length) and ("dict", labels) are containers, whose items have leaves of their own.
- ("object", labels, kind_name) is any other object with members.
- ("other", type name, detail) is an opaque object.
- ("same", path) is an object that an earlier path already leads to.
- ("array", dtype, shape, elements) and ("set", items) are small NumPy arrays and sets.
- ("value", dtype, shape, elements) is a small tensor that stays on the client.
- ("original", name) is one of the user's tensors, and ("variable", name, dtype, row) is one that a step has created.
"""

Limit = Callable[[Any, dict[str, Any]], dict[str, Any]]
"""Is given an object and its members, and returns the members that a snapshot should follow."""


class Found(NamedTuple):
    """A tensor that a snapshot has found, with its path."""

    path: Path
    tensor: torch.Tensor
    in_optimizer: bool


class _Saved(NamedTuple):
    """An object with the members that it had when the snapshot was taken."""

    target: Any
    members: dict[str, Any]
    items: list[tuple[Any, Any]]
    """A dict's items, whose keys may be objects that no label describes."""


class Snapshot:
    """The objects that some roots lead to, at one moment. It shares their tensors and does not copy them."""

    def __init__(
        self,
        roots: Mapping[Path, Any],
        limit: Limit | None = None,
        *,
        keeps_counters: bool = True,
        in_optimizer: bool = False,
        ignored: Collection[int] = (),
    ) -> None:
        """Walks through everything that the roots lead to.

        limit can keep the walk from following some members. If it returns another dict than it is given, restore leaves
        that object alone. Without keeps_counters, restore also leaves the counter tensors of optimizers alone.
        in_optimizer says that the roots are parts of optimizers or schedulers. ignored has the IDs of objects that the
        snapshot leaves out.
        """
        self.leaves: dict[Path, Leaf] = {}
        """The description of each value that is no tensor."""
        self.tensors: list[Found] = []
        self.objects: dict[int, tuple[Path, Any]] = {}
        """The first path to each mutable object, by its ID."""
        self.opaque: list[tuple[Path, Any]] = []
        """The objects whose content the snapshot does not have."""
        self._ignored = ignored
        self._instances: dict[Any, list[tuple[Path, Any]]] = {}
        self._differing: weakref.WeakKeyDictionary[Snapshot, list[_Saved]] = weakref.WeakKeyDictionary()
        self._limit, self._keeps_counters = limit, keeps_counters
        self._saved: list[_Saved] = []
        # Each small array, set and counter is paired with a copy of its content.
        self._contents: list[tuple[Any, Any]] = []
        # An object is named by the first path that reaches it. The roots, and the modules and optimizers directly in
        # them, are entered first, so that they get their short names even if an earlier root also leads to them.
        for path, root in roots.items():
            self.objects.setdefault(id(root), (path, root))
            for label, item in (members(root) or {}).items() if isinstance(root, (list, tuple, dict)) else ():
                if isinstance(item, (torch.nn.Module, torch.optim.Optimizer)):
                    self.objects.setdefault(id(item), ((*path, label), item))
        for path, root in roots.items():
            self._visit(path, root, in_optimizer)

        # is_current runs before every step, so it reads dicts and tensors without a call of Python code for each.
        targets = [saved.target for saved in self._saved]
        tables = [table for x in targets for table in tables_of(x) or ()]
        self._tables = list(filter(dict.__len__, tables))
        self._empty_tables = list(itertools.filterfalse(dict.__len__, tables))  # Most are a module's tables of hooks.
        self._leaf_tensors = [x for x in targets if isinstance(x, torch.Tensor) and x.is_leaf]
        self._others = [x for x in targets if not isinstance(x, torch.Tensor) and tables_of(x) is None]
        self._referents = self._list_referents()
        self._labels = self._list_labels()

    def instances(self, kind: Any) -> list[tuple[Path, Any]]:
        """Returns the objects of a class or of several. Each step asks again, so the answer is kept."""
        if kind not in self._instances:
            self._instances[kind] = [(path, x) for path, x in self.objects.values() if isinstance(x, kind)]
        return self._instances[kind]

    def is_current(self) -> bool:
        """Reports whether every object still has the same members, and every small array the same elements."""
        if any(self._empty_tables) or not _are_same(self._list_referents(), self._referents):
            return False
        return all(_equal(*pair) for pair in self._contents)

    def updated(self) -> "Snapshot | None":
        """Returns a snapshot of the present objects without a walk, or None unless only primitive values have changed.

        Like is_current, it ignores an object whose members the limit has reduced.
        """
        keys, labels = self._list_labels()
        if any(self._empty_tables) or not _are_same(keys, self._labels[0]) or labels != self._labels[1]:
            return None
        referents = self._list_referents()
        positions = list(itertools.compress(itertools.count(), map(operator.is_not, referents, self._referents)))
        if not all(type(referents[i]) in PRIMITIVES and type(self._referents[i]) in PRIMITIVES for i in positions):
            return None
        if not all(_equal(*pair) for pair in self._contents):
            return None
        if any(_without_members(x) != self.leaves[path] for path, x in self.opaque):
            return None

        changed = {self._owners[position] for position in positions}
        new = copy.copy(self)
        new.leaves = dict(self.leaves)
        new._saved = list(self._saved)
        new._referents = referents
        new._differing = weakref.WeakKeyDictionary()
        for index in changed:
            target = self._saved[index].target
            saved = new._saved[index] = _save(target, members(target) or {})
            path = self.objects[id(target)][0]
            new.leaves.update(((*path, label), x) for label, x in saved.members.items() if type(x) in PRIMITIVES)
        return new

    @functools.cached_property
    def _owners(self) -> list[int]:
        """For each referent, the index in _saved of the object that has it."""
        indices = {id(saved.target): index for index, saved in enumerate(self._saved)}
        by_table = {id(table): index for index, x in enumerate(self._saved) for table in tables_of(x.target) or ()}
        of_tensors = [indices[id(x)] for x in self._leaf_tensors]
        return [
            *(by_table[id(table)] for table in self._tables for _ in table),
            *of_tensors,
            *of_tensors,
            *(indices[id(x)] for x in self._others for _ in members(x) or ()),
        ]

    def _list_labels(self) -> tuple[list[Any], list[str]]:
        """Returns the keys of the tables, and the labels of the other objects' members."""
        keys = itertools.chain.from_iterable(map(dict.keys, self._tables))
        return [*keys], [label for x in self._others for label in members(x) or ()]

    def _list_referents(self) -> list[Any]:
        return [
            *itertools.chain.from_iterable(map(dict.values, self._tables)),
            *map(operator.attrgetter("grad"), self._leaf_tensors),
            *map(operator.attrgetter("requires_grad"), self._leaf_tensors),
            *(member for x in self._others for member in (members(x) or {}).values()),
        ]

    def restore(self, current: "Snapshot | None" = None) -> None:
        """Gives every object the members that it had, and every small array its elements.

        If the caller passes a snapshot of the objects as they are now, only the objects that differ from it are
        visited.
        """
        _restore(self._saved if current is None else self._differing_from(current), self._contents)

    @contextmanager
    def restored(self) -> Iterator[None]:
        """Restores the objects for the duration of the context, and then gives them their present members back."""
        saved = [_save(x.target, _all_members(x.target)) for x in self._saved]
        contents = [(x, x.clone() if isinstance(x, torch.Tensor) else x.copy()) for x, _ in self._contents]
        self.restore()
        try:
            yield
        finally:
            _restore(saved, contents)

    def _differing_from(self, other: "Snapshot") -> list[_Saved]:
        if other not in self._differing:
            known = {id(saved.target): saved.members for saved in other._saved}
            self._differing[other] = [x for x in self._saved if not _have_same(x.members, known.get(id(x.target)))]
        return self._differing[other]

    def _visit(self, path: Path, x: Any, in_optimizer: bool) -> None:
        """Records the object at a path and all that it leads to. A mutable object is entered only at its first path."""
        if type(x) in PRIMITIVES or isinstance(x, np.generic):
            self.leaves[path] = x if type(x) in PRIMITIVES else x.item()
            return
        if id(x) in self._ignored:
            return
        is_tensor = isinstance(x, torch.Tensor)
        if is_tensor:
            self.tensors.append(Found(path, x, in_optimizer))
        # An immutable value is described again at each path, even if it is the same object.
        if not isinstance(x, tuple) and not is_named_value(x):
            first = self.objects.setdefault(id(x), (path, x))[0]
            if first != path:
                if not is_tensor:
                    self.leaves[path] = "same", first
                return
        found = members(x) if len(path) < _MAX_DEPTH else None
        if found is None:
            self._visit_without_members(path, x)
            return
        followed = found if self._limit is None else self._limit(x, found)
        if followed is found and not isinstance(x, tuple):
            self._saved.append(_save(x, found))
        if not is_tensor:
            self.leaves[path] = _container(x, followed)
        elif is_counter(x, in_optimizer) and self._keeps_counters:
            self._contents.append((x.detach(), x.detach().clone()))
        in_optimizer = in_optimizer or is_optimizer(x) or isinstance(x, torch.optim.lr_scheduler.LRScheduler)
        for label, member in followed.items():
            self._visit((*path, label), member, in_optimizer and not label.startswith((".params[", ".grad")))

    def _visit_without_members(self, path: Path, x: Any) -> None:
        leaf = self.leaves[path] = _without_members(x)
        if leaf[0] == "array" or isinstance(x, set) and len(x) <= _MAX_ELEMENTS:
            self._contents.append((x, x.copy()))
        if leaf[0] == "other":
            self.opaque.append((path, x))


def _save(x: Any, found: dict[str, Any]) -> _Saved:
    return _Saved(x, found, list(x.items()) if isinstance(x, dict) else [])


def _all_members(x: Any) -> dict[str, Any]:
    """Returns an object's members by their labels, even for a container that has outgrown the limit of members."""
    found = members(x)
    return {f"[{i}]": item for i, item in enumerate(x)} if found is None else found


def _restore(objects: list[_Saved], contents: list[tuple[Any, Any]]) -> None:
    """Gives the objects that have changed their saved members back, and copies saved contents back in place."""
    for saved in filter(_has_changed, objects):
        if isinstance(saved.target, dict):
            saved.target.clear()
            for key, item in saved.items:  # The method update of a Counter would count the pairs.
                saved.target[key] = item
        else:
            set_members(saved.target, saved.members)
    for target, content in contents:
        if _equal(target, content):
            continue
        if isinstance(target, set):
            target.clear()
            target.update(content)
        else:
            target[...] = content


def leaf_of(x: Any) -> Leaf:
    """Returns the leaf for any value but a tensor."""
    if type(x) in PRIMITIVES or isinstance(x, np.generic):
        return x if type(x) in PRIMITIVES else x.item()
    found = members(x)
    return _without_members(x) if found is None else _container(x, found)


def _without_members(x: Any) -> Leaf:
    if isinstance(x, np.ndarray) and x.size <= _MAX_ELEMENTS and x.dtype.kind in "biuf":
        return "array", str(x.dtype), x.shape, tuple(x.flatten().tolist())
    if isinstance(x, set) and len(x) <= _MAX_ELEMENTS and all(type(item) in PRIMITIVES for item in x):
        return "set", tuple(sorted(x, key=repr))
    if isinstance(x, (dict, list, tuple, deque, set)):
        return "other", type(x).__name__, len(x)
    return "other", type(x).__name__, kind_name(x) if is_named_value(x) else id(x)


def is_counter(tensor: torch.Tensor, in_optimizer: bool) -> bool:
    """Reports whether a tensor is one of the numbers that optimizers keep on the host, such as a count of steps."""
    return in_optimizer and tensor.dim() == 0 and not tensor.requires_grad and not isinstance(tensor, Placeholder)


def value_leaf(tensor: torch.Tensor) -> Leaf:
    """Returns the leaf for a tensor that stays on the client. The leaf has its elements unless it is large."""
    if tensor.numel() > _MAX_ELEMENTS:
        return "other", "Tensor", id(tensor)
    return "value", str(tensor.dtype), tuple(tensor.shape), tuple(tensor.flatten().tolist())


def _container(x: Any, followed: Mapping[str, Any]) -> Leaf:
    if isinstance(x, (list, deque, tuple)):
        return "tuple" if isinstance(x, tuple) else "list", len(x)
    if isinstance(x, dict):
        return "dict", tuple(followed)
    return "object", tuple(followed), kind_name(x)


def _has_changed(saved: _Saved) -> bool:
    return not _have_same(saved.members, members(saved.target) or {})


def _have_same(a: Mapping[str, Any], b: Mapping[str, Any] | None) -> bool:
    return b is not None and list(a) == list(b) and _are_same(a.values(), b.values())


def _are_same(a: Collection[Any], b: Collection[Any]) -> bool:
    return len(a) == len(b) and all(map(operator.is_, a, b))


def _equal(x: Any, other: Any) -> bool:
    if isinstance(x, np.ndarray):
        return x.tobytes() == bytes(other.tobytes())
    return torch.equal(x, other) if isinstance(x, torch.Tensor) else bool(x == other)


class RandomState:
    """The state, at one moment, of the global generators of Python, NumPy and PyTorch, and of the given generators."""

    def __init__(self, generators: list[Any]) -> None:
        self._generators = [random, np.random, *generators]
        self._states = [get_state(generator) for generator in self._generators]
        self._torch = torch.get_rng_state()

    def has_advanced(self) -> bool:
        """Reports whether any generator but PyTorch's global one has been used since this state was taken."""
        return any(not _same(get_state(x), state) for x, state in zip(self._generators, self._states))

    def restore(self) -> None:
        torch.set_rng_state(self._torch)
        for generator, state in zip(self._generators, self._states):
            set_state(generator, state)


def set_state(generator: Any, state: Any) -> None:
    if isinstance(generator, np.random.Generator):
        generator.bit_generator.state = state
    elif hasattr(generator, "setstate"):
        generator.setstate(state)
    else:
        generator.set_state(state)


def get_state(generator: Any) -> Any:
    if isinstance(generator, np.random.Generator):
        return generator.bit_generator.state
    return generator.getstate() if hasattr(generator, "getstate") else generator.get_state()


def _same(a: Any, b: Any) -> bool:
    if isinstance(a, dict):
        return _same(tuple(a.values()), tuple(b.values()))
    if isinstance(a, tuple) and not isinstance(a[0], int):
        return all(map(_same, a, b))
    return _equal(a, b)
