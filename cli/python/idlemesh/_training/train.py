"""Trains a module with the usual loop."""

import functools
import inspect
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Literal

from .._base.errors import InvalidInput, Unsupported
from .._base.options import JobOptions
from .._base.versions import check_torch
from .._format.precision import Precision
from .run import Keep, Resumable, Run, roots_of_model

if TYPE_CHECKING:
    import torch
    from typing_extensions import Unpack

    from .epochs import Loop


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
    devices: int = 1,
    clip_grad_norm: float | None = None,
    validation: Iterable[Any] | None = None,
    keep: Keep = (),
    resume: Resumable | None = None,
    stream: bool = False,
    seed: int | None = None,
    precision: Precision = "float32",
    compare: bool = True,
    trace_every_step: bool = False,
    dry_run: bool = False,
    **options: "Unpack[JobOptions]",
) -> Run:
    """Submits a run that takes one optimizer step on loss_fn(model, batch) for each batch of the loader.

    It is a shorthand for loop. The loader and the scheduler run here, before the job starts.

    Args:
        model: The module, which trains in its current mode.
        loss_fn: A function of the model and a batch that returns the loss.
        optimizer: Any optimizer whose step needs no closure.
        loader: The batches.
        epochs: How often to go through the loader.
        scheduler: A learning-rate scheduler.
        scheduler_interval: Whether the scheduler advances after each optimizer step or after each epoch.
        accumulation_steps: The number of batches whose mean gradient makes one step. An epoch's last step averages the
            batches that remain.
        devices: The number of devices that train data-parallel. Each takes accumulation_steps batches for a step. For a
            model without batch statistics, devices=N gives the same bits as accumulation_steps=N.
        clip_grad_norm: The largest L2 norm of all gradients together.
        validation: Batches that run in evaluation mode after each epoch.
        keep: The checkpoints that the mesh keeps besides the latest: "epochs", the number of an epoch, or the best by a
            metric, as in "min val_loss" or "max val_accuracy". A list gives several.
        resume: An earlier run of the same objects, its ID, one of its checkpoints, or a file of Run.save. After a run
            that has finished, this call trains a further stage. Otherwise it must repeat that run's call, and skips
            the steps that were trained. It waits for a run that is still going on.
        stream: Upload the data while the run trains, with bounded storage. The loader then runs during Run.wait and
            Run.follow. If this process ends, the run pauses, and the same call with its ID as resume continues it.
        seed: The seed of dropout and other random operators. By default it comes from PyTorch's generator.
        precision: With "int8", large linear layers compute in 8-bit integers, and frozen weights are stored in 8 bits.
            That is faster and cheaper, and still gives the same bits on every device.
        compare: Whether to compare the first step with eager PyTorch before the upload.
        trace_every_step: Run the Python code for every step, and reuse no trace. That is slow, but also follows values
            that the package cannot see, such as a file's content.
        dry_run: Submit nothing, and return a run that has only its quote.
        **options: The flags of `meshctl submit`, such as max_total=5, timeout="8h" or min_vram="14GiB".

    Returns:
        The run, which goes on when this process ends.

    Raises:
        Unsupported: The model does something that the mesh cannot. The message has the source line.
        InvalidInput: An argument or an option is wrong.
        NoProvider: No provider could run the job.
        InsufficientFunds: The balance does not cover max_total, or the data exceeds the storage quota.

    Example:
        >>> run = idlemesh.train(model, lambda model, batch: model(**batch).loss, optimizer, loader, epochs=3)
        >>> run.wait()
    """
    check_torch()
    from .start import start

    training = Training(
        model=model,
        loss_fn=loss_fn,
        optimizer=optimizer,
        loader=loader,
        epochs=epochs,
        scheduler=scheduler,
        scheduler_interval=scheduler_interval,
        accumulation_steps=accumulation_steps,
        devices=devices,
        clip_grad_norm=clip_grad_norm,
        validation=validation,
        resume=resume,
        keep=keep,
        trace_every_step=trace_every_step,
        stream=stream,
        seed=seed,
        precision=precision,
        compare=compare,
        dry_run=dry_run,
        options=options,
    )
    return start(training.loop(), Run("", model, optimizer))


@dataclass
class Training:
    """The arguments of train."""

    model: Any
    loss_fn: Callable[[Any, Any], Any]
    optimizer: Any
    loader: Iterable[Any]
    epochs: int
    scheduler: Any
    scheduler_interval: str
    accumulation_steps: int
    devices: int
    clip_grad_norm: float | None
    validation: Iterable[Any] | None
    resume: Resumable | None
    keep: Keep
    trace_every_step: bool
    stream: bool
    seed: int | None
    precision: Precision
    compare: bool
    dry_run: bool
    options: Mapping[str, Any]

    def loop(self) -> "Loop":
        """Checks the arguments, and returns the loop for which they stand."""
        from .epochs import Loop

        self._check()
        steps_per_epoch = self.scheduler is not None and self.scheduler_interval == "epoch"
        return Loop(
            roots=roots_of_model(self.model, self.optimizer, self.scheduler) | {"loss_fn": self.loss_fn},
            step=self._backward,
            loader=self.loader,
            epochs=self.epochs,
            validate=self._loss,
            validation=self.validation,
            after_epoch=(lambda: self.scheduler.step()) if steps_per_epoch else None,
            seed=self.seed,
            precision=self.precision,
            compare=self.compare,
            dry_run=self.dry_run,
            options=self.options,
            is_train=True,
            resume=self.resume,
            keep=self.keep,
            trace_every_step=self.trace_every_step,
            stream=self.stream,
            devices=self.devices,
            update=self._update,
            batches_per_device=self.accumulation_steps,
        )

    @functools.cached_property
    def parameters(self) -> list[Any]:
        """The optimizer's parameters. They are cached, because a step that reads param_groups cannot be replayed."""
        return [p for group in self.optimizer.param_groups for p in group["params"]]

    @property
    def trained(self) -> list[Any]:
        return [parameter for parameter in self.parameters if parameter.requires_grad]

    def _check(self) -> None:
        import torch

        from .submission import require_count

        require_count("accumulation_steps", self.accumulation_steps)
        if not isinstance(self.optimizer, torch.optim.Optimizer):
            raise InvalidInput(f"train takes one optimizer, not a {type(self.optimizer).__name__}; use idlemesh.loop")
        if not self.trained:
            raise InvalidInput("no parameter of the optimizer requires a gradient")
        if self.scheduler_interval not in ("step", "epoch"):
            raise InvalidInput(f"scheduler_interval must be 'step' or 'epoch', not {self.scheduler_interval!r}")
        if self.scheduler is None:
            return
        if isinstance(self.scheduler, torch.optim.lr_scheduler.ReduceLROnPlateau):
            raise Unsupported("ReduceLROnPlateau needs the losses, but the schedule is computed before the run")
        if getattr(self.scheduler, "optimizer", self.optimizer).param_groups is not self.optimizer.param_groups:
            raise InvalidInput("the scheduler belongs to another optimizer; create it from the one that trains")
        try:
            inspect.signature(self.scheduler.step).bind()
        except TypeError:
            raise InvalidInput("the scheduler's step takes arguments; call it in a step of idlemesh.loop") from None

    def _loss(self, batch: Any) -> Any:
        import torch

        loss = self.loss_fn(self.model, batch)
        if not isinstance(loss, torch.Tensor) or loss.numel() != 1:
            raise InvalidInput("loss_fn must return a tensor with one element")
        return loss

    def _backward(self, batch: Any) -> Any:
        import torch

        with torch.enable_grad():
            loss = self._loss(batch)
        if not loss.requires_grad:
            raise InvalidInput("the loss does not depend on a parameter that requires a gradient")
        loss.backward()
        for untrained in set(self.model.parameters()).difference(self.parameters):
            untrained.grad = None  # Nothing would read or clear this gradient.
        return loss

    def _update(self, batches: int) -> None:
        """Takes an optimizer step on the mean of the gradients of some batches."""
        import torch

        for parameter in self.parameters:
            if parameter.grad is not None and batches > 1:
                parameter.grad = parameter.grad / batches
        if self.clip_grad_norm is not None:
            torch.nn.utils.clip_grad_norm_(self.parameters, self.clip_grad_norm)
        self.optimizer.step()
        self.optimizer.zero_grad(set_to_none=True)
        if self.scheduler is not None and self.scheduler_interval == "step":
            self.scheduler.step()
