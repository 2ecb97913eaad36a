"""Gets a run's checkpoints from the outputs of its jobs."""

import shutil
import tempfile
import weakref
from collections.abc import Iterator, Mapping
from pathlib import Path
from urllib.parse import unquote

import numpy as np
import torch

from .._base.errors import InvalidInput, NotFound
from .._client import meshctl
from .._client.jobs import Job, JobStatus
from .._client.parts import RESUMES_LABEL, first_task, has_finished, part_of, status_of_run
from .._format.contract import STATE_DIRECTORY
from .._format.kept import prefix_of
from .._format.precision import FORMAT_LABEL
from .checkpoint import SMALL_BYTES, Checkpoint, History, StateFile
from .journal import JOURNAL, JOURNAL_LABEL

_LATEST = STATE_DIRECTORY + "/"


class Variables(Mapping[str, torch.Tensor]):
    """Variables in .npy files, whose temporary directory lasts as long as this object.

    Each access maps a file into memory until its tensor is dropped, so loading never holds a second copy of the state.
    """

    def __init__(self) -> None:
        self.directory = Path(tempfile.mkdtemp(prefix="idlemesh-"))
        weakref.finalize(self, shutil.rmtree, self.directory, ignore_errors=True)
        self.paths: dict[str, Path] = {}

    def __getitem__(self, name: str) -> torch.Tensor:
        return torch.from_numpy(np.load(self.paths[name], mmap_mode="c", allow_pickle=False))

    def __contains__(self, name: object) -> bool:
        return name in self.paths

    def __iter__(self) -> Iterator[str]:
        return iter(self.paths)

    def __len__(self) -> int:
        return len(self.paths)

    def history(self, expected_hash: str) -> History:
        return History(self.get(JOURNAL, torch.empty(0)).to(torch.uint8).numpy().tobytes(), expected_hash)


class Outputs(Variables):
    """The variables in one directory of a job's outputs. A large one may be downloaded only when it is read."""

    def __init__(self, status: JobStatus, prefix: str, is_whole: bool, others: tuple[str, ...] = ()) -> None:
        """With is_whole, all variables are downloaded at once, along with the outputs that have a prefix in others."""
        super().__init__()
        self._status, self._prefix = status, prefix
        self.root = self.directory / first_task(status)
        # The outputs of a job that was cut short exist only in its snapshot, which no other job can read.
        self.files = state_files(status, prefix) if has_finished(status) and not is_whole else {}
        if self.files:
            small = max(SMALL_BYTES, self.files.get(JOURNAL, StateFile("", 0)).size)
            flags = meshctl.flags({"output_dir": self.directory, "include": prefix, "max_size": small})
            meshctl.run("job", "result", *flags, "--", status["job"])
        else:
            download(status, self.directory, prefix, *others)
        self.paths = _paths_in(self.root / prefix)

    def __getitem__(self, name: str) -> torch.Tensor:
        if name in self.files and name not in self.paths:
            file = self.files[name].path.rpartition("/")[2]
            root = download(self._status, Path(tempfile.mkdtemp(dir=self.directory)), self._prefix + file)
            self.paths |= _paths_in(root / self._prefix)
        return super().__getitem__(name)

    def __contains__(self, name: object) -> bool:
        return name in (self.files or self.paths)

    def __iter__(self) -> Iterator[str]:
        return iter(self.files or self.paths)

    def __len__(self) -> int:
        return len(self.files or self.paths)


def _paths_in(directory: Path) -> dict[str, Path]:
    return {unquote(path.stem): path for path in sorted(directory.glob("*.npy"))}


def download(status: JobStatus, directory: Path, *prefixes: str) -> Path:
    """Saves some outputs of a job or of its latest snapshot, and returns the directory of its first task."""
    Job(status["job"])._download(directory, latest=not has_finished(status), keep=True, include=prefixes)
    return directory / first_task(status)


def state_files(status: JobStatus, prefix: str = _LATEST) -> dict[str, StateFile]:
    """Lists the files of a finished job's variables, by the variables' names."""
    files = {}
    result = meshctl.query("job", "result", "--", status["job"])
    first = result["tasks"][0] if status["shards"] > 1 else result
    for output in first["outputs"]:
        if output["name"].startswith(prefix):
            name = unquote(output["name"].removeprefix(prefix).removesuffix(".npy"))
            files[name] = StateFile(f"{status['job']}/{first_task(status)}{output['name']}", output["size"])
    return files


def latest_checkpoint(status: JobStatus, is_whole: bool) -> Checkpoint:
    """Returns the latest checkpoint of a run, given its newest job.

    Unless is_whole is set, large tensors are downloaded only when they are read.
    """
    try:
        return _checkpoint(status, "", is_whole)
    except NotFound:
        part = part_of(status)
        if part is None or not part.previous:
            raise
    return _checkpoint(Job(part.previous).status(), "", is_whole)


def kept_checkpoint(status: JobStatus, name: str, is_whole: bool) -> Checkpoint:
    """Returns a checkpoint that a run has asked for, given its newest job."""
    kept = latest_checkpoint(status, is_whole=False).kept
    if name not in kept:
        others = f"it has {', '.join(map(repr, kept))}" if kept else "ask for it with the argument keep"
        raise NotFound(f"the run has kept no checkpoint {name!r}; {others}")
    return _checkpoint(Job(kept[name].job).status(), name, is_whole)


def _checkpoint(status: JobStatus, name: str, is_whole: bool) -> Checkpoint:
    """Downloads the checkpoint that a job has kept under a name, or its latest if the name is empty.

    Unless is_whole is set, large tensors may be downloaded only when they are read.
    """
    job, labels = status["job"], status.get("labels") or {}
    if not labels and not status.get("name"):
        raise InvalidInput(f"{job} has been erased, as after its retention or a load with no_retention; see run.save")
    if JOURNAL_LABEL not in labels:
        raise InvalidInput(f"{job} has no journal; if it is a run of an old release, call its wait and train on")
    outputs = Outputs(status, prefix_of(name) if name else _LATEST, is_whole)
    if not outputs:  # The job has failed before its first step, or only other ranks have ended.
        raise NotFound(f"{job} has no checkpoint")
    stdout = outputs.root / "stdout"
    lines = stdout.read_text("utf-8").splitlines() if stdout.exists() else []
    history = outputs.history(labels[JOURNAL_LABEL])
    part = part_of(status)
    if history.is_legacy and part is not None:
        history.header.is_last, history.header.seed = part.is_last, part.seed
    checkpoint = Checkpoint(history, lines, outputs, outputs.files, job)
    if name:  # A running job may have found a better state since the caller has looked.
        samples = checkpoint.kept[name].samples - len(history.header.earlier_lines)
        checkpoint = Checkpoint(history, lines[:samples], outputs, outputs.files, job)
    checkpoint.granted_format = labels.get(FORMAT_LABEL)
    if history.is_legacy and RESUMES_LABEL in labels:
        checkpoint.inherit(latest_checkpoint(status_of_run(labels[RESUMES_LABEL]), is_whole=False))
    return checkpoint
