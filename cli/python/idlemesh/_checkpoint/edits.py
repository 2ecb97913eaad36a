"""Finds what the user has changed since a run, so that resuming keeps those changes.

An object may differ from the checkpoint because the user has edited it, or merely because the checkpoint was never
loaded into it. This is a three-way merge: a value that is as it was before the run, or as a load has left it, gets the
checkpoint's. Any other value is the user's own, and stays.
"""

import zlib
from collections.abc import Mapping, Sequence
from typing import Any

import torch

from .._base.errors import InvalidInput, listed, warn
from .._base.tree import checksum
from .._capture.objects import Finder, Path, is_below, is_optimizer, name_of
from .._capture.side_effects import ABSENT, is_plain_value
from .._capture.snapshot import Leaf, leaf_of, value_leaf
from .._capture.state import NUMBER
from . import origins
from .checkpoint import Header
from .origins import Origin

_TENSOR = ("tensor",)
_MISSING = object()


def kind_of(leaf: Leaf) -> str | None:
    return leaf[0] if isinstance(leaf, tuple) else None


def is_number(leaf: Leaf) -> bool:
    """Reports whether a leaf is a Python number that the mesh has computed."""
    return kind_of(leaf) == "variable" and leaf[2] == NUMBER


def are_equal(a: Leaf, b: Leaf) -> bool:
    return bool(a == b) or repr(a) == repr(b)  # NaN differs from itself.


def current_leaves(like: Mapping[Path, Leaf], finder: Finder) -> dict[Path, Leaf]:
    """Describes what the objects have now at the paths of some leaves."""
    found = {path: finder.find(path, _MISSING) for path in like if path[0] in finder.roots}
    return {path: _describe(x, like[path]) for path, x in found.items()}


def _describe(x: Any, like: Leaf) -> Leaf:
    if x is _MISSING:
        return ABSENT
    if isinstance(x, torch.Tensor):
        return value_leaf(x) if kind_of(like) == "value" else _TENSOR
    leaf = leaf_of(x)
    return ("object", (), leaf[2]) if kind_of(leaf) == "object" else leaf


def edited_values(run: Origin, loaded: Origin | None, current: Mapping[Path, Leaf]) -> list[Path]:
    """Returns the paths at which the user has edited a Python value.

    run is the checkpoint to resume, and loaded is the one that was last loaded into the objects, if any.
    """
    is_same_run = loaded is not None and loaded.header.key == run.header.key
    as_loaded = loaded.loaded if loaded else {}
    edited = []
    for path, leaf in current.items():
        if path in as_loaded and are_equal(leaf, as_loaded[path]):
            continue
        if path in as_loaded and is_same_run or _is_new_value(path, leaf, run.outdated.get(path, ())):
            edited.append(path)
    return edited


def _is_new_value(path: Path, leaf: Leaf, outdated: Sequence[Leaf]) -> bool:
    """Reports whether a plain value differs from all of the outdated ones, and so must be an edit.

    An optimizer's counts never count as edited, because they must match the checkpoint's tensors.
    """
    if not is_plain_value(leaf) and kind_of(leaf) not in ("list", "dict"):
        return False
    if ".grad" in path or any(label.startswith(".state[") for label in path):
        return False
    known = [x for x in outdated if kind_of(x) not in ("absent", "same")]
    return bool(known) and not any(are_equal(leaf, x) for x in known)


def edited_tensors(run: Origin, loaded: Origin | None, finder: Finder) -> list[Path]:
    """Returns the paths of the run's tensors that the user has overwritten or replaced in this process."""
    key, header = run.header.key, run.header
    paths = [header.originals[name] for name in header.changed]
    if loaded is not None and loaded.header.key == key:
        paths += [path for path, leaf in run.leaves.items() if kind_of(leaf) == "variable" and path in loaded.loaded]
    found = ((path, finder.find(path)) for path in paths)
    tensors = {path: x for path, x in found if isinstance(x, torch.Tensor)}
    if not any(origins.belongs_to(x, key) for x in tensors.values()):  # New objects may start from any weights.
        return []
    return [
        path
        for path, x in tensors.items()
        if (origins.is_edited(x, key) if origins.belongs_to(x, key) else not origins.was_loaded(x))
    ]


def describe_optimizer(optimizer: Any) -> str:
    """Returns a text that is equal for optimizers or schedulers that can take each other's state."""
    if not is_optimizer(optimizer):
        return type(optimizer).__name__
    shapes = [[tuple(p.shape) for p in group["params"]] for group in optimizer.param_groups]
    shapes_hash = zlib.crc32(repr(shapes).encode())
    return f"{type(optimizer).__name__} of {sum(map(len, shapes))} tensors (shapes {shapes_hash:08x})"


def foreign_optimizers(header: Header, finder: Finder) -> set[Path]:
    """Returns the optimizers and the schedulers that the run's state would not fit, and warns of each."""
    foreign = set()
    for path, description in header.hosts:
        optimizer = finder.find(path)
        if optimizer is not None and describe_optimizer(optimizer) != description:
            warn(f"{name_of(path)} is not like the run's {description}, so it keeps its own state")
            foreign.add(path)
    return foreign


def other_settings(header: Header, finder: Finder) -> list[Path]:
    """Returns the paths of the optimizers' and schedulers' numbers that were constant in the run, and differ now."""
    settings = dict(header.settings)
    current = current_leaves(settings, finder)
    return [path for path, leaf in settings.items() if not are_equal(leaf, current.get(path))]


def own_schedules(header: Header, finder: Finder) -> set[Path]:
    """Returns the schedulers and the parameter groups, if the user has set up another schedule than the run's.

    Merging two schedules value by value would start the new one at its end.
    """
    groups = {path[:-1] for path, _ in header.settings if path[-1] == "['initial_lr']"}
    optimizers = {path[:-1] for path in groups}
    schedulers = {path for path, _ in header.hosts if path not in optimizers and not is_optimizer(finder.find(path))}
    others = [path for path in other_settings(header, finder) if is_below(path, schedulers)]
    if not others:
        return set()
    warn(f"{name_of(others[0])} differs from the run's, so your own learning rate and schedule apply as they stand")
    return groups | schedulers


def check_frozen(header: Header, finder: Finder, is_strict: bool) -> None:
    """Warns of the tensors that the run has only read, and that have other elements now.

    With is_strict, it refuses if such a tensor belongs to a module, because the trained weights would not fit it.
    """
    tensors = {name: finder.find(header.originals[name]) for name in header.frozen}
    present = {name: x for name, x in tensors.items() if isinstance(x, torch.Tensor)}
    others = [name for name, x in present.items() if checksum(x) != header.frozen[name]]
    weights = [name for name in others if _is_weight(header.originals[name], finder)]
    if weights and is_strict:
        raise InvalidInput(
            f"the run was trained against other frozen weights than {listed(weights)}; create them as for the run, "
            "such as with its seed, or call the run's load(strict=False) to combine the two"
        )
    if others:
        warn(f"the run was trained against other values of {listed(others)} than these objects have")


def _is_weight(path: Path, finder: Finder) -> bool:
    is_in_module = len(path) > 1 and isinstance(finder.find(path[:-1]), torch.nn.Module)
    return is_in_module or isinstance(finder.find(path), torch.nn.Parameter)
