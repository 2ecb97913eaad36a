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

import torch

from . import _meshctl as meshctl
from ._errors import InvalidInput, VerificationFailed
from ._jobs import Job
from ._journal import JOURNAL, JOURNAL_LABEL
from ._load import STATE_DIRECTORY, Variables, load_state, read_journal
from ._objects import find
from ._onnx import StoredTensor
from ._snapshot import Snapshot

RESUMES_LABEL = "idlemesh.resumes"  # holds the ID of the earlier run
_SMALL_BYTES = 1 << 20  # Files up to this size are downloaded.


class _File(NamedTuple):
    path: str
    size: int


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
        yield Remote() if earlier is None else _apply(Job(earlier), roots, undo)
        if keep:
            undo.pop_all()


def _apply(job: Job, roots: Mapping[str, Any], undo: ExitStack) -> Remote:
    status = job.wait()
    labels = status.get("labels") or {}
    if status.get("stopped") or JOURNAL_LABEL not in labels:
        raise InvalidInput(f"{job.id} has left no final state on the mesh; call its wait, and leave out resume")
    if RESUMES_LABEL in labels:
        _apply(Job(labels[RESUMES_LABEL]), roots, undo)
    files = _state_files(status["job"])
    small = max(_SMALL_BYTES, files.get(JOURNAL, _File("", 0)).size)
    with tempfile.TemporaryDirectory(prefix="idlemesh-", ignore_cleanup_errors=True) as temporary:
        meshctl.run(*job._command("result", *meshctl.flags({"output_dir": temporary, "max_size": small})))
        variables = dict(Variables(Path(temporary, STATE_DIRECTORY)))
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


def _state_files(job: str) -> dict[str, _File]:
    """Lists the files of a job's variables, by the variables' names."""
    files = {}
    for output in meshctl.query("job", "result", "--", job)["outputs"]:
        directory, _, file = output["name"].partition("/")
        if directory == STATE_DIRECTORY:
            files[unquote(file.removesuffix(".npy"))] = _File(f"{job}/{output['name']}", output["size"])
    return files


def _locate(name: str, file: _File, journal: Any) -> StoredTensor:
    shape = journal.get("float shapes", {}).get(name)
    if shape is None:
        raise InvalidInput(f"{name} cannot stay on the mesh; call the earlier run's wait, and leave out resume")
    header = file.size - 4 * math.prod(shape)
    if header <= 0:
        raise VerificationFailed(f"the provider has returned only a part of {name}; ask for: meshctl job check")
    return StoredTensor(file.path, header, tuple(shape))
