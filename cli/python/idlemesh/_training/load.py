"""Brings the user's objects to the state that a run had after some sample."""

import gzip
import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path as FilePath
from typing import Any
from urllib.parse import unquote

import numpy as np
import torch

from .._base.errors import InvalidInput, NotFinite, VerificationFailed, warn
from .._capture.journal import FORMAT, JOURNAL, hash_of
from .._capture.objects import Path, find, members, name_of, set_members

NEEDS_MODEL = (
    "nothing was loaded: the run was made by idlemesh.train, so pick it up with Run(id, model, optimizer, scheduler)"
)
_OPTIONAL_ROOTS = ("(optimizer)", "(scheduler)")  # A run of train can be picked up without these.
_UNCHANGED: Any = object()
_TYPES = {str(x): x for x in vars(torch).values() if isinstance(x, torch.dtype)}


class Variables(Mapping[str, torch.Tensor]):
    """The variables in a directory of .npy files.

    Each access maps a file into memory until its tensor is dropped, so loading never holds a second copy of the state.
    """

    def __init__(self, directory: FilePath) -> None:
        self._files = {unquote(path.stem): path for path in directory.glob("*.npy")}

    def __getitem__(self, name: str) -> torch.Tensor:
        return torch.from_numpy(np.load(self._files[name], mmap_mode="c", allow_pickle=False))

    def __iter__(self) -> Iterator[str]:
        return iter(self._files)

    def __len__(self) -> int:
        return len(self._files)


@dataclass
class _Node:
    """The changes at a path and below it."""

    leaf: Any = _UNCHANGED
    children: dict[str, "_Node"] = field(default_factory=dict)

    def set(self, path: list[str], leaf: Any) -> None:
        node = self
        for label in path:
            node = node.children.setdefault(label, _Node())
        node.leaf = leaf


def load_state(
    roots: Mapping[str, Any],
    journal: Any,
    variables: Mapping[str, torch.Tensor],
    samples: int,
    made: dict[tuple[str, Any], torch.Tensor] | None = None,
) -> bool:
    """Changes the objects, unless one of the run's tensors does not fit them or is no longer finite.

    It reports whether the run has no further samples. The tensors that it creates are added to made, by their
    variable and their row in it.
    """
    _check_form(roots, journal)
    changes = _Node()
    latest: dict[int, Any] = {}
    for entry in journal["samples"][: samples + 1]:
        for group, leaf in entry:
            latest.pop(group, None)  # Groups can overlap, so their order must be that of their last changes.
            latest[group] = leaf
    for path, leaf in journal["initial"]:
        changes.set(path, leaf)
    for group, leaf in latest.items():
        for path in journal["groups"][group]:
            changes.set(path, leaf)

    paths = {name: tuple(path) for name, path in journal["originals"].items()}
    loader = _Loader(roots, variables, {name: find(roots, path) for name, path in paths.items()})
    loader.copy_originals({name: paths[name] for name in journal["changed"]})
    for label, node in changes.children.items():
        if label in roots:
            loader.build((label,), node, roots[label])
        elif label not in _OPTIONAL_ROOTS:
            loader.lost += [name_of((label, inner)) for inner in node.children]
    if made is not None:
        made.update(loader.made)
    if loader.lost:
        warn(f"the run has changed {', '.join(loader.lost[:3])}, which cannot be loaded here")
    return samples + 1 == len(journal["samples"])


def _check_form(roots: Mapping[str, Any], journal: Any) -> None:
    """Refuses objects that are passed in another form than the run's, because none of them would be loaded."""
    if not roots:  # Run(id) asks only for the metrics.
        return
    paths = [*journal["originals"].values(), *(path for group in journal["groups"] for path in group)]
    labels = {path[0] for path in paths}
    if "" in labels and labels.isdisjoint(roots):
        raise InvalidInput(NEEDS_MODEL)
    changed = [journal["originals"][name] for name in journal["changed"]]
    holders = dict.fromkeys(tuple(path[:2]) for path in changed if path[0] == "state" and path[-1] != ".grad")
    lacks_state = "state" in labels and "state" not in roots
    if lacks_state or (holders and all(find(roots, path) is None for path in holders)):
        places = f"; its tensors are in {', '.join(map(name_of, list(holders)[:3]))}" if holders else ""
        raise InvalidInput(
            "nothing was loaded: the run was made by idlemesh.loop, so pick it up with Run(id, state=...) "
            f"and a list or dict like the one that it was given{places}"
        )


def read_journal(variables: Mapping[str, torch.Tensor], expected_hash: str) -> Any:
    """Returns the journal among a run's variables, if it is the one that was submitted."""
    encoded = variables.get(JOURNAL, torch.empty(0)).to(torch.uint8).numpy().tobytes()
    if hash_of(encoded) != expected_hash:
        raise VerificationFailed("the provider has returned another journal than the run's; ask for: meshctl job check")
    journal = json.loads(gzip.decompress(encoded))
    if journal["format"] > FORMAT:
        raise InvalidInput("a newer version of idlemesh has submitted the run; upgrade the package to load it")
    return journal


class _Loader:
    def __init__(
        self, roots: Mapping[str, Any], variables: Mapping[str, torch.Tensor], originals: Mapping[str, Any]
    ) -> None:
        self._roots, self._variables, self._originals = roots, variables, originals
        self.made: dict[tuple[str, Any], torch.Tensor] = {}  # keeps tensors that are one object on the mesh so
        tensors = (x for x in originals.values() if isinstance(x, torch.Tensor))
        self._device = next(tensors, torch.empty(0)).device
        self.lost: list[str] = []

    def copy_originals(self, paths: Mapping[str, Path]) -> None:
        checked = []
        for name, path in paths.items():
            target, value = self._originals[name], self._variables.get(name)
            if path[-1] == ".grad" and (value is None or target is None):
                continue
            if value is None:
                raise VerificationFailed(f"the provider has not returned {name}; ask for: meshctl job check")
            if path[0] not in self._roots:
                self.lost += [] if path[0] in _OPTIONAL_ROOTS else [name]
                continue
            if not isinstance(target, torch.Tensor) or target.shape != value.shape:
                raise InvalidInput(f"the run has a tensor {name} of shape {list(value.shape)}, but the model does not")
            if not value.isfinite().all() and target.isfinite().all() and isinstance(target, torch.nn.Parameter):
                raise NotFinite(f"the run has made {name} NaN or infinite, so nothing was loaded")
            checked.append(name)
        with torch.no_grad():
            for name in checked:
                self._originals[name].copy_(self._variables[name])

    def build(self, path: Path, node: _Node, old: Any) -> Any:
        """Returns the new value at a path. It changes a mutable container in place."""
        leaf = node.leaf
        if leaf is not _UNCHANGED and not isinstance(leaf, list):
            return type(old)(leaf) if isinstance(old, np.generic) and leaf is not None else leaf
        kind = None if leaf is _UNCHANGED else leaf[0]
        if kind in (None, "list", "tuple", "dict", "object"):
            return self._container(path, node, old)
        if kind == "same":
            return find(self._roots, tuple(leaf[1])) if leaf[1][0] in self._roots else old
        if kind == "other":
            self.lost.append(name_of(path))
            return old
        value = self._tensor(leaf, old)
        if isinstance(value, torch.Tensor) and ".grad" in node.children:
            self._container(path, _Node(children={".grad": node.children[".grad"]}), value)
        return value

    def _tensor(self, leaf: list[Any], old: Any) -> Any:
        kind, *details = leaf
        if kind == "original":
            return self._originals.get(details[0], old)
        if kind == "array":
            return np.array(details[2], details[0]).reshape(details[1])
        device = old.device if isinstance(old, torch.Tensor) else None
        if kind == "value":
            return torch.tensor(details[2], dtype=_TYPES[details[0]], device=device).reshape(details[1])
        name, dtype, row = details
        if name not in self._variables:  # The run has not kept a gradient that no later step reads.
            return None
        if (name, row) not in self.made:
            value = self._variables[name] if row is None else self._variables[name][row]
            self.made[name, row] = value.to(device or self._device, _TYPES[dtype], copy=True)
        return self.made[name, row]

    def _container(self, path: Path, node: _Node, old: Any) -> Any:
        content: Any
        kind, content = ("object", []) if node.leaf is _UNCHANGED else node.leaf
        current = members(old)
        if kind in ("list", "tuple"):
            labels = [f"[{i}]" for i in range(content)]
        elif kind == "dict":
            labels = content
        else:  # An attribute that the journal does not know, such as a scheduler's function, stays.
            is_sequence = isinstance(old, (list, tuple))
            added = [label for label, child in node.children.items() if child.leaf is not _UNCHANGED]
            labels = list(dict.fromkeys([*(current or ()), *(() if is_sequence else added)]))
            self.lost += [name_of((*path, label)) for label in node.children if label not in labels]
        if kind in ("list", "tuple", "dict") and (current is None or isinstance(old, dict) != (kind == "dict")):
            old, current = {"list": [], "tuple": (), "dict": {}}[kind], {}
        if current is None or any(label.startswith("[#") and label not in current for label in labels):
            self.lost.append(name_of(path))
            return old
        wanted = {label: current.get(label) for label in labels}
        for label in wanted.keys() & node.children.keys():
            inner = (*path, label)
            wanted[label] = self.build(inner, node.children[label], wanted[label])
            if label not in current and name_of(inner) in self.lost[-1:]:  # None must not stand in for it.
                del wanted[label]
        if isinstance(old, tuple):
            named: Any = type(old)
            return named(*wanted.values()) if hasattr(old, "_fields") else tuple(wanted.values())
        set_members(old, wanted)
        return old
