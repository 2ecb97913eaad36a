"""Trains a module on the mesh."""

import itertools
import numbers
import statistics
import tempfile
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal

from ._errors import Error, InvalidInput
from ._jobs import Job, Quote, quote, submit
from ._samples import StepKind, load

if TYPE_CHECKING:
    import torch

_SCHEDULER_STEPS = "scheduler-steps"  # the label that tells another process how far to advance its scheduler


class Run(Job):
    """A training job.

    Another process picks it up with Run(id, model, optimizer, scheduler), where all three are as they were before it.
    """

    def __init__(
        self,
        id: str,
        model: "torch.nn.Module",
        optimizer: "torch.optim.Optimizer | None" = None,
        scheduler: "torch.optim.lr_scheduler.LRScheduler | None" = None,
    ) -> None:
        super().__init__(id)
        self.model, self.optimizer = model, optimizer
        self._scheduler, self._loaded = scheduler, False
        self.configuration: Mapping[str, Any] = {}
        """The run's entry in the list of a sweep."""
        self._restore_schedule: Callable[[], None] | None = None
        self.quote: Quote | None = None
        """The quote from before the submission, in the process that submitted the run."""
        self.losses: list[float] = []
        """The loss of each training batch, after wait."""
        self.validation_losses: list[float] = []
        """The mean loss of the validation batches after each epoch, after wait."""

    def wait(self, *, progress: bool = True) -> dict[str, Any]:
        """Waits for the run, and copies the trained state into the model and the optimizer.

        If the run has failed or was cancelled, the scheduler goes back to where the run started.
        """
        from ._steps import advance, load_state

        try:
            status = super().wait(progress=progress)
        except Error:
            if self._restore_schedule is not None and self.status()["ended"] is not None and not self._loaded:
                self._restore_schedule()
                self._restore_schedule = None
            raise
        if not self._loaded:
            scheduler_steps = int((status["labels"] or {}).get(_SCHEDULER_STEPS, 0))
            if self._scheduler is not None and not scheduler_steps:
                raise InvalidInput(f"{self.id} has no record of a scheduler; pick it up without one")
            with tempfile.TemporaryDirectory(prefix="idlemesh-") as temporary:
                outputs = self.download(temporary)
                updates = self._read_losses(outputs / "loss")
                load_state(outputs / "model.onnx.state", self.model, self.optimizer, updates)
            advance(self._scheduler, scheduler_steps)
            self._loaded = True
        return status

    def _read_losses(self, directory: Path) -> int:
        """Sets the losses, and returns the number of optimizer steps."""
        reports = [load(path).tolist() for path in sorted(directory.glob("*.npy"))]
        self.losses = [loss for loss, kind in reports if kind != StepKind.VALIDATION]
        stretches = (group for kind, group in itertools.groupby(reports, lambda r: r[1]) if kind == StepKind.VALIDATION)
        self.validation_losses = [statistics.fmean(loss for loss, _ in stretch) for stretch in stretches]
        return sum(kind == StepKind.UPDATE for _, kind in reports)


def train(
    model: "torch.nn.Module",
    loss_fn: Callable[[Any, Any], "torch.Tensor"],
    optimizer: "torch.optim.Optimizer",
    loader: Iterable[Any],
    *,
    epochs: int = 1,
    scheduler: "torch.optim.lr_scheduler.LRScheduler | None" = None,
    scheduler_interval: Literal["step", "epoch"] = "step",
    accumulation_steps: int = 1,
    clip_grad_norm: float | None = None,
    validation: Iterable[Any] | None = None,
    seed: int | None = None,
    **options: Any,
) -> Run:
    """Submits a training loop, which takes one optimizer step on loss_fn(model, batch) for each batch of the loader.

    With accumulation_steps, a step uses the mean gradient of that many batches, or of the rest of the epoch.

    The loader and the scheduler run here, before the job starts. The model trains in its current mode, and is validated
    after each epoch in evaluation mode. The seed is that of dropout and other random operators, and by default comes from
    PyTorch's generator. The options are those of submit.
    """
    with prepared(
        model,
        loss_fn,
        optimizer,
        loader,
        epochs,
        scheduler,
        scheduler_interval,
        accumulation_steps,
        clip_grad_norm,
        validation,
        seed,
        options,
    ) as start:
        return start({})


@contextmanager
def prepared(
    model: "torch.nn.Module",
    loss_fn: Callable[[Any, Any], "torch.Tensor"],
    optimizer: "torch.optim.Optimizer",
    loader: Iterable[Any],
    epochs: int,
    scheduler: "torch.optim.lr_scheduler.LRScheduler | None",
    scheduler_interval: str,
    accumulation_steps: int,
    clip_grad_norm: float | None,
    validation: Iterable[Any] | None,
    seed: int | None,
    options: Mapping[str, Any],
) -> Iterator[Callable[[Mapping[str, Any]], Run]]:
    """Traces and quotes a run, and yields a function that submits it with a configuration as its labels.

    The arguments are those of train. An exception sets the scheduler back.
    """
    from ._steps import Steps, saved_schedule

    for name, count in (("epochs", epochs), ("accumulation_steps", accumulation_steps)):
        if not isinstance(count, numbers.Integral) or count < 1:
            raise InvalidInput(f"{name} must be an integer of at least 1, not {count!r}")
    if scheduler_interval not in ("step", "epoch"):
        raise InvalidInput(f"scheduler_interval must be 'step' or 'epoch', not {scheduler_interval!r}")
    if getattr(scheduler, "optimizer", optimizer) is not optimizer:
        raise InvalidInput("the scheduler belongs to another optimizer; create it from the one that trains")
    restore_schedule, per_epoch = saved_schedule(optimizer, scheduler), scheduler_interval == "epoch"

    def start(configuration: Mapping[str, Any]) -> Run:
        labels = {**configuration, **_labels(options.get("label"))}
        if scheduler is not None:
            labels[_SCHEDULER_STEPS] = epochs if per_epoch else steps.updates
        run = Run(submit(file, inputs=steps.samples.inputs, **{**options, "label": labels}).id, model, optimizer)
        run.configuration, run.quote, run._restore_schedule = configuration, quoted, restore_schedule
        return run

    with tempfile.TemporaryDirectory(prefix="idlemesh-") as temporary:
        try:
            steps = Steps(model, loss_fn, optimizer, Path(temporary), clip_grad_norm, seed, accumulation_steps)
            steps.add_epochs(loader, epochs, validation, scheduler, per_epoch)
            file = steps.program.save(["loss"])
            quoted = quote(file, inputs=steps.samples.inputs, **options)
            yield start
        except BaseException:
            restore_schedule()
            raise


def _labels(option: Mapping[str, Any] | Iterable[str] | None) -> Mapping[str, Any]:
    """Returns the label option as a mapping. It may also be one KEY=VALUE or several."""
    if option is None or isinstance(option, Mapping):
        return option or {}
    return dict(text.partition("=")[::2] for text in ([option] if isinstance(option, str) else option))
