"""Trains a module on the mesh."""

import itertools
import statistics
import tempfile
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal

from ._errors import Error, InvalidInput
from ._jobs import Job, Quote, quote, submit
from ._samples import load

if TYPE_CHECKING:
    import torch


class Run(Job):
    """A training job. Another process picks it up with Run(id, model, optimizer), where both are as they were before it."""

    def __init__(self, id: str, model: "torch.nn.Module", optimizer: "torch.optim.Optimizer | None" = None) -> None:
        super().__init__(id)
        self._model, self._optimizer, self._loaded = model, optimizer, False
        self._restore_schedule: Callable[[], None] | None = None
        self.quote: Quote | None = None
        """The quote from before the submission, in the process that submitted the run."""
        self.losses: list[float] = []
        """The loss of each training step, after wait."""
        self.validation_losses: list[float] = []
        """The mean loss of the validation batches after each epoch, after wait."""

    def wait(self, *, progress: bool = True) -> dict[str, Any]:
        """Waits for the run, and copies the trained state into the model and the optimizer.

        If the run has failed or was cancelled, the scheduler goes back to where the run started.
        """
        from ._steps import load_state

        try:
            status = super().wait(progress=progress)
        except Error:
            if self._restore_schedule is not None and self.status()["ended"] is not None and not self._loaded:
                self._restore_schedule()
                self._restore_schedule = None
            raise
        if not self._loaded:
            with tempfile.TemporaryDirectory(prefix="idlemesh-") as temporary:
                outputs = self.download(temporary)
                self._read_losses(outputs / "loss")
                load_state(outputs / "model.onnx.state", self._model, self._optimizer, len(self.losses))
            self._loaded = True
        return status

    def _read_losses(self, directory: Path) -> None:
        reports = [load(path).tolist() for path in sorted(directory.glob("*.npy"))]
        self.losses = [loss for loss, training in reports if training]
        stretches = (list(group) for training, group in itertools.groupby(reports, lambda r: r[1]) if not training)
        self.validation_losses = [statistics.fmean(loss for loss, _ in stretch) for stretch in stretches]


def train(
    model: "torch.nn.Module",
    loss_fn: Callable[[Any, Any], "torch.Tensor"],
    optimizer: "torch.optim.Optimizer",
    loader: Iterable[Any],
    *,
    epochs: int = 1,
    scheduler: "torch.optim.lr_scheduler.LRScheduler | None" = None,
    scheduler_interval: Literal["step", "epoch"] = "step",
    clip_grad_norm: float | None = None,
    validation: Iterable[Any] | None = None,
    seed: int | None = None,
    **options: Any,
) -> Run:
    """Submits a training loop, which takes one optimizer step on loss_fn(model, batch) for each batch of the loader.

    The loader and the scheduler run here, before the job starts. The model trains in its current mode, and is validated
    after each epoch in evaluation mode. The seed is that of dropout and other random operators, and by default comes from
    PyTorch's generator. The options are those of submit.
    """
    from ._steps import Steps, saved_schedule

    if epochs < 1 or scheduler_interval not in ("step", "epoch"):
        raise InvalidInput("epochs must be at least 1, and scheduler_interval 'step' or 'epoch'")
    restore_schedule = saved_schedule(optimizer, scheduler)
    with tempfile.TemporaryDirectory(prefix="idlemesh-") as temporary:
        try:
            steps = Steps(model, loss_fn, optimizer, Path(temporary), clip_grad_norm, seed)
            steps.add_epochs(loader, epochs, validation, scheduler, scheduler_interval == "epoch")
            file = steps.program.save(["loss"])
            quoted = quote(file, inputs=steps.samples.inputs, **options)
            run = Run(submit(file, inputs=steps.samples.inputs, **options).id, model, optimizer)
        except BaseException:
            restore_schedule()
            raise
    run.quote, run._restore_schedule = quoted, restore_schedule
    return run
