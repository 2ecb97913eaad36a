"""Runs a model over a stream of batches."""

import itertools
import os
import shutil
import tempfile
from collections import deque
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Protocol

import numpy as np

from ._errors import Error, InvalidInput
from ._jobs import Job, submit
from ._samples import Samples, outputs_of
from ._tree import Array, is_tensor

# A stream is cut into jobs whose tasks have about this many batches, or this many bytes of inputs and known outputs.
# Both are well below a task's limits, and two jobs fit in a gateway's default quota.
_TASK_BATCHES = 1024
_JOB_BYTES = 512 << 20
_JOBS_IN_FLIGHT = 2


class Model(Protocol):
    """Converts between a user's objects and a job's files."""

    def prepare(self, batch: Any) -> tuple[dict[str, Array], Any, int]:
        """Returns a batch's inputs, a value for restore, and the bytes of its outputs if they are known."""

    def file(self) -> Path:
        """Returns an ONNX file that can run all batches so far."""

    def restore(self, outputs: Mapping[str, Array], hint: Any) -> Any:
        """Returns the result of a batch."""


class _ONNXModel:
    def __init__(self, path: Path) -> None:
        self._path = path

    def prepare(self, batch: Any) -> tuple[dict[str, Array], Any, int]:
        if not isinstance(batch, Mapping) or not all(is_tensor(x) for x in batch.values()):
            raise InvalidInput("a batch for an ONNX file must be a dict from the names of its inputs to arrays")
        return {name: np.asarray(x) for name, x in batch.items()}, None, 0

    def file(self) -> Path:
        return self._path

    def restore(self, outputs: Mapping[str, Array], hint: Any) -> Any:
        return dict(outputs)


@dataclass
class _Part:
    job: Job
    shards: int
    hints: list[Any]


def _submit_next(
    model: Model, batches: Iterator[Any], directory: Path, shards: int, options: Mapping[str, Any]
) -> _Part | None:
    samples, hints, output_bytes = Samples(directory), [], 0
    for batch in itertools.islice(batches, min(_TASK_BATCHES * shards, 50_000)):
        inputs, hint, size = model.prepare(batch)
        samples.add(inputs)
        hints.append(hint)
        if samples.bytes + (output_bytes := output_bytes + size) >= _JOB_BYTES:
            break
    if not hints:
        return None
    shards = min(shards, len(hints))
    job = submit(model.file(), inputs=samples.inputs, shards=shards, **options)
    shutil.rmtree(directory)
    return _Part(job, shards, hints)


def _stream(
    model: Any, batches: Iterator[Any], shards: int, progress: bool, options: Mapping[str, Any]
) -> Iterator[Any]:
    running: deque[_Part] = deque()
    with tempfile.TemporaryDirectory(prefix="idlemesh-") as temporary:
        scratch = Path(temporary)
        converter: Model
        if isinstance(model, (str, os.PathLike)):
            converter = _ONNXModel(Path(model))
        else:
            from ._infer import TracedModel

            converter = TracedModel(model, scratch)
        try:
            while True:
                while len(running) < _JOBS_IN_FLIGHT and (
                    part := _submit_next(converter, batches, scratch / "in", shards, options)
                ):
                    running.append(part)
                if not running:
                    return
                running[0].job.wait(progress=progress)
                done = running.popleft()
                outputs = done.job.download(scratch / "out")
                for i, hint in enumerate(done.hints):
                    yield converter.restore(outputs_of(outputs, i, done.shards), hint)
                shutil.rmtree(outputs)
        finally:  # No one would read these results.
            for abandoned in running:
                with suppress(Error):
                    abandoned.job.cancel()


def map(model: Any, batches: Iterable[Any], *, shards: int = 1, progress: bool = True, **options: Any) -> Iterator[Any]:
    """Yields the result of a torch.nn.Module or an ONNX file for each batch, in order.

    A module is called with a batch's items if the batch is a tuple, a list or a mapping, and otherwise with the batch.
    It runs in its current mode, so call eval() first. An ONNX file takes and returns dicts of arrays.

    A long stream becomes several jobs, and the options of submit apply to each. The jobs that are still running are
    cancelled if the iteration stops early.
    """
    if shards < 1:
        raise InvalidInput(f"shards must be at least 1, not {shards}")
    return _stream(model, iter(batches), shards, progress, options)
