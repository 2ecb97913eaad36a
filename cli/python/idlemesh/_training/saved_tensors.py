"""Keeps the validation tensors of a streamed run's parts on this machine's disk.

The parts are erased from the mesh while the run goes on, and the process may end before it has used their tensors.
These files are then the only copy, so they lie outside the cache and stay until the finished run has been loaded.
"""

import os
import shutil
import tempfile
from collections.abc import Iterable
from pathlib import Path

from .._checkpoint.download import download
from .._client.jobs import Job
from .._format.contract import TENSORS_FILE


def directory(job: str) -> Path:
    """Returns the place of a job's saved outputs, which exists only once they are complete."""
    return Path(os.path.expanduser(os.environ.get("XDG_STATE_HOME") or "~/.local/state"), "idlemesh", "validation", job)


def save(job: str) -> None:
    """Copies a job's tensors and its lines of metrics to the disk, unless they are there or the job has been erased."""
    target = directory(job)
    if target.exists():
        return
    status = Job(job).status()
    if not status.get("labels"):
        return
    target.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=target.parent, ignore_cleanup_errors=True) as temporary:
        root = download(status, Path(temporary, "outputs"), TENSORS_FILE)
        root.mkdir(parents=True, exist_ok=True)
        for path in filter(Path.is_file, root.iterdir()):
            with path.open("r+b") as file:
                os.fsync(file.fileno())
        root.rename(target)


def discard(jobs: Iterable[str]) -> None:
    for job in jobs:
        shutil.rmtree(directory(job), ignore_errors=True)
