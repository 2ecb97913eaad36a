"""Writes a checkpoint to one file, and reads it back.

The file is an uncompressed ZIP archive. It has a manifest, and a .npy file for each variable, among them the journal.
"""

import json
import os
import secrets
import shutil
import zipfile
import zlib
from pathlib import Path
from typing import Any

import numpy as np

from .._base.errors import InvalidInput, NotFound, VerificationFailed
from .checkpoint import Checkpoint
from .download import Variables
from .journal import JOURNAL

_MANIFEST = "idlemesh-checkpoint.json"
_FORMAT = 1
_DAMAGE = (zipfile.BadZipFile, zlib.error, EOFError, LookupError, RuntimeError, TypeError, ValueError, AttributeError)


def write(checkpoint: Checkpoint, path: Path) -> None:
    """Writes a checkpoint to a file. An existing file is replaced only once the new one is complete."""
    temporary = path.parent / f".{path.name}.{secrets.token_hex(4)}"
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        with temporary.open("xb") as file:
            with zipfile.ZipFile(file, "w") as archive:
                archive.writestr(_MANIFEST, json.dumps(_write_run(archive, checkpoint, list(checkpoint.tensors))))
            file.flush()
            os.fsync(file.fileno())
        temporary.replace(path)
    except OSError as e:
        raise InvalidInput(f"cannot write {path}: {e.strerror}; the mesh still has the checkpoint") from None
    finally:
        if temporary.exists():
            temporary.unlink()


def _write_run(archive: zipfile.ZipFile, checkpoint: Checkpoint, names: list[str]) -> dict[str, Any]:
    """Adds some variables, and returns the manifest."""
    first = len(archive.infolist())
    entries = {name: f"{number}.npy" for number, name in enumerate(names, first)}
    for name, entry in entries.items():
        with archive.open(entry, "w", force_zip64=True) as file:
            np.save(file, checkpoint.tensors[name].numpy(), allow_pickle=False)
    manifest = {"format": _FORMAT, "journal": checkpoint.history.hash, "variables": entries}
    manifest |= {"metrics": checkpoint.own_lines, "is last": checkpoint.header.is_last}
    manifest["granted format"] = checkpoint.granted_format
    if checkpoint.predecessor is not None:
        manifest["predecessor"] = _write_run(archive, checkpoint.predecessor, [JOURNAL])
    return manifest


def read(path: Path) -> Checkpoint:
    """Returns the checkpoint in a file of Run.save. It refuses a compressed archive, which could exhaust the memory."""
    if not path.is_file():
        raise NotFound(f"there is no file {path}; pass a run's ID, or a file that run.save has written")
    try:
        with zipfile.ZipFile(path) as archive:
            entries = {entry.filename: entry for entry in archive.infolist()}
            if sum(entry.file_size for entry in entries.values()) > path.stat().st_size:
                raise ValueError("it is compressed")
            manifest = json.loads(archive.read(_MANIFEST))
            if manifest["format"] > _FORMAT:
                raise InvalidInput(f"a newer version of idlemesh has written {path}; upgrade the package")
            return _read_run(archive, entries, manifest)
    except (*_DAMAGE, VerificationFailed):
        raise InvalidInput(f"{path} is damaged, or does not come from run.save; save or copy it again") from None
    except OSError as e:
        raise InvalidInput(f"cannot read {path}: {e}") from None


def _read_run(archive: zipfile.ZipFile, unread: dict[str, zipfile.ZipInfo], manifest: Any) -> Checkpoint:
    """Extracts the checkpoint that a manifest describes.

    Each entry is extracted at most once and under a generated name, so a crafted archive can neither choose a path nor
    fill the disk.
    """
    variables = Variables()
    for number, (name, entry) in enumerate(manifest["variables"].items()):
        path = variables.paths[name] = variables.directory / f"{number}.npy"
        with archive.open(unread.pop(entry)) as source, path.open("wb") as target:
            shutil.copyfileobj(source, target)
    checkpoint = Checkpoint(variables.history(manifest["journal"]), manifest["metrics"], variables, {}, "")
    checkpoint.header.is_last = manifest["is last"]  # A journal of format 1 does not say.
    checkpoint.header.kept = {}  # The file outlasts the jobs that hold the kept checkpoints.
    checkpoint.granted_format = manifest.get("granted format")
    if "predecessor" in manifest:
        checkpoint.inherit(_read_run(archive, unread, manifest["predecessor"]))
    return checkpoint
