"""Goes through the epochs of a training loop, and turns each batch into a sample of a job."""

import itertools
import numbers
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any, NamedTuple

import torch

from .._base.errors import InvalidInput, warn
from .._capture.function import Batch, Function
from .._capture.placeholder import refuse
from .._capture.state import State
from .._client.jobs import progress_bar
from .._format.contract import EVERY_RANK
from .._format.metrics import VALIDATION_PREFIX
from .._format.precision import Precision
from .job_files import TrainingJob
from .loaders import accelerated
from .steps import Phase, Steps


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
    """Whether train has made the loop, which then ignores existing gradients and freezes Python values."""
    resume: str | None = None
    """The ID of the run from whose final state this one continues."""
    stream: bool = False
    precision: Precision = "float32"
    devices: int = 1
    update: Callable[[int], Any] | None = None
    """With several devices, applies the summed gradients of the given number of batches."""
    batches_per_device: int = 1
    """The number of batches that each device takes before an update."""

    @property
    def length(self) -> int | None:
        """The number of training batches, if the loader knows it."""
        try:
            return len(self.loader) * self.epochs  # type: ignore[arg-type]
        except TypeError:
            return None


class _Item(NamedTuple):
    """A call of one of the loop's functions."""

    phase: Phase
    function: Function
    argument: Any
    rank: int = EVERY_RANK
    may_start_job: bool = False


class Schedule:
    """The samples of a run, which may be spread over several jobs. The state must be borrowed for each use."""

    def __init__(self, loop: Loop, state: State) -> None:
        self.steps = Steps(state, loop.compare, freezes=loop.is_train)
        self.samples = 0
        """The number of samples so far."""
        self.trained = 0
        """The number of those that are training batches."""
        self.is_finished = False
        self._loop = loop
        self._updates = 0
        self._items = self._all_items([module for _, module in state.view.snapshot.instances(torch.nn.Module)])
        self._held: list[_Item] = []  # the item before which the last call of fill has stopped

    def fill(self, job: TrainingJob | None, is_full: Callable[[], bool] = bool) -> None:
        """Adds samples to a job until it is full or the run ends. Without a job, they are skipped."""
        held, self._held = self._held, []
        options = {"total": self._loop.length, "initial": self.trained, "unit": "step", "leave": False}
        with progress_bar(True, desc="preparing", **options) as bar:
            for item in itertools.chain(held, self._items):
                if item.may_start_job and is_full():
                    self._held = [item]
                    return
                self._take(item, job)
                bar.update(item.phase == "train")
        self.steps.note_outside_changes()
        self.is_finished = True
        _warn_of_idle_parameters(self.steps.hosts.never_updated())

    def _take(self, item: _Item, job: TrainingJob | None) -> None:
        batch = Batch.of(item.argument)
        step = self.steps.take(item.phase, item.function, batch)
        if step is None:
            return
        if job is not None:  # Updates are not counted, so that dropout draws the same numbers on any number of devices.
            job.add(step, batch, item.rank, self.samples - self._updates)
        self.samples += 1
        self.trained += item.phase == "train"
        self._updates += item.phase == "update"

    def _all_items(self, modules: list[torch.nn.Module]) -> Iterator[_Item]:
        loop = self._loop
        for epoch in range(1, loop.epochs + 1):
            before = self.samples
            yield from self._training_items()
            if self.samples == before:
                raise InvalidInput(f"the loader has no batches in epoch {epoch}; a generator lasts for one epoch")
            if loop.validate is not None and loop.validation is not None:
                before = self.samples
                evaluate = _evaluating(loop.validate, modules)
                for rank, batch in zip(itertools.cycle(range(loop.devices)), accelerated(loop.validation)):
                    yield _Item("validation", evaluate, batch, rank, may_start_job=rank == 0)
                if self.samples == before:
                    raise InvalidInput(f"there are no validation batches in epoch {epoch}; pass a list or a loader")
            if loop.after_epoch is not None:
                yield _Item("epoch", self._end_epoch, None)

    def _update(self, batches: int) -> dict[str, torch.Tensor]:
        if self._loop.update is not None:
            self._loop.update(batches)
        return {}

    def _end_epoch(self, _: None) -> dict[str, torch.Tensor]:
        if self._loop.after_epoch is not None:
            self._loop.after_epoch()
        return {}

    def _training_items(self) -> Iterator[_Item]:
        """Yields one epoch. With several devices, each takes consecutive batches, and an update follows the last."""
        loop = self._loop

        def step(batch: Any) -> dict[str, torch.Tensor]:
            return _metrics(loop.step(batch), "")

        if loop.update is None:
            yield from (_Item("train", step, batch, may_start_job=True) for batch in accelerated(loop.loader))
            return
        taken = 0
        for batch in accelerated(loop.loader):
            yield _Item("train", step, batch, taken // loop.batches_per_device, may_start_job=taken == 0)
            taken += 1
            if taken == loop.devices * loop.batches_per_device:
                yield _Item("update", self._update, taken)
                taken = 0
        if taken:
            yield _Item("update", self._update, taken)


def _evaluating(validate: Callable[[Any], Any], modules: list[torch.nn.Module]) -> Function:
    def function(batch: Any) -> dict[str, torch.Tensor]:
        modes = [module.training for module in modules]
        inner = {child for module in modules for child in module.children()}
        for module in modules:
            if module not in inner:
                module.eval()
        try:
            with torch.no_grad():
                return _metrics(validate(batch), VALIDATION_PREFIX)
        finally:
            for module, mode in zip(modules, modes):
                module.training = mode

    return function


def _metrics(result: Any, prefix: str) -> dict[str, torch.Tensor]:
    """Converts what a step returns. A single number is the loss."""
    if result is None:
        return {}
    metrics = {}
    for name, value in (result if isinstance(result, Mapping) else {"loss": result}).items():
        if not isinstance(name, str) or not name.isprintable():
            raise InvalidInput(f"the name of a metric must be one line of text, not {name!r}")
        if isinstance(value, numbers.Real):
            value = torch.full((), float(value))
        if not isinstance(value, torch.Tensor) or value.numel() != 1:
            kind = f"shape {list(value.shape)}" if isinstance(value, torch.Tensor) else f"type {type(value).__name__}"
            refuse(f"a step must return a number or a dict of numbers, but {name} has {kind}")
        metrics[name if name.startswith(prefix) else prefix + name] = value.detach()
    return metrics


def _warn_of_idle_parameters(names: list[str]) -> None:
    if names:
        more = f" and {len(names) - 5} more" if len(names) > 5 else ""
        warn(f"these parameters get no gradient in any step, so they will not be trained: {', '.join(names[:5])}{more}")
