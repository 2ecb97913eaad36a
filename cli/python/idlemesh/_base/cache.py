"""Keeps results between runs, under the hash of everything that they were computed from.

The cache only saves time, so a missing, damaged or unwritable entry is never an error. Processes may share it.
"""

import functools
import hashlib
import os
import shutil
import sys
import tempfile
from contextlib import suppress
from pathlib import Path

from .errors import Error
from .source import PACKAGE

_MAX_BYTES = 256 << 20
_MAX_ENTRIES = 2000
_OWN = "python"
_MESHCTLS = ("hashes", "code")
_CHECKSUM_BYTES = hashlib.sha256().digest_size


def _root() -> Path:
    """Returns the directory that meshctl uses too, which finds it with Go's os.UserCacheDir."""
    named = os.environ.get("IDLEMESH_CACHE")
    if named:
        return Path(named)
    if sys.platform == "win32":
        base = os.environ.get("LOCALAPPDATA") or "~/AppData/Local"
    elif sys.platform == "darwin":
        base = "~/Library/Caches"
    else:
        base = os.environ.get("XDG_CACHE_HOME") or "~/.cache"
    try:
        return Path(base, "idlemesh").expanduser()
    except RuntimeError:
        raise FileNotFoundError("the user has no home directory") from None


def directory(name: str) -> Path:
    """Returns a private directory beside the cache, and raises OSError unless this process can write to it."""
    path = _root() / name
    path.mkdir(0o700, parents=True, exist_ok=True)
    if not os.access(path, os.W_OK):
        raise PermissionError(f"cannot write to {path}")
    return path


def key(*parts: bytes | str) -> str:
    """Returns the name of the entry that is computed from the parts."""
    hashes = (hashlib.sha256(x.encode(errors="surrogatepass") if isinstance(x, str) else x).digest() for x in parts)
    return hashlib.sha256(b"".join(hashes)).hexdigest()


@functools.cache
def package_key() -> str:
    """Identifies this package by its source, since a clone has no version."""
    return key(*(path.read_bytes() for path in sorted(Path(PACKAGE).rglob("*.py"))))


def _checksum(key: str, data: bytes) -> bytes:
    return hashlib.sha256(key.encode() + data).digest()


def get(key: str) -> bytes | None:
    """Returns an entry, or None if it is missing or damaged."""
    try:
        path = _root() / _OWN / key
        with path.open("rb") as file:
            checksum = file.read(_CHECKSUM_BYTES)
            data = file.read(min(path.stat().st_size, _MAX_BYTES))
    except OSError:
        return None
    with suppress(OSError):
        os.utime(path)
    return data if checksum == _checksum(key, data) else None


def put(key: str, data: bytes) -> None:
    """Stores an entry, and removes the least recently used ones that exceed the limits."""
    if len(data) > _MAX_BYTES:
        return
    with suppress(OSError):
        directory = _root() / _OWN
        directory.mkdir(0o700, parents=True, exist_ok=True)
        with tempfile.NamedTemporaryFile(dir=directory, delete=False) as file:
            file.write(_checksum(key, data) + data)
        os.replace(file.name, directory / key)
        _evict(directory)


def _evict(directory: Path) -> None:
    entries = [(entry.stat(), entry.path) for entry in list(os.scandir(directory))]
    entries.sort(key=lambda entry: -entry[0].st_mtime_ns)
    total = 0
    for count, (status, path) in enumerate(entries, 1):
        total += status.st_size
        if total > _MAX_BYTES or count > _MAX_ENTRIES:
            os.remove(path)


def clear_cache() -> None:
    """Removes the graphs, verdicts, hashes and machine code that earlier runs have kept on this machine.

    Later runs start more slowly, and give the same results.

    Raises:
        Error: A file cannot be removed.
    """
    for name in (_OWN, *_MESHCTLS):
        try:
            shutil.rmtree(_root() / name)
        except FileNotFoundError:
            continue
        except OSError as e:
            raise Error(f"cannot clear the cache: {e}; remove {_root() / name} yourself") from None
