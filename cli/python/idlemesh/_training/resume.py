"""Continues from the final state of an earlier run, whose large tensors stay on the mesh.

The user's objects get everything else that the earlier run has changed, with stand-ins for those tensors. The new run's
model then names the earlier run's output files as their initial values.
"""

import math
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import unquote

import numpy as np
import torch

from .._base.errors import InvalidInput, VerificationFailed
from .._base.tree import to_numpy
from .._capture.journal import EARLIER_LINES, JOURNAL, JOURNAL_LABEL
from .._capture.objects import find
from .._capture.snapshot import Snapshot
from .._capture.state import Variable
from .._client import meshctl
from .._client.jobs import Job, JobStatus
from .._client.parts import Part, first_task, is_paused, status_of_run
from .._format.contract import STATE_DIRECTORY
from .._format.onnx import StoredTensor
from .load import Variables, load_state, read_journal

RESUMES_LABEL = "idlemesh.resumes"  # holds the ID of the earlier run
_SMALL_BYTES = 1 << 20  # Files up to this size are downloaded.
_MAX_HEADER_BYTES = 1024


class StateFile(NamedTuple):
    """The .npy file of a variable among the outputs of a job."""

    path: str
    size: int

    def tensor(self, variable: Variable) -> StoredTensor:
        return self.locate(variable.name, variable.shape, to_numpy(torch.empty(0, dtype=variable.dtype)).dtype)

    def locate(self, name: str, shape: Sequence[int], dtype: np.dtype[Any]) -> StoredTensor:
        header = self.size - dtype.itemsize * math.prod(shape)
        if not 0 < header <= _MAX_HEADER_BYTES:
            raise VerificationFailed(
                f"the run's {name} does not have shape {list(shape)}; "
                "if the model is the same, ask for: meshctl job check"
            )
        return StoredTensor(self.path, header, tuple(shape), dtype)


class Remote:
    """The tensors of an earlier run that were left on the mesh."""

    def __init__(self) -> None:
        self.stand_ins: list[torch.Tensor] = []
        self._untaken: dict[tuple[int, ...], tuple[str, StoredTensor]] = {}

    def add(self, name: str, stand_ins: Sequence[torch.Tensor], stored: StoredTensor) -> None:
        """Adds a variable. One that stacks several tensors has a stand-in for each."""
        self.stand_ins += stand_ins
        self._untaken[tuple(map(id, stand_ins))] = name, stored

    def take(self, tensors: Sequence[torch.Tensor] | None) -> StoredTensor | None:
        """Returns the file for which a new variable's original tensors stand, if there is one."""
        found = self._untaken.pop(tuple(map(id, tensors or ())), None)
        return found[1] if found else None

    def require_all_taken(self) -> None:
        """Refuses a run that would compute with a stand-in, or leave one in the user's objects."""
        for name, _ in self._untaken.values():
            raise InvalidInput(
                f"the earlier run has trained {name}, but this one does not; call its wait, and leave out resume"
            )


@contextmanager
def resumed(earlier: str | None, roots: Mapping[str, Any], keep: bool = False) -> Iterator[Remote]:
    """Brings the objects to the end of an earlier run, if there is one, apart from the elements of large tensors.

    Afterwards the objects are as they were, unless keep is set and nothing was raised.
    """
    with ExitStack() as undo:
        if earlier is not None:
            undo.callback(Snapshot({(label,): root for label, root in roots.items()}).restore)
        yield Remote() if earlier is None else _apply(earlier, roots, undo)
        if keep:
            undo.pop_all()


def _apply(run: str, roots: Mapping[str, Any], undo: ExitStack) -> Remote:
    job = Job(status_of_run(run)["job"])
    status = job.wait()
    if is_paused(status):
        raise InvalidInput(f"{run} has not got all of its data; pass stream=True to continue it")
    labels = status.get("labels") or {}
    if status.get("stopped") or JOURNAL_LABEL not in labels:
        raise InvalidInput(f"{job.id} has left no final state on the mesh; call its wait, and leave out resume")
    if RESUMES_LABEL in labels:
        _apply(labels[RESUMES_LABEL], roots, undo)
    files = state_files(status)
    with _small_variables(status, files) as variables:
        journal = read_journal(variables, labels[JOURNAL_LABEL])
        stored = {name: _locate(name, file, journal) for name, file in files.items() if name not in variables}
        originals = {name: find(roots, tuple(journal["originals"][name])) for name in journal["changed"]}
        for name, tensor in stored.items():  # An original stands in for itself, because its elements do not matter.
            original = originals.get(name)
            fits = isinstance(original, torch.Tensor) and original.shape == tensor.shape
            variables[name] = (
                original.detach() if original is not None and fits else torch.zeros(()).expand(tensor.shape)
            )
        for name, original in originals.items():
            if name not in stored and isinstance(original, torch.Tensor):
                undo.callback(original.detach().copy_, original.detach().clone())
        made: dict[tuple[str, Any], torch.Tensor] = {}
        load_state(roots, journal, variables, len(journal["samples"]) - 1, made)
    remote = Remote()
    for name, tensor in stored.items():
        rows = [made[name, row] for row in (None, *range(tensor.shape[0])) if (name, row) in made]
        stand_ins = rows or [x for x in [originals.get(name)] if x is not None]
        if stand_ins:  # Otherwise no object has a place for the tensor, as for a gradient that was cleared.
            remote.add(name, stand_ins, tensor)
    return remote


@contextmanager
def _small_variables(status: JobStatus, files: Mapping[str, StateFile]) -> Iterator[dict[str, torch.Tensor]]:
    """Downloads the journal of a job that has finished, and the other variables that are small."""
    small = max(_SMALL_BYTES, files.get(JOURNAL, StateFile("", 0)).size)
    with tempfile.TemporaryDirectory(prefix="idlemesh-", ignore_cleanup_errors=True) as temporary:
        flags = meshctl.flags({"output_dir": temporary, "max_size": small})
        meshctl.run("job", "result", *flags, "--", status["job"])
        yield dict(Variables(Path(temporary, first_task(status), STATE_DIRECTORY)))


def lines_before(status: JobStatus, part: Part) -> list[str]:
    """Returns the metrics of a streamed run up to the start of one of its parts."""
    has_finished = status["state"] == "done" and not status.get("stopped")  # The part before it may then be erased.
    source = status if has_finished else Job(part.previous).status()
    with _small_variables(source, state_files(source)) as variables:
        lines: list[str] = read_journal(variables, (source.get("labels") or {})[JOURNAL_LABEL])[EARLIER_LINES]
    return lines if has_finished else lines + lines_of(source)


def lines_of(status: JobStatus) -> list[str]:
    """Returns the metrics that a finished job has printed."""
    return meshctl.run("job", "logs", "--", status["job"])[0].splitlines()


def state_files(status: JobStatus) -> dict[str, StateFile]:
    """Lists the files of a job's variables, by the variables' names."""
    files = {}
    for output in meshctl.query("job", "result", "--", status["job"])["outputs"]:
        directory, _, file = output["name"].partition("/")
        if directory == STATE_DIRECTORY:
            path = f"{status['job']}/{first_task(status)}{output['name']}"
            files[unquote(file.removesuffix(".npy"))] = StateFile(path, output["size"])
    return files


def _locate(name: str, file: StateFile, journal: Any) -> StoredTensor:
    shape = journal.get("float shapes", {}).get(name)
    if shape is None:
        raise InvalidInput(f"{name} cannot stay on the mesh; call the earlier run's wait, and leave out resume")
    return file.locate(name, shape, np.dtype(np.float32))
