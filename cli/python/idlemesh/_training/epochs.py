"""Goes through the epochs of a training loop, and turns each batch into a sample of a job."""

import itertools
import zlib
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any, NamedTuple

import torch
from torch.utils.data import DataLoader

from .._base.errors import InvalidInput, listed, warn
from .._base.progress import progress_bar
from .._base.tree import checksum, flatten
from .._capture.evaluation import enter_evaluation, leave_evaluation
from .._capture.function import Batch, Function
from .._capture.objects import Path
from .._capture.snapshot import Leaf
from .._capture.state import State
from .._checkpoint.checkpoint import POSITION, Header, Position
from .._checkpoint.keep import Keeping
from .._format.contract import EVERY_RANK
from .._format.precision import Precision
from .data_parallel import Groups
from .job_files import TrainingJob
from .loaders import accelerated
from .results import Returned
from .steps import Steps
from .variants import Phase, Step

_CHECKSUM_MASK = (1 << 24) - 1  # The journal has a checksum for every sample, so it gets only these bits.
_UPDATE_STREAMS = 1 << 30  # This offset keeps noise in an update from repeating the random numbers of the next batch.


@dataclass
class Loop:
    """A training loop with its options."""

    roots: dict[str, Any]
    """The state and the user's functions, by the names that messages give them."""
    step: Callable[[Any], Any]
    loader: Iterable[Any]
    epochs: int
    validate: Callable[[Any], Any] | None
    validation: Iterable[Any] | None
    after_epoch: Callable[[], Any] | None
    seed: int | None
    compare: bool
    dry_run: bool
    options: Mapping[str, Any]
    is_train: bool = False
    """Whether the function train has made the loop. Such a loop ignores the gradients that exist before it."""
    resume: Any = None
    """The run, the checkpoint or the file that this run continues, as the user has named it."""
    trace_every_step: bool = False
    keep: Any = ()
    stream: bool = False
    precision: Precision = "float32"
    devices: int = 1
    update: Callable[[int], Any] | None = None
    """For train, a function that applies the summed gradients, given the number of batches in the sum."""
    batches_per_device: int = 1
    """The number of batches that each device takes before an update."""

    @property
    def divides_step(self) -> bool:
        """Whether several devices share a step that contains its own update."""
        return self.devices > 1 and self.update is None

    @property
    def length(self) -> int | None:
        """The number of training batches, if the loader knows it."""
        length = _length_of(self.loader)
        return None if length is None else length * self.epochs


class OtherData(InvalidInput):
    """A call that should repeat a run starts with another batch."""

    def __init__(self) -> None:
        super().__init__(
            "this call does not start with the run's first batch; create and seed the loader as for that run, or to "
            "train on other batches from the run's state, call its load and leave out resume"
        )


class _Item(NamedTuple):
    """A call of one of the loop's functions."""

    phase: Phase
    function: Function
    argument: Any = None
    rank: int = EVERY_RANK
    may_start_job: bool = False
    accumulated: int = 0
    """The value of Position.accumulated after the call."""
    waits: bool = False
    """Whether the call's changes are journaled with the next sample, so that a checkpoint before it lacks them."""


class Schedule:
    """The samples of a run, which may be spread over several jobs. The state must be borrowed for each use."""

    def __init__(self, loop: Loop, state: State, header: Header) -> None:
        reuses, divides = not loop.trace_every_step, loop.divides_step
        self.steps = Steps(state, loop.length, compares=loop.compare, reuses=reuses, divides=divides)
        self._take_step = Groups(self.steps, self._step).take if divides else self.steps.take
        self.seed = header.seed or 0
        self.samples = 0
        """The number of samples so far."""
        self.trained = 0
        """The number of samples that are training batches."""
        self.position = Position()
        """The position that was last written to the journal."""
        self.first_batch: int | None = None
        self.is_finished = False
        self.returned, self.keeping = Returned(), Keeping(loop.keep, loop.epochs)
        self._loop, self._header = loop, header
        self._stream = header.first_stream
        self._batches = self._local_calls = 0
        self._data = self._traces = self._last_trace = 0
        self._evaluating: dict[Path, torch.nn.Module] | None = None
        self._changes: dict[Path, Leaf] = {}  # These changes will be journaled with the next sample.
        self._items = self._all_items()
        self._held: list[_Item] = []  # The last call of fill has drawn this item, but not taken it.

    def fill(self, job: TrainingJob | None, is_full: Callable[[], bool]) -> None:
        """Adds samples to a job until it is full or the run ends. Without a job, the samples are dropped."""
        held, self._held = self._held, []
        with self._progress("preparing") as bar:
            for item in itertools.chain(held, self._items):
                if item.may_start_job and is_full():
                    self._held = [item]
                    return
                self._take(item, job)
                bar.update(item.phase == "train")
        self.steps.journal.add(self.steps.outside_changes())
        self.is_finished = True
        self._check_that_it_trains()

    def skip(self, calls: int, first_batch: int | None = None) -> None:
        """Goes through the steps that an earlier job has trained, until the run has made a number of calls.

        It raises OtherData if the checksum of the first batch is not the given one.
        """
        with self._progress("skipping the trained steps") as bar:
            for item in itertools.islice(self._items, max(calls - self.samples - self._local_calls, 0)):
                self._take(item, None)
                if first_batch not in (None, self.first_batch):
                    raise OtherData
                bar.update(item.phase == "train")

    def skip_batches(self, count: int) -> None:
        self.fill(None, lambda: self._batches >= count)

    def _progress(self, text: str) -> Any:
        return progress_bar(True, desc=text, total=self._loop.length, initial=self.trained, unit="step", leave=False)

    def _take(self, item: _Item, job: TrainingJob | None) -> None:
        """Takes an item's step, adds it to the job if there is one, and journals its changes to the objects."""
        batch, journal = Batch.of(item.argument, is_readable=True), self.steps.journal
        seed = zlib.crc32(f"{self.seed} {self._stream}".encode())
        step, changes = self._take_step(item.phase, item.function, batch, seed)
        self._changes |= changes
        if step is None:
            self._local_calls += 1
        else:
            journal.start_sample()
            if job is not None:
                offset = _UPDATE_STREAMS if item.phase == "update" and self._loop.divides_step else 0
                job.add(step, batch, item.rank, self._stream + offset)
            self._count(item, step, batch)
        if step is not None or not item.waits:
            journal.add(self._changes | self._move(item))
            self._changes = {}

    def _count(self, item: _Item, step: Step, batch: Batch) -> None:
        """Advances the counters by one sample, and folds its batch and its trace into the run's checksums."""
        self.samples += 1
        self.trained += item.phase == "train"
        self._batches += item.phase in ("train", "validation")
        # Updates take no random stream, so that dropout draws the same numbers on any number of devices.
        self._stream += item.phase != "update"
        for tensor in batch.tensors:
            self._data = checksum(tensor, self._data)
        if self.first_batch is None:
            self.first_batch = self._data
        numbers = [x for x in batch.structure.constants() if isinstance(x, (int, float))]
        self._data = zlib.crc32(repr(numbers).encode(), self._data)
        if step.checksum != self._last_trace:
            self._traces = zlib.crc32(f"{self.samples} {step.checksum}".encode(), self._traces)
            self._last_trace = step.checksum

    def _move(self, item: _Item) -> dict[Path, Leaf]:
        """Updates the position, and returns its changes for the journal."""
        before = self.position
        checksums = self._data & _CHECKSUM_MASK, self._traces & _CHECKSUM_MASK
        evaluating = None if self._evaluating is None else tuple(self._evaluating)
        self.position = Position(self._local_calls, item.accumulated, evaluating, *checksums)
        return {(POSITION, name): new for name, old, new in zip(Position._fields, before, self.position) if old != new}

    def _all_items(self) -> Iterator[_Item]:
        """Yields the calls of all epochs in their order: training, validation, and then after_epoch."""
        loop = self._loop
        for epoch in range(1, loop.epochs + 1):
            first, before = self.samples, self.trained
            yield from self._training_items(self._header.first_accumulated if epoch == 1 else 0)
            if self.trained == before:
                raise InvalidInput(f"the loader has no batches in epoch {epoch}; a generator lasts for one epoch")
            if loop.validation is not None:
                yield _Item("epoch", self._enter_evaluation, waits=True)
                before = self.samples
                for rank, batch in zip(itertools.cycle(range(loop.devices)), self._audited(loop.validation)):
                    yield _Item("validation", self._validate, batch, rank, may_start_job=rank == 0)
                if self.samples == before:
                    raise InvalidInput(f"there are no validation batches in epoch {epoch}; pass a list or a loader")
                yield _Item("epoch", self._leave_evaluation)
            if loop.after_epoch is not None:
                yield _Item("epoch", self._end_epoch)
            self.keeping.end_epoch(epoch, range(first, self.samples), self.returned.metrics)

    def _audited(self, loader: Iterable[Any]) -> Iterator[Any]:
        """Yields one pass over a loader, and checks the traces around it if the user's code can run between passes.

        Such code may change something that no guard covers, so every trace must be confirmed again at the start of the
        pass. The audit at the end finds a change during the pass, before that code could be blamed for it.
        """
        loop = self._loop
        if loop.validation is None and loop.after_epoch is None and type(loader) in (list, tuple, DataLoader):
            yield from accelerated(loader)
            return
        self.steps.traces.doubt()
        length = _length_of(loader)
        for number, batch in enumerate(accelerated(loader), 1):
            yield batch
            # A generator may prepare the next epoch after its last batch, so the audit comes before it resumes.
            if number == length:
                self.steps.traces.audit()
        self.steps.traces.audit()

    def _training_items(self, taken: int) -> Iterator[_Item]:
        """Yields the training calls of one epoch, given the number of batches whose gradients are already summed.

        With several devices, each takes consecutive batches, and an update follows the last device's.
        """
        loop = self._loop
        if loop.update is None and loop.devices == 1:
            yield from (_Item("train", self._step, x, may_start_job=True) for x in self._audited(loop.loader))
            return
        for batch in self._audited(loop.loader):
            rank = taken // loop.batches_per_device
            taken += 1
            group = taken if taken >= loop.devices * loop.batches_per_device else 0
            # If one graph has both the batch and the update, the device need not store the gradients.
            if loop.devices == 1:
                yield _Item("train", self._accumulate, (batch, group), may_start_job=True, accumulated=taken - group)
            else:
                yield _Item("train", self._step, batch, rank, may_start_job=taken == 1)
                yield from [_Item("update", self._update, group)] if group else []
            taken -= group
        if taken:
            yield _Item("update", self._update, taken)

    def _step(self, batch: Any) -> dict[str, torch.Tensor]:
        return self.returned.convert(self._loop.step(batch), is_validation=False)

    def _accumulate(self, argument: tuple[Any, int]) -> dict[str, torch.Tensor]:
        batch, group = argument
        metrics = self._step(batch)
        if group:
            self._update(group)
        return metrics

    def _update(self, batches: int) -> dict[str, torch.Tensor]:
        if self._loop.update is not None:
            self._loop.update(batches)
        return {}

    def _enter_evaluation(self, _: None) -> dict[str, torch.Tensor]:
        modules = dict(self.steps.state.view.snapshot.instances(torch.nn.Module))
        self._evaluating = {path: module for path, module in modules.items() if module.training}
        enter_evaluation(modules.values())
        return {}

    def _validate(self, batch: Any) -> dict[str, torch.Tensor]:
        validate: Any = self._loop.validate
        tensors, _ = flatten(batch)
        size = next((len(x) for x in tensors if x.ndim), 1)  # Trainer and Lightning also take the first tensor's.
        with torch.no_grad():
            return self.returned.convert(validate(batch), is_validation=True, batch_size=size)

    def _leave_evaluation(self, _: None) -> dict[str, torch.Tensor]:
        leave_evaluation((self._evaluating or {}).values())
        self._evaluating = None
        return {}

    def _end_epoch(self, _: None) -> dict[str, torch.Tensor]:
        if self._loop.after_epoch is not None:
            self._loop.after_epoch()
        return {}

    def _check_that_it_trains(self) -> None:
        optimizers = self.steps.optimizers
        names = optimizers.never_updated()
        if names:
            warn(f"these parameters get no gradient in any step, so they will not be trained: {listed(names, 5)}")
        if self._header.first_stream and not optimizers.has_trained:
            raise InvalidInput(
                "the learning rate is 0 in every step, as at the end of the earlier run's schedule; set up a new one"
            )


def _length_of(loader: Any) -> int | None:
    try:
        return len(loader)
    except TypeError:
        return None
