"""Records how each step changes the user's Python objects, so that any process can bring them to any step.

The journal travels with the job as one of its variables. It is gzipped JSON, and nothing in it is ever executed. It
comes back from a provider, who must not set the user's variables, so a label of the job holds its hash.
"""

import hashlib
import json
import zlib
from collections import defaultdict
from collections.abc import Iterable, Mapping
from typing import Any

from .._capture.objects import HOOK_TABLES, WEAK_REFERENCE, Path, name_of
from .._capture.side_effects import is_object
from .._capture.snapshot import Leaf, Snapshot

JOURNAL = "(journal)"  # The journal is a variable with this name.
JOURNAL_LABEL = "idlemesh.journal"
FORMAT = 2
GZIP = 16 + zlib.MAX_WBITS
_to_json = json.JSONEncoder(separators=(",", ":"), default=repr).encode
_TRANSIENT = {WEAK_REFERENCE, *HOOK_TABLES}


def hash_of(journal: bytes) -> str:
    return hashlib.sha256(journal).hexdigest()[:32]


def object_key(path: Path, leaf: Leaf) -> str:
    return f"{name_of(path)} {leaf[-1]}"


def _objects_of(snapshot: Snapshot) -> dict[Path, Any]:
    return dict(snapshot.objects.values()) | dict(snapshot.opaque)


class Journal:
    """The changes of each sample of a job."""

    def __init__(self, initial: Mapping[Path, Leaf], objects: Snapshot) -> None:
        self._initial = initial
        self._first_objects = _objects_of(objects)
        self._first_paths = {id(x): path for path, x in self._first_objects.items()}
        self._moved: dict[str, Path] = {}
        self.objects: dict[str, Any] = {}
        """The objects that the run has swapped in or out, by their object_key. JSON cannot hold them."""
        # An optimizer gives all its parameters the same count, so an entry lists groups of paths with one leaf each.
        self._groups: dict[tuple[Path, ...], int] = {}
        # These are the changes of the latest sample, or of the time before the first.
        self._entry: list[tuple[int, Leaf]] = []
        # This has the latest leaf of each group, in the order of their last changes.
        self._latest: dict[int, Leaf] = {}
        self._begin()

    def _begin(self) -> None:
        # Earlier entries are compressed at once, so that a long run needs little memory.
        self._compressor = zlib.compressobj(wbits=GZIP)
        self._compressed = bytearray()
        self._write('{"samples":[')

    def restart(self) -> None:
        """Begins the journal of a further job, which has all changes so far before its first sample."""
        self._entry = list(self._latest.items())
        self._begin()

    def start_sample(self) -> None:
        self._write(_to_json(self._entry) + ",")
        self._entry = []

    def add(self, changes: Mapping[Path, Leaf]) -> None:
        """Adds changes to the latest sample."""
        grouped: dict[tuple[type, Leaf], list[Path]] = defaultdict(list)
        own: list[Path] = []
        previous: Leaf = object()
        for path, leaf in changes.items():
            if leaf is not previous:  # An optimizer's counts share one leaf, which is then hashed once.
                own, previous = grouped[type(leaf), leaf], leaf
            own.append(path)
        for (_, leaf), paths in grouped.items():
            group = self._group_of(tuple(paths), leaf)
            if group is None:
                continue
            self._entry.append((group, leaf))
            self._latest.pop(group, None)
            self._latest[group] = leaf

    def _group_of(self, paths: tuple[Path, ...], leaf: Leaf) -> int | None:
        """Returns the number of the group that has the journaled ones among some paths, or None if it is empty."""
        group = None if leaf is True else self._groups.get(paths)
        if group is not None:
            return group
        paths = tuple(path for path in paths if self._comes_back(path, leaf))
        return self._groups.setdefault(paths, len(self._groups)) if paths else None

    def note_objects(self, changes: Mapping[Path, Leaf], after: Snapshot) -> None:
        """Remembers the objects that some changes swap in or out, and where they were before the run."""
        paths = [path for path, leaf in changes.items() if is_object(leaf) or is_object(self._initial.get(path))]
        objects = _objects_of(after) if paths else {}
        for path in paths:
            for leaf, x in (self._initial.get(path), self._first_objects.get(path)), (changes[path], objects.get(path)):
                if not is_object(leaf) or x is None:
                    continue
                self.objects[object_key(path, leaf)] = x
                if id(x) in self._first_paths:
                    self._moved[object_key(path, leaf)] = self._first_paths[id(x)]

    def paths(self) -> dict[Path, None]:
        """Returns everything that has changed so far."""
        return dict.fromkeys(path for group in self._groups for path in group)

    def initial_leaves(self, paths: Iterable[Path]) -> list[tuple[Path, Leaf]]:
        return [(path, self._initial[path]) for path in paths if path in self._initial]

    def latest_leaves(self) -> dict[Path, Leaf]:
        groups = list(self._groups)
        return {**self._initial, **{path: leaf for group, leaf in self._latest.items() for path in groups[group]}}

    def _comes_back(self, path: Path, leaf: Leaf) -> bool:
        """Reports whether a change is journaled, so that loading a checkpoint repeats it.

        What is behind a weak reference is left out, and so are the hooks that a step installs, which JSON cannot hold.
        Libraries note such hooks in a new private flag, which must not be loaded without them.
        """
        is_new_flag = leaf is True and path[-1].startswith("._") and path not in self._initial
        return not is_new_flag and _TRANSIENT.isdisjoint(path)

    def encode(self, header: Mapping[str, Any]) -> bytes:
        """Ends the journal, and returns it with further fields."""
        content = {
            **header,
            "format": FORMAT,
            "initial": self.initial_leaves(self.paths()),
            "moved": self._moved | header["moved"],
            "groups": list(self._groups),
        }
        self._write(_to_json(self._entry) + "]," + _to_json(content).removeprefix("{"))
        return bytes(self._compressed + self._compressor.flush())

    def _write(self, text: str) -> None:
        self._compressed += self._compressor.compress(text.encode())
