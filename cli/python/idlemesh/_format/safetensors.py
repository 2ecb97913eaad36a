"""Finds the safetensors files from which a model may have been loaded, and reads their headers."""

import itertools
import json
import os
import re
import sys
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any, BinaryIO, NamedTuple

ELEMENT_BYTES = {"F32": 4, "F16": 2, "BF16": 2}
_LENGTH_BYTES = 8
_MAX_HEADER_BYTES = 16 << 20
_MAX_FILES = 1024  # At most this many files are considered for one model.
_REPOSITORY = re.compile(r"(\w[\w.-]*/)?\w[\w.-]*")
# huggingface_hub keeps a file as blobs/HASH, with a link to it in the snapshot of each commit.
_IN_SNAPSHOT = re.compile(r".*/models--([^/]+)/snapshots/([0-9a-f]{40})/(.+)")
_BLOB = re.compile(r"(.*/models--[^/]+)/blobs/([0-9a-f]{64})")
# Such a blob may itself link to a store that all repositories share. There, NAME.refs lists the links to NAME.
_SHARED_BLOB = re.compile(r"(.*)/blobs/[0-9a-f]{2}/[0-9a-f]{64}")
_MAX_REFS_BYTES = 1 << 16


class Entry(NamedTuple):
    """A floating-point tensor in a file. Its offset and its length are in bytes."""

    type: str
    offset: int
    length: int


class HubFile(NamedTuple):
    repository: str = ""
    commit: str = ""
    name: str = ""
    sha256: str = ""


def read_entries(file: BinaryIO, size: int) -> list[Entry]:
    """Returns the floating-point tensors that lie within a file of a size. A damaged file has none."""
    length = int.from_bytes(file.read(_LENGTH_BYTES), "little")
    if length > min(size, _MAX_HEADER_BYTES):
        return []
    entries, data = [], _LENGTH_BYTES + length
    try:
        for name, tensor in json.loads(file.read(length)).items():
            if name == "__metadata__" or tensor["dtype"] not in ELEMENT_BYTES:
                continue
            start, end = map(int, tensor["data_offsets"])
            if 0 <= start < end <= size - data and (end - start) % ELEMENT_BYTES[tensor["dtype"]] == 0:
                entries.append(Entry(tensor["dtype"], data + start, end - start))
    except (ValueError, TypeError, KeyError, AttributeError, OverflowError, RecursionError):
        return []
    return entries


def hub_file_of(path: Path) -> HubFile:
    """Returns where a file in a cache of huggingface_hub comes from. For any other file, the fields are empty."""
    place = _IN_SNAPSHOT.fullmatch(path.as_posix())
    if place is None:
        return HubFile()
    # Only the first link names the SHA-256. A file system without links has no blobs.
    target = os.path.normpath(path.parent / path.readlink()) if path.is_symlink() else path
    blob = _BLOB.fullmatch(Path(target).as_posix())
    return HubFile(place[1].replace("--", "/"), place[2], place[3], blob[2] if blob else "")


def candidates(modules: Iterable[Any]) -> list[Path]:
    """Returns the files that may hold the weights of some modules, those from the hub first."""
    paths: list[Path] = []
    with suppress(OSError):  # Only Linux lists them.
        paths += _mapped_files()
    for name in dict.fromkeys(name for module in modules for name in _pretrained_names(module)):
        with suppress(OSError, ValueError):
            paths += _files_of(name)
    return sorted(dict.fromkeys(paths), key=lambda path: not _IN_SNAPSHOT.fullmatch(path.as_posix()))


def _pretrained_names(module: Any) -> list[str]:
    """Returns the repository or the directory that transformers, diffusers or timm has noted in a module."""
    own = vars(module)
    names = [own.get("name_or_path")]
    for attribute, key in (("_internal_dict", "_name_or_path"), ("pretrained_cfg", "hf_hub_id")):
        if isinstance(own.get(attribute), dict):
            names.append(own[attribute].get(key))
    return [str(name) for name in names if isinstance(name, (str, Path)) and name]


def _files_of(name: str) -> list[Path]:
    if os.path.isdir(name):
        return _files_in(Path(os.path.abspath(name)), "*.safetensors", "*/*.safetensors")
    cache = getattr(sys.modules.get("huggingface_hub.constants"), "HF_HUB_CACHE", None)
    if cache is None or not _REPOSITORY.fullmatch(name):
        return []
    return _snapshots_of(Path(os.path.abspath(cache), "models--" + name.replace("/", "--")))


def _files_in(directory: Path, *patterns: str) -> list[Path]:
    found = itertools.chain.from_iterable(map(directory.glob, patterns))
    return sorted(filter(Path.is_file, itertools.islice(found, _MAX_FILES)))


def _snapshots_of(repository: Path) -> list[Path]:
    """Returns a cached repository's files. The latest come first, because the hub may have dropped an old commit."""
    return sorted(_files_in(repository, "snapshots/**/*.safetensors"), key=lambda path: -path.lstat().st_mtime_ns)


def _mapped_files() -> Iterator[Path]:
    lines = os.fsdecode(Path("/proc/self/maps").read_bytes()).splitlines()
    for name in sorted({line[line.index("/") :] for line in lines if "/" in line}):
        for repository in _repositories_with(name):
            yield from _snapshots_of(repository)
        if name.endswith(".safetensors") and os.path.isfile(name):
            yield Path(name)


def _repositories_with(name: str) -> list[Path]:
    """Returns the directories of the cached repositories that hold a file as one of their blobs."""
    names = [name]
    if shared := _SHARED_BLOB.fullmatch(name):
        with suppress(OSError), open(name + ".refs", "rb") as refs:
            names += [f"{shared[1]}/{line}" for line in os.fsdecode(refs.read(_MAX_REFS_BYTES)).splitlines()]
    return [Path(blob[1]) for blob in map(_BLOB.fullmatch, dict.fromkeys(names)) if blob]
