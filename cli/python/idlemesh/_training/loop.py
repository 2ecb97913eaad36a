"""Runs the body of the user's own training loop on the mesh."""

from collections.abc import Callable, Iterable, Mapping
from typing import TYPE_CHECKING, Any, TypeAlias

from .._base.errors import InvalidInput
from .._base.options import JobOptions
from .._base.versions import check_torch
from .._format.precision import Precision
from .run import Keep, Resumable, Run, StateArgument, roots_of_state

if TYPE_CHECKING:
    import torch
    from typing_extensions import Unpack

Metrics: TypeAlias = "Mapping[str, torch.Tensor | float] | torch.Tensor | float | None"


def loop(
    step: Callable[[Any], Metrics],
    loader: Iterable[Any],
    *,
    state: StateArgument,
    epochs: int = 1,
    devices: int = 1,
    validate: Callable[[Any], Metrics] | None = None,
    validation: Iterable[Any] | None = None,
    after_epoch: Callable[[], object] | None = None,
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
    """Submits a run that calls step for each batch of the loader.

    The loader and the Python code run here, before the job starts, and the tensors are computed on the mesh. The
    objects stay as they are until Run.wait or Run.load changes them.

    Args:
        step: The body of a training loop. It returns its metrics as a dict of numbers, or only its loss.
        loader: The batches. They may be tensors or arrays in any nesting of tuples, lists and mappings.
        state: The modules, optimizers, schedulers, tensors and other objects that the step changes.
        epochs: How often to go through the loader.
        devices: The number of devices that train data-parallel, each on one of that many consecutive batches. Their
            gradients are averaged when backward returns, and the rest of the step takes effect once for all of them.
        validate: A function that returns the metrics of a validation batch. It runs in evaluation mode and without
            gradients.
        validation: The batches that validate gets after each epoch.
        after_epoch: A function to call after each epoch and its validation, such as a scheduler's step.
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
        Unsupported: The step does something that the mesh cannot. The message has the source line.
        InvalidInput: An argument or an option is wrong.
        NoProvider: No provider could run the job.
        InsufficientFunds: The balance does not cover max_total, or the data exceeds the storage quota.

    Example:
        >>> def step(batch):
        ...     loss = model(**batch).loss
        ...     loss.backward()
        ...     optimizer.step()
        ...     optimizer.zero_grad()
        ...     return {"loss": loss}
        >>> run = idlemesh.loop(step, loader, state=[model, optimizer], epochs=3)
        >>> run.wait()
    """
    check_torch()
    from .epochs import Loop
    from .start import start

    functions = {"step": step, "validate": validate, "after_epoch": after_epoch}
    for name, function in functions.items():
        if not callable(function) and (function is not None or name == "step"):
            raise InvalidInput(f"{name} must be a function, not {type(function).__name__}")
    if (validate is None) != (validation is None):
        raise InvalidInput("validation needs both a function as validate and its batches as validation")
    roots = roots_of_state(state) | {name: function for name, function in functions.items() if function is not None}
    own = Loop(roots, step, loader, epochs, validate, validation, after_epoch, seed, compare, dry_run, options)
    own.resume, own.stream = resume, stream
    own.keep, own.trace_every_step = keep, trace_every_step
    own.precision = precision
    own.devices = devices
    return start(own, Run(""))
