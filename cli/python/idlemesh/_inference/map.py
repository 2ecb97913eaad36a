"""Runs a model over a stream of batches."""

import functools
import itertools
import operator
import os
import shutil
import sys
import tempfile
from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence, Sized
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np

from .._base.errors import Error, InvalidInput, JobFailed
from .._base.options import JobOptions, labels_of
from .._base.tree import Array, is_pipeline, is_sentence_encoder, is_task_pipeline, is_tensor
from .._base.versions import check_torch
from .._client.jobs import Job, Quote, quote, submit
from .._format.locations import NodeLocations
from .._format.onnx import input_names, sources_in
from .._format.precision import FORMAT_LABEL, Precision, format_labels, runner_arguments
from .._format.samples import Samples, outputs_of
from .model import Model, PreparedBatch

if TYPE_CHECKING:
    import torch

    from .tasks.stream import Task

# A stream is cut into jobs at these sizes. Two jobs fit in a gateway's default quota, and their outputs in the memory
# that one provider has for a tenant's files.
_TASK_BATCHES = 1024
_JOB_BYTES = 512 << 20
_JOB_OUTPUT_BYTES = 256 << 20
# Until a result has come back, a batch of an ONNX file is assumed to give this many bytes.
_ASSUMED_OUTPUT_BYTES = 8 << 20
_JOBS_IN_FLIGHT = 2


@dataclass
class ModelFactory:
    """Takes the place of a user's model for callers that bring their own Model."""

    create: Callable[[Path, bool, Precision, bool], Model]
    """A function that makes the Model from a directory and the arguments compare, precision and trace_every_step."""


class _ONNXModel:
    def __init__(self, path: Path) -> None:
        self._path, self._inputs = path, input_names(path)
        self._largest_output = 0
        self.locations = NodeLocations()

    def prepare(self, batch: Any) -> PreparedBatch:
        if not isinstance(batch, Mapping):
            items = batch if isinstance(batch, (tuple, list)) else [batch]
            if len(items) != len(self._inputs):
                raise InvalidInput(f"{self._path.name} has the inputs {self._inputs}, but a batch has {len(items)}")
            batch = dict(zip(self._inputs, items))
        if not all(is_tensor(x) for x in batch.values()):
            raise InvalidInput("a batch for an ONNX file must be an array, or a tuple or a dict of arrays")
        inputs = {name: np.asarray(x) for name, x in batch.items()}
        return PreparedBatch(inputs, None, self._largest_output or _ASSUMED_OUTPUT_BYTES)

    def is_full(self) -> bool:
        return False

    def file(self) -> Path:
        return self._path

    def restore(self, outputs: Mapping[str, Array], hint: Any) -> Any:
        self._largest_output = max(self._largest_output, sum(x.nbytes for x in outputs.values()))
        return dict(outputs)


@dataclass
class _Part:
    """The batches of one job."""

    model: Model
    file: Path
    inputs: Mapping[str, Path]
    shards: int
    hints: list[Any]

    def quote(self, arguments: Sequence[str], options: Mapping[str, Any]) -> Quote:
        with self.model.locations.explaining():
            return quote(self.file, arguments, inputs=self.inputs, shards=self.shards, **options)

    def submit(self, arguments: Sequence[str], options: Mapping[str, Any]) -> Job:
        with self.model.locations.explaining():
            return submit(self.file, arguments, inputs=self.inputs, shards=self.shards, **options)


def _average(whole: Quote, count: int, **unit: Any) -> Quote:
    """Returns the quote for one of a job's batches or images."""
    if whole.gpu_seconds is None or whole.kernel_flop is None:
        return whole
    return replace(whole.scaled(1 / count), kernel_flop=whole.kernel_flop // count, **unit)


def _parts(convert: Callable[[Path], Model], batches: Iterator[Any], directory: Path, shards: int) -> Iterator[_Part]:
    """Cuts a stream of batches into jobs. The files of each job last until the next job is requested."""
    directory.mkdir()
    model = convert(directory)
    while True:
        samples, hints, output_bytes = Samples(directory / "in"), [], 0
        for batch in itertools.islice(batches, min(_TASK_BATCHES * shards, 50_000)):
            inputs, hint, size = model.prepare(batch)
            samples.add(inputs)
            hints.append(hint)
            output_bytes += size
            if samples.bytes + output_bytes >= _JOB_BYTES or output_bytes + size > _JOB_OUTPUT_BYTES or model.is_full():
                break
        if not hints:
            return
        file = model.file()
        yield _Part(model, file, {**samples.inputs, **sources_in(directory)}, min(shards, len(hints)), hints)
        shutil.rmtree(directory / "in")
        if model.is_full():
            shutil.rmtree(directory)
            directory.mkdir()
            model = convert(directory)


def _converter(model: Any, directory: Path, compare: bool, precision: Precision, trace_every_step: bool) -> Model:
    """Returns the Model that converts between this kind of model's batches and results, and a job's files."""
    if isinstance(model, ModelFactory):
        return model.create(directory, compare, precision, trace_every_step)
    if isinstance(model, (str, os.PathLike)):
        return _ONNXModel(Path(model))
    check_torch()
    if is_pipeline(model):
        from .pipelines.mapping import TracedPipeline

        return TracedPipeline(model, directory, compare, precision, trace_every_step)
    from .traced_model import TracedModel

    return TracedModel(model, directory, compare, precision, trace_every_step)


def _results(job: Job, part: _Part, directory: Path, progress: bool) -> Iterator[Any]:
    """Yields the results of a job. If it has failed, it yields those before the first that is missing, and raises."""
    failure = None
    try:
        job.wait(progress=progress)
        job.download(directory)
    except JobFailed as e:
        failure = e
        part.model.locations.explain(failure)
        with suppress(Error):
            job.download(directory, latest=True)
    expected = None
    for i, hint in enumerate(part.hints):
        outputs = outputs_of(directory, i, part.shards)
        expected = expected or len(outputs)
        if failure and (not outputs or len(outputs) < expected):
            break
        yield part.model.restore(outputs, hint)
    if failure:
        raise failure
    shutil.rmtree(directory)


def _stream(
    convert: Callable[[Path], Model], batches: Iterator[Any], shards: int, progress: bool, start: Callable[[_Part], Job]
) -> Generator[Any, None, None]:
    """Yields the first part before it is submitted, so that it can be quoted, and then the results."""
    running: deque[tuple[Job, _Part]] = deque()
    with tempfile.TemporaryDirectory(prefix="idlemesh-") as temporary:
        scratch = Path(temporary)
        parts = _parts(convert, batches, scratch / "job", shards)
        if (first := next(parts, None)) is None:
            return
        yield first
        running.append((start(first), first))
        failure = None
        try:
            while True:
                try:
                    while not failure and len(running) < _JOBS_IN_FLIGHT and (part := next(parts, None)):
                        running.append((start(part), part))
                except Exception as e:  # noqa: BLE001  # The earlier jobs are paid for, so their results come first.
                    failure = e
                if not running:
                    break
                job, part = running[0]
                yield from _results(job, part, scratch / "out" / job.id, progress)
                running.popleft()
            if failure:
                raise failure
        finally:  # No one would read these results.
            for abandoned, _ in running:
                with suppress(Error):
                    abandoned.cancel()


class Results(Iterator[Any]):
    """The results of map. Nothing is submitted before the first one is requested."""

    def __init__(
        self,
        model: Any,
        batches: Iterable[Any],
        shards: int,
        progress: bool,
        options: Mapping[str, Any],
        compare: bool = True,
        precision: Precision = "float32",
        trace_every_step: bool = False,
    ) -> None:
        jobs: list[Job] = []
        arguments = runner_arguments(precision)

        @functools.cache
        def later_options() -> Mapping[str, Any]:
            """Returns the options that give a job the format of the first one, whatever the mesh has by then."""
            granted = (jobs[0].status().get("labels") or {}).get(FORMAT_LABEL)
            return {**options, "label": labels_of(options) | format_labels(granted)}

        def start(part: _Part) -> Job:  # A reference to self would make a cycle, which delays the cancellation.
            jobs.append(part.submit(arguments, later_options() if jobs else options))
            return jobs[-1]

        self.jobs = jobs
        """The jobs that have been submitted so far."""
        self._length, self._options = operator.length_hint(batches), options
        self._arguments, self._is_pipeline = arguments, is_pipeline(model)
        convert = functools.partial(
            _converter, model, compare=compare, precision=precision, trace_every_step=trace_every_step
        )
        self._stream = _stream(convert, iter(batches), shards, progress, start)

    @functools.cached_property
    def _first(self) -> _Part | None:
        return next(self._stream, None)

    @functools.cached_property
    def quote(self) -> Quote:
        """The quote for all batches, or per batch if their number is unknown or they need several jobs.

        That of a pipeline is per image.
        """
        if self.jobs:
            raise InvalidInput("the first job has been submitted; read the quote before the first result")
        if self._first is None:
            raise InvalidInput("there are no batches to quote")
        whole, hints = self._first.quote(self._arguments, self._options), self._first.hints
        if self._is_pipeline:
            return _average(whole, sum(hints), per_image=True)
        return whole if len(hints) == self._length else _average(whole, len(hints), per_batch=True, upload_bytes=None)

    def __next__(self) -> Any:
        if self._first is None:
            raise StopIteration
        return next(self._stream)

    def close(self) -> None:
        """Cancels the jobs that are still running. So does dropping the last reference."""
        self._stream.close()


class _TaskResults(Results):
    """The results for texts or images, of which each batch has several."""

    def __init__(self, task: "Task", *settings: Any) -> None:
        model = task.module
        if task.generates:
            import torch

            from .generation.mapping import TracedGeneration

            generator = torch.Generator().manual_seed(int(torch.randint(2**62, ())))
            model = ModelFactory(functools.partial(TracedGeneration, model, {}, generator))
        super().__init__(model, task.batches(), *settings)
        self._task, self._results = task, task.results(self._stream)

    @functools.cached_property
    def _first(self) -> _Part | None:
        first: _Part | None = next(self._stream, None)
        self._length = self._task.length
        return first

    def __next__(self) -> Any:
        if self._first is None:
            raise StopIteration
        return next(self._results)


def _peek(items: Iterable[Any]) -> tuple[list[Any], Iterable[Any]]:
    """Returns a list with the first item, and all items."""
    if isinstance(items, Sized) and not isinstance(items, Iterator):
        with sys.modules["torch"].random.fork_rng(devices=[]):  # A loader must not shuffle differently.
            return list(itertools.islice(items, 1)), items
    rest = iter(items)
    first = list(itertools.islice(rest, 1))
    return first, itertools.chain(first, rest)


def _is_tokenized(x: Any) -> bool:
    if isinstance(x, Mapping):
        return not x.keys().isdisjoint({"input_ids", "pixel_values"}) or any(_is_tokenized(part) for part in x.values())
    return isinstance(x, (list, tuple)) and any(_is_tokenized(part) for part in x)


def map(
    model: "torch.nn.Module | Callable[..., Any] | str | os.PathLike[str]",
    batches: Iterable[Any],
    *,
    shards: int = 1,
    progress: bool = True,
    precision: Precision = "float32",
    compare: bool = True,
    trace_every_step: bool = False,
    **options: Any,
) -> Results:
    """Runs a model on each batch, and yields the results in order.

    A long stream becomes several jobs. Those that are still running are cancelled if the iteration stops early. If a
    batch fails, the results before it are yielded first.

    Args:
        model: A module, which runs in its current mode, so call eval() first. It may also be the path of an ONNX file,
            whose results are dicts of arrays, or a pipeline of diffusers, whose results are PIL images. With a
            pipeline of transformers, a SentenceTransformer or a CrossEncoder, each item of batches is one input, such
            as a text or an image, and gives what the library returns for it.
        batches: A batch that is a tuple, a list or a mapping becomes the model's arguments. Any other is its only one.
            For a pipeline, it is a prompt or a dict of arguments. One that makes several images gives a list of them.
        shards: The number of providers that share each job.
        progress: Whether to show progress on standard error.
        precision: With "int8", large linear layers compute in 8-bit integers, and frozen weights are stored in 8 bits.
            That is faster and cheaper, and still gives the same bits on every device.
        compare: Whether to compare the first batch's graph with eager PyTorch before the upload.
        trace_every_step: Trace the model and read its weights for every batch, and for every step of a pipeline. That
            is slow, but follows the changes that the package cannot see.
        **options: The flags of `meshctl submit`, which apply to each job; see JobOptions. A pipeline of transformers
            or a sentence encoder gets all other arguments, such as top_k or batch_size.

    Returns:
        An iterator that submits nothing before the first result is requested.

    Raises:
        InvalidInput: An option or a batch is wrong.
        Unsupported: The model does something that the mesh cannot. The iterator raises this and the next.
        JobFailed: A batch has failed, or a job was cancelled.

    Example:
        >>> for logits in idlemesh.map(model.eval(), loader, shards=8, max_total=1):
        ...     print(logits.argmax(1))
    """
    if shards < 1:
        raise InvalidInput(f"shards must be at least 1, not {shards}")
    takes_inputs = is_task_pipeline(model)
    if is_sentence_encoder(model):  # It is also a module, which takes batches of tensors.
        first, batches = _peek(batches)
        takes_inputs = not _is_tokenized(first)
    if takes_inputs:
        check_torch()
        from .tasks.stream import Task

        flags = {name: options.pop(name) for name in JobOptions.__annotations__ if name in options}
        task = Task(model, batches, options)
        return _TaskResults(task, shards, progress, flags, compare, precision, trace_every_step)
    return Results(model, batches, shards, progress, options, compare, precision, trace_every_step)
