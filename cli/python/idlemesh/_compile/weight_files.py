"""Lets a model refer to the weights in the user's own files, so that they are neither copied nor, if public, uploaded.

A tensor is matched by its content and never by its name, and all of its bits are compared each time. meshctl turns a
reference into the bytes that would otherwise have been written, and reads nothing else of the file.
"""

import itertools
import json
import math
import os
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import numpy as np
import torch

from .._base.tree import Array
from .._capture.state import State
from .._format.contract import SOURCES_FILE, Excerpt, SourceFile
from .._format.onnx import ALIGNMENT, OWN_FILE_BYTES, Reference
from .._format.precision import Q8_0, q8_bytes
from .._format.safetensors import ELEMENT_BYTES, Entry, candidates, hub_file_of, read_entries

_DTYPES = {"F32": torch.float32, "F16": torch.float16, "BF16": torch.bfloat16}
TYPE_NAMES = {dtype: name for name, dtype in _DTYPES.items()}
_MIN_BYTES = 1 << 16  # A gateway fetches nothing smaller.
_MAX_JOINED_BYTES = 16 << 20
_SAMPLE_ELEMENTS = 32
_MAX_COMPARISONS = 8  # A tensor is compared in full with at most this many entries that have its sampled elements.
_CHUNK_ELEMENTS = 1 << 17  # This many elements are compared at a time, so that they stay in the CPU's cache.


class _Place(NamedTuple):
    file: SourceFile
    entry: Entry


class WeightFiles:
    """The files that a model's weights may come from, and the excerpts of them that it uses."""

    def __init__(self, modules: Callable[[], Iterable[torch.nn.Module]]) -> None:
        """The function modules returns the model's modules. It is first called when a large weight is looked for."""
        self._modules = modules
        self._is_listed = False
        self._files: dict[str, SourceFile] = {}  # The keys are real paths.
        self._by_count: dict[int, list[_Place]] = defaultdict(list)  # The keys are numbers of elements.
        self._by_samples: dict[tuple[int, torch.dtype], dict[bytes, list[_Place]]] = {}
        self._locations = 0
        # This is the last reference if it is small, so that the next may join it.
        self._joinable: Reference | None = None

    @staticmethod
    def of(state: State) -> "WeightFiles":
        return WeightFiles(lambda: (module for _, module in state.view.snapshot.instances(torch.nn.Module)))

    def refer(self, tensor: torch.Tensor, stored_type: str) -> Reference | None:
        """Returns external data with a tensor's elements in a type, or None unless a file has those elements."""
        length = q8_bytes(tensor.numel()) if stored_type == Q8_0 else tensor.numel() * ELEMENT_BYTES[stored_type]
        is_plain = type(tensor) is torch.Tensor and tensor.layout is torch.strided and not tensor.is_meta
        if length < _MIN_BYTES or tensor.dtype not in TYPE_NAMES or not is_plain:
            return None
        place = self._find(tensor.reshape(-1))
        if place is None:
            return None
        steps = (place.entry.type, TYPE_NAMES[tensor.dtype], stored_type)
        types = [name for name, _ in itertools.groupby(steps)]
        if len(types) == 1:
            types = []
        elif types != ["BF16", "F32"] and stored_type != Q8_0 and tensor.max().isnan():
            return None  # The bits of a converted NaN depend on the machine.
        return self._add(place.file, Excerpt(offset=place.entry.offset, length=place.entry.length, types=types), length)

    def save(self, directory: Path) -> None:
        """Writes the list of the excerpts, if there are any. The next search also sees newly loaded files."""
        self._joinable, self._is_listed = None, False
        if used := [file for file in self._files.values() if file["excerpts"]]:
            (directory / SOURCES_FILE).write_text(json.dumps(used))

    def _add(self, file: SourceFile, excerpt: Excerpt, length: int) -> Reference:
        """Returns a reference to an excerpt of a file.

        Small excerpts that follow each other share a location, because each location is transferred on its own.
        """
        is_small = length < OWN_FILE_BYTES
        reference = self._join(file, excerpt, length) if is_small else None
        if reference is None:
            self._locations += 1
            reference = Reference(f"excerpt-{self._locations}.bin", 0, length)
            file["excerpts"][reference.location] = excerpt
        self._joinable = reference if is_small else None
        return reference

    def _join(self, file: SourceFile, excerpt: Excerpt, length: int) -> Reference | None:
        if self._joinable is None or self._joinable.location not in file["excerpts"]:
            return None
        last, end = file["excerpts"][self._joinable.location], self._joinable.offset + self._joinable.length
        follows = last["offset"] + last["length"] == excerpt["offset"] and last["types"] == excerpt["types"]
        if not follows or end % ALIGNMENT or end >= _MAX_JOINED_BYTES:
            return None
        last["length"] += excerpt["length"]
        return Reference(self._joinable.location, end, length)

    def _find(self, flat: torch.Tensor) -> _Place | None:
        """Returns a place in the user's files that holds exactly these elements, or None.

        Samples of the elements select the candidates, so that few tensors are compared in full.
        """
        if not self._is_listed:
            self._is_listed = True
            for path in candidates(self._modules()):
                with suppress(OSError):  # The weights of an unreadable file are written from memory.
                    self._list(path)
        samples = torch.cat([flat[start : start + _SAMPLE_ELEMENTS] for start in _sample_starts(len(flat))])
        for place in self._index(len(flat), flat.dtype).get(_bits(samples).tobytes(), [])[:_MAX_COMPARISONS]:
            with suppress(OSError):
                if _is_equal(flat, place):
                    return place
        return None

    def _list(self, path: Path) -> None:
        """Indexes the tensors in a file by their numbers of elements, unless the file is known already."""
        real, hub = os.path.realpath(path), hub_file_of(path)
        if real in self._files or not real.isprintable():  # JSON cannot hold a name that is not Unicode.
            return
        with open(real, "rb") as opened:
            status = os.fstat(opened.fileno())
            entries = read_entries(opened, status.st_size)
        file = self._files[real] = SourceFile(
            path=real,
            size=status.st_size,
            modified_unix_ns=status.st_mtime_ns,
            repository=hub.repository,
            commit=hub.commit,
            name=hub.name,
            sha256=hub.sha256,
            excerpts={},
        )
        for entry in entries:
            self._by_count[entry.length // ELEMENT_BYTES[entry.type]].append(_Place(file, entry))
        self._by_samples.clear()

    def _index(self, count: int, dtype: torch.dtype) -> dict[bytes, list[_Place]]:
        """Returns the files' tensors that have count elements, indexed by the bytes of a few of those in a type."""
        if (count, dtype) not in self._by_samples:
            index = self._by_samples[count, dtype] = {}
            for place in self._by_count[count]:
                with suppress(OSError):
                    samples = _read(place, _sample_starts(count), _SAMPLE_ELEMENTS, dtype)
                    index.setdefault(b"".join(bits.tobytes() for bits in samples), []).append(place)
        return self._by_samples[count, dtype]


def _sample_starts(count: int) -> tuple[int, int]:
    return 0, count // 2


def _bits(flat: torch.Tensor) -> Array:
    return flat.cpu().contiguous().view(torch.uint8).numpy()


def _read(place: _Place, starts: Iterable[int], count: int, dtype: torch.dtype) -> Iterator[Array]:
    """Reads up to count elements from each start, and yields their bytes after conversion to a type.

    Each array overwrites the one before it.
    """
    entry, size = place.entry, ELEMENT_BYTES[place.entry.type]
    stored = torch.empty(count, dtype=_DTYPES[entry.type], device="cpu")
    converted = stored if dtype is stored.dtype else torch.empty_like(stored, dtype=dtype)
    buffer, result = _bits(stored).data, _bits(converted)
    with open(place.file["path"], "rb") as file:
        status = os.fstat(file.fileno())
        if (status.st_size, status.st_mtime_ns) != (place.file["size"], place.file["modified_unix_ns"]):
            raise OSError("the file has changed since its header was read")
        for start in starts:
            file.seek(entry.offset + start * size)
            length = file.readinto(buffer[: entry.length - start * size])
            if converted is not stored:
                converted.copy_(stored)
            yield result[: length // size * converted.element_size()]


def _is_equal(flat: torch.Tensor, place: _Place) -> bool:
    starts = range(0, len(flat), _CHUNK_ELEMENTS)
    own, size = _bits(flat), flat.element_size()
    word = f"u{math.gcd(len(own), 8)}"  # NumPy writes a result for each item, so wide ones are faster.
    for start, bits in zip(starts, _read(place, starts, _CHUNK_ELEMENTS, flat.dtype)):
        chunk = own[start * size : (start + _CHUNK_ELEMENTS) * size]
        if len(chunk) != len(bits) or not np.array_equal(chunk.view(word), bits.view(word)):
            return False
    return True
