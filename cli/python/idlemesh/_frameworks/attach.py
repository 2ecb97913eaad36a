"""The public way to put a notebook or a framework's trainer on the mesh."""

import sys
from typing import TYPE_CHECKING, Any

from .._base.errors import InvalidInput
from .._base.options import JobOptions
from .._base.versions import check_torch
from .._format.precision import Precision
from . import lightning
from . import trainer as transformers_trainer
from .attachment import Attachment
from .driver import Driver
from .notebook import Notebook, attach_process
from .patches import LIGHTNING, TRANSFORMERS

if TYPE_CHECKING:
    from typing_extensions import Unpack


def attach(
    trainer: Any = None,
    *,
    precision: Precision = "float32",
    compare: bool = True,
    resume: str | None = None,
    **options: "Unpack[JobOptions]",
) -> Attachment:
    """Makes the mesh the GPU of this notebook or REPL, or only of one Trainer of transformers or Lightning.

    Without a trainer, the process keeps the mesh until it exits, as after `%load_ext idlemesh`. A later call changes
    the options that it names, such as max_total, and returns the same object.

    A trainer's Python all runs here. During each call of train, evaluate, predict, fit, validate or test, the model's
    tensors are on the mesh, and code that reads one waits for it. They are back on this machine when the call returns.

    Args:
        trainer: A Trainer of transformers, lightning or pytorch_lightning, or of a subclass, or None.
        precision: With "int8", large linear layers compute in 8-bit integers, and frozen weights are stored in 8 bits.
        compare: Whether to compare the first step with eager PyTorch before the upload.
        resume: The id of an earlier result, or one of its jobs. The trainer must be made as that one was, with the
            same seeds. It then gets the steps that were paid for at no cost, and trains the rest.
        **options: The flags of `meshctl submit`. The option max_total caps all jobs together.

    Returns:
        An object that keeps track of the jobs and of their cost.

    Raises:
        InvalidInput: The argument is no such trainer, or is attached already. Or resume has no trainer.
        Unsupported: The trainer has a setting that the mesh cannot honour, such as several devices.

    Example:
        >>> usage = idlemesh.attach(max_total=2)
        >>> trainer.train()
        >>> print(usage)
    """
    if trainer is None:
        if resume is not None:
            raise InvalidInput("only a trainer or a script can be continued; load a checkpoint instead of resume")
        return attach_process(options, precision, compare)
    if Notebook.current is not None:
        raise InvalidInput("the notebook has the mesh already, and so has each of its trainers; leave out the trainer")
    if not any(_is_trainer_of(module, trainer) for module in (TRANSFORMERS, *LIGHTNING)):
        raise InvalidInput(
            f"attach takes a Trainer of transformers or Lightning, not a {type(trainer)}; use idlemesh.loop"
        )
    if "predict" in vars(trainer):
        raise InvalidInput("the trainer is attached already; create a new one for other options")
    check_torch()
    driver = Driver(Attachment(options, precision, compare), resume)
    if _is_trainer_of(TRANSFORMERS, trainer):
        transformers_trainer.connect(driver, trainer)
    else:
        lightning.connect(driver, trainer)
    return driver.attachment


def load_ipython_extension(_: Any) -> None:
    """Runs for `%load_ext idlemesh`."""
    attach()


def _is_trainer_of(module: str, trainer: Any) -> bool:
    return isinstance(trainer, getattr(sys.modules.get(module), "Trainer", ()))
