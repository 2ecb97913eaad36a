"""Notices changes to objects that a snapshot can neither describe nor set back, such as iterators and large arrays.

If such an object changes, a recorded step may no longer hold. Recording the step again as a check would find that only
some steps later. A cheap summary of each object is therefore compared before every step.
"""

import array
import collections
import contextvars
import ctypes
import gc
import itertools
import marshal
import operator
import os
import queue
import threading
import zlib
from collections.abc import Hashable, Iterator
from types import GeneratorType
from typing import Any

import numpy as np
from torch.utils.data import DataLoader, Dataset

from .objects import PRIMITIVES, name_of
from .snapshot import Snapshot

_BUFFERS = (bytearray, array.array, ctypes._SimpleCData, ctypes.Array)
_WITH_ATTRIBUTES = (
    Dataset,
    collections.ChainMap,
    collections.UserDict,
    collections.UserList,
    queue.Queue,
    threading.Event,
    threading.local,
)
_PARTS_OF_LOADER = ("dataset", "sampler", "batch_sampler", "collate_fn")
_CONTAINERS = (dict, list, tuple, set, collections.deque)
_WATCHED = (np.ndarray, Iterator, contextvars.ContextVar, *_BUFFERS, *_WITH_ATTRIBUTES, *_CONTAINERS)
# The objects are summarised before every step. Those within a dataset or an iterator are data for the loader, so only
# their start is read. Any other is read in full, unless recording the step would be faster.
_MAX_BYTES = 64 << 20
_MAX_LENGTH = 1 << 20
_MAX_ELEMENTS = 1 << 14
_MAX_ITEMS = 16
_MAX_DEPTH = 3
_ENVIRONMENT = "os.environ"


def summaries_of(snapshot: Snapshot) -> dict[str, Hashable]:
    """Describes the present state of a snapshot's opaque objects and of the environment variables, by their names.

    An object that is too large to describe has None.
    """
    objects = {name_of(path): x for path, x in snapshot.opaque if _is_watched(x)}
    for path, loader in snapshot.instances(DataLoader):
        parts = (name for name in _PARTS_OF_LOADER if hasattr(vars(loader).get(name), "__dict__"))
        objects |= {f"{name_of(path)}.{name}": vars(vars(loader)[name]) for name in parts}
    summaries = {name: _summary(x, _MAX_DEPTH) for name, x in objects.items()}
    summaries |= {name: _whole(x) for name, x in objects.items() if _is_read_in_full(x)}
    encoded = getattr(os.environ, "_data", os.environ)  # Decoding the variables would take longer than a step.
    summaries[_ENVIRONMENT] = tuple(encoded.values())
    return summaries


class Watch:
    """Notices changes to the opaque objects of a snapshot and to the environment variables."""

    def __init__(self, snapshot: Snapshot) -> None:
        self._snapshot = snapshot
        self._summaries = summaries_of(snapshot)

    def changes(self) -> list[str]:
        """Names the objects that have changed since the last call, or since the watch was created."""
        before, self._summaries = self._summaries, summaries_of(self._snapshot)
        return [name for name, summary in self._summaries.items() if summary != before.get(name)]


def _is_watched(x: Any) -> bool:
    # A file is an iterator too, but writing to a log must not count as a change.
    return isinstance(x, _WATCHED) and not hasattr(x, "write")


def _is_read_in_full(x: Any) -> bool:
    return x.flags.writeable if isinstance(x, np.ndarray) else isinstance(x, (*_BUFFERS, *_CONTAINERS))


def _whole(x: Any) -> Hashable | None:
    """Returns a value that differs once any element or item has changed, or None if there are too many."""
    if not isinstance(x, _CONTAINERS):
        elements = x if isinstance(x, np.ndarray) else memoryview(x)
        return None if elements.nbytes > _MAX_BYTES else zlib.crc32(elements.tobytes())
    if len(x) > _MAX_LENGTH:
        return None
    items = list(_parts(x))
    is_plain = set(map(type, items)).issubset(PRIMITIVES)
    version = 2  # Later versions of the format depend on the counts of references.
    return _summary(x, _MAX_DEPTH), zlib.crc32(marshal.dumps(items if is_plain else [*map(id, items)], version))


def _summary(x: Any, depth: int) -> Hashable:
    """Returns a value that differs once an object has changed. It runs none of the user's code."""
    if type(x) in (*PRIMITIVES, itertools.count):
        return repr(x)
    if isinstance(x, np.ndarray):
        return zlib.crc32(x.flat[:_MAX_ELEMENTS].tobytes())
    if isinstance(x, _BUFFERS):
        view = memoryview(x)
        return view.nbytes, zlib.crc32(view[:_MAX_ELEMENTS] if view.ndim else view)
    if not depth or not _is_watched(x):
        return id(x)
    length = operator.length_hint(x) if type(x).__module__ == "builtins" else 0
    return length, *(_summary(part, depth - 1) for part in itertools.islice(_parts(x), _MAX_ITEMS))


def _parts(x: Any) -> Any:
    if isinstance(x, contextvars.ContextVar):
        return [x.get(None)]
    if isinstance(x, _CONTAINERS):
        return x.values() if isinstance(x, dict) else x
    if isinstance(x, GeneratorType):
        return [x.gi_frame and x.gi_frame.f_lasti, *gc.get_referents(x)]
    return vars(x).values() if hasattr(x, "__dict__") else gc.get_referents(x)
