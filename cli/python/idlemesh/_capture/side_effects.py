"""Finds a call's side effects on Python objects, as the difference between the snapshots before and after it."""

import hashlib
import itertools
import operator
from collections.abc import Mapping
from typing import Any

from .objects import Path, name_of
from .snapshot import Leaf

ABSENT = ("absent",)  # This leaf stands for a member that an object does not have.
_BLOCK = 256  # A LeafHasher hashes this many leaves at a time.


class LeafHasher:
    """Hashes the leaves of one snapshot after another. It reads only the blocks of leaves that have changed."""

    def __init__(self) -> None:
        self._blocks: dict[int, tuple[tuple[Any, ...], bytes]] = {}  # Each block has its paths, leaves and hash.

    def digest(self, leaves: Mapping[Path, Leaf]) -> bytes:
        whole = hashlib.sha256()
        blocks = zip(itertools.batched(leaves, _BLOCK), itertools.batched(leaves.values(), _BLOCK))
        for number, (paths, values) in enumerate(blocks):
            items = paths + values
            known, digest = self._blocks.get(number, ((), b""))
            if len(known) != len(items) or not all(map(operator.is_, known, items)):
                digest = hashlib.sha256(repr(items).encode()).digest()
                self._blocks[number] = items, digest
            whole.update(digest)
        return whole.digest()


def difference(before: Mapping[Path, Leaf], after: Mapping[Path, Leaf]) -> dict[Path, Leaf]:
    """Returns the leaves that are new or have changed, and the attributes that are gone."""
    if before is after:
        return {}
    earlier = map(before.get, after, itertools.repeat(ABSENT))
    candidates = itertools.compress(after.items(), map(operator.is_not, earlier, after.values()))
    changes = {path: leaf for path, leaf in candidates if not _equal(before.get(path, ABSENT), leaf)}
    for path, leaf in list(changes.items()):
        old = before.get(path)
        if type(old) is tuple and type(leaf) is tuple and old[0] == leaf[0] == "object":
            changes |= {(*path, label): ABSENT for label in old[1] if label not in leaf[1]}
    return changes


def is_object(leaf: Leaf) -> bool:
    """Reports whether a leaf describes an instance or a function, which cannot be rebuilt from the leaf alone."""
    return type(leaf) is tuple and leaf[0] in ("object", "other")


def changed_names(before: Mapping[Path, Leaf], after: Mapping[Path, Leaf]) -> list[str]:
    """Names the Python values that have changed. Gradients and the tensors that a step creates are not among them."""
    changes = difference(before, after).items()
    own = (path for path, leaf in changes if ".grad" not in path and path[-1] != ".requires_grad" and _is_value(leaf))
    return [name_of(path) for path in own]


def is_plain_value(leaf: Leaf) -> bool:
    """Reports whether a leaf is a number, a string, or a small array or set."""
    return type(leaf) is not tuple or leaf[0] in ("array", "set", "value")


def _is_value(leaf: Leaf) -> bool:
    return is_plain_value(leaf) or leaf[0] == "list"


def _equal(a: Any, b: Any) -> bool:
    return a is b or type(a) is type(b) and a == b
