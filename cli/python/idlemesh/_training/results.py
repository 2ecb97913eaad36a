"""Converts what the user's functions return into metrics and tensors, and brings those tensors back."""

import itertools
import numbers
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import torch

from .._base.errors import InvalidInput, NotFound, warn
from .._capture.placeholder import refuse
from .._capture.scalars import LARGEST_EXACT_INTEGER
from .._checkpoint.checkpoint import Checkpoint
from .._checkpoint.download import download
from .._client.jobs import Job
from .._compile.replay import WHOLE
from .._format.contract import BATCH_SIZE_METRIC, TENSORS_FILE
from .._format.metrics import VALIDATION_PREFIX, parse_line
from .._format.tensors import SampleTensor, read_tensors
from . import saved_tensors


class Returned:
    """The names that a run's functions have returned so far."""

    def __init__(self) -> None:
        self.metrics: dict[str, None] = {}
        self.tensors: dict[str, str] = {}
        """The dtype of each tensor that the validation returns, by its name."""

    def convert(self, result: Any, is_validation: bool, batch_size: int = 1) -> dict[str, torch.Tensor]:
        """Returns a recording's results, with the metrics first. A single number is the loss.

        The size of the batch is the weight of its metrics in a validation's mean.
        """
        if result is None:
            return {}
        prefix = VALIDATION_PREFIX if is_validation else ""
        metrics, tensors = {}, {}
        for key, value in (result if isinstance(result, Mapping) else {"loss": result}).items():
            if not isinstance(key, str) or not key.isprintable():
                raise InvalidInput(f"the name of a metric must be one line of text, not {key!r}")
            name = key if key.startswith(prefix) else prefix + key
            if isinstance(value, numbers.Real):
                is_large = abs(float(value)) > LARGEST_EXACT_INTEGER
                value = torch.full((), float(value), dtype=torch.float64 if is_large else None)
            if not isinstance(value, torch.Tensor):
                refuse(f"a step must return a number or a dict of numbers, but {key} has type {type(value).__name__}")
            if value.numel() == 1 and name not in self.tensors:
                metrics[name] = value.detach()
                self.metrics[name] = None
            elif is_validation and isinstance(result, Mapping) and name not in self.metrics:
                tensors[WHOLE + name] = value.detach()
                self.tensors[name] = str(value.dtype).removeprefix("torch.")
            else:
                refuse(
                    f"a step must return a number or a dict of numbers, but {key} has shape {list(value.shape)}; "
                    "only validate can return tensors, in a dict and from its first batch on"
                )
        if metrics and batch_size > 1:
            metrics[BATCH_SIZE_METRIC] = torch.full((), float(batch_size))
        return metrics | tensors


def _read(root: Path, outputs: int) -> list[SampleTensor]:
    samples = len((root / "stdout").read_bytes().splitlines()) if (root / "stdout").exists() else 0
    return list(read_tensors(root, samples, outputs))


def tensors_of(
    checkpoint: Checkpoint, known: dict[str, list[SampleTensor]]
) -> dict[str, dict[int, list[torch.Tensor]]]:
    """Returns the tensors of each complete validation, by name and epoch.

    known gets the tensors that were saved on the disk, by the ID of their job, and has them after the files are gone.
    """
    kinds = checkpoint.header.tensors
    if not kinds or not checkpoint.job:
        return {}
    epochs = _epochs(checkpoint.lines)
    # The run may have been resumed from a file, which has no validation tensors.
    lost = {epoch for sample, epoch in epochs.items() if sample < checkpoint.spans[0].first}
    erased: set[int] = set()
    found: dict[str, dict[int, list[torch.Tensor]]] = {name: {} for name, _ in kinds}
    for span in checkpoint.spans:
        own = {sample - span.first: epochs[sample] for sample in range(span.first, span.end) if sample in epochs}
        tensors = _of_job(span.job, len(kinds), known) if own else []
        if tensors is None:
            erased.update(own.values())
        for sample, output, array in tensors or ():
            name, dtype = kinds[output]
            if sample in own:
                found[name].setdefault(own[sample], []).append(torch.from_numpy(array).to(getattr(torch, dtype)))
    if erased:
        warn(f"the validation's tensors up to epoch {max(erased)} are no longer all on the mesh or on this machine")
    lost |= erased
    if checkpoint.position.evaluating is not None and len(checkpoint.lines) - 1 in epochs:
        lost.add(epochs[len(checkpoint.lines) - 1])
    return {name: {epoch: x for epoch, x in own.items() if epoch not in lost} for name, own in found.items()}


def _of_job(job: str, outputs: int, known: dict[str, list[SampleTensor]]) -> list[SampleTensor] | None:
    """Returns the validation tensors of one job, or None if the job's outputs are gone."""
    if job not in known and saved_tensors.directory(job).exists():
        known[job] = _read(saved_tensors.directory(job), outputs)
    if job in known:
        return known[job]
    try:
        status = Job(job).status()
        if not status.get("labels"):
            return None
        with tempfile.TemporaryDirectory(prefix="idlemesh-", ignore_cleanup_errors=True) as temporary:
            return _read(download(status, Path(temporary), TENSORS_FILE), outputs)
    except NotFound:
        return None


def _epochs(lines: Sequence[str]) -> dict[int, int]:
    """Returns the epoch of each sample that is a validation batch."""
    phases = [parse_line(line)[0] for line in lines]
    groups = itertools.groupby(range(len(lines)), phases.__getitem__)
    passes = (samples for phase, samples in groups if phase == "validation")
    return {sample: epoch for epoch, samples in enumerate(passes, 1) for sample in samples}
