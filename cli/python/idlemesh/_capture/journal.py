"""Records how each step changes the user's Python objects, so that any process can bring them to any step.

The journal travels with the job as one of its variables. It is gzipped JSON, and nothing in it is ever executed. It
comes back from a provider, who must not set the user's variables, so a label of the job holds its hash.
"""

import hashlib
import json
import zlib
from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import Any

from .objects import HOOK_TABLES, WEAK_REFERENCE, Path, name_of
from .snapshot import Leaf

JOURNAL = "(journal)"  # the variable's name
JOURNAL_LABEL = "idlemesh.journal"
FORMAT = 1
EARLIER_LINES = "earlier lines"
_GZIP = 16 + zlib.MAX_WBITS
_to_json = json.JSONEncoder(separators=(",", ":"), default=repr).encode
_ABSENT = object()
_TRANSIENT = {WEAK_REFERENCE, *HOOK_TABLES}


def hash_of(journal: bytes) -> str:
    return hashlib.sha256(journal).hexdigest()[:32]


def difference(before: Mapping[Path, Leaf], after: Mapping[Path, Leaf]) -> dict[Path, Leaf]:
    """Returns the leaves that are new or have changed."""
    if before is after:
        return {}
    return {path: leaf for path, leaf in after.items() if not _equal(before.get(path, _ABSENT), leaf)}


def changed_names(before: Mapping[Path, Leaf], after: Mapping[Path, Leaf]) -> list[str]:
    """Names the Python values that have changed. Gradients and the tensors that a step creates are not among them."""
    changes = difference(before, after).items()
    own = (path for path, leaf in changes if ".grad" not in path and path[-1] != ".requires_grad" and _is_value(leaf))
    return [name_of(path) for path in own]


def is_plain_value(leaf: Leaf) -> bool:
    """Reports whether a leaf is a number, a string or a small array."""
    return type(leaf) is not tuple or leaf[0] in ("array", "value")


def _is_value(leaf: Leaf) -> bool:
    return is_plain_value(leaf) or leaf[0] == "list"


def _equal(a: Any, b: Any) -> bool:
    return a is b or type(a) is type(b) and a == b


class Journal:
    """The changes of each sample of a job."""

    def __init__(self, initial: Mapping[Path, Leaf]) -> None:
        self._initial = initial
        # An optimizer gives all its parameters the same count, so an entry lists groups of paths with one leaf each.
        self._groups: dict[tuple[Path, ...], int] = {}
        self._entry: list[tuple[int, Leaf]] = []  # of the latest sample, or of the time before the first
        self._latest: dict[int, Leaf] = {}  # of each group, in the order of their last changes
        self._begin()

    def _begin(self) -> None:
        # Earlier entries are compressed at once, so that a long run needs little memory.
        self._compressor = zlib.compressobj(wbits=_GZIP)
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
        for path, leaf in changes.items():
            if self._comes_back(path, leaf):
                grouped[type(leaf), leaf].append(path)
        for (_, leaf), paths in grouped.items():
            group = self._groups.setdefault(tuple(paths), len(self._groups))
            self._entry.append((group, leaf))
            self._latest.pop(group, None)
            self._latest[group] = leaf

    def _comes_back(self, path: Path, leaf: Leaf) -> bool:
        """Leaves out what is behind a weak reference, and the hooks that a step installs, which JSON cannot hold.

        Libraries note such hooks in a new private flag, which must not come back without them.
        """
        is_new_flag = leaf is True and path[-1].startswith("._") and path not in self._initial
        return not is_new_flag and _TRANSIENT.isdisjoint(path)

    def encode(
        self,
        originals: Mapping[str, Path],
        changed: Sequence[str],
        shapes: Mapping[str, Sequence[int]],
        lines: Sequence[str],
    ) -> bytes:
        """Ends and returns the journal, with the path of each original tensor and the names of those that change.

        With the shapes of the floating-point variables, a later run can use their files without reading them. The
        lines are the metrics of the run's earlier jobs.
        """
        paths = dict.fromkeys(path for group in self._groups for path in group)
        content = {
            "format": FORMAT,
            "originals": originals,
            "changed": changed,
            "float shapes": shapes,
            EARLIER_LINES: lines,
            "initial": [(path, self._initial[path]) for path in paths if path in self._initial],
            "groups": list(self._groups),
        }
        self._write(_to_json(self._entry) + "]," + _to_json(content).removeprefix("{"))
        return bytes(self._compressed + self._compressor.flush())

    def _write(self, text: str) -> None:
        self._compressed += self._compressor.compress(text.encode())
