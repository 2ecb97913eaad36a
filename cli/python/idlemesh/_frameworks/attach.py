"""The public way to put a framework's trainer on the mesh."""

import sys
from typing import TYPE_CHECKING, Any

from .._base.errors import InvalidInput
from .._base.options import JobOptions
from .._base.versions import check_torch
from .._format.precision import Precision
from .budget import Attachment
from .history import History

if TYPE_CHECKING:
    from typing_extensions import Unpack

# These modules define a class Trainer.
TRANSFORMERS = "transformers.trainer"
LIGHTNING = ("lightning.pytorch.trainer.trainer", "pytorch_lightning.trainer.trainer")


def attach(
    trainer: Any,
    *,
    precision: Precision = "float32",
    compare: bool = True,
    resume: str | None = None,
    **options: "Unpack[JobOptions]",
) -> Attachment:
    """Makes a Trainer of transformers or of Lightning train, evaluate and predict on the mesh.

    Its loop, its callbacks and its metrics still run here. Code that reads the weights waits for them.

    Args:
        trainer: A Trainer of transformers, lightning or pytorch_lightning, or an instance of a subclass.
        precision: With "int8", large linear layers compute in 8-bit integers, and frozen weights are stored in 8 bits.
        compare: Whether to compare the first step with eager PyTorch before the upload.
        resume: The id of an earlier result, or one of its jobs. The trainer must be made as that one was, with the
            same seeds. It then gets the steps that were paid for at no cost, and trains the rest.
        **options: The flags of `meshctl submit`. The option max_total caps all of the trainer's jobs together.

    Returns:
        An object that keeps track of the jobs and of their cost.

    Raises:
        InvalidInput: The argument is no such trainer, or is attached already.

    Example:
        >>> usage = idlemesh.attach(trainer, max_total=2)
        >>> trainer.train()
        >>> print(usage)
    """
    if not any(_is_trainer_of(module, trainer) for module in (TRANSFORMERS, *LIGHTNING)):
        raise InvalidInput(
            f"attach takes a Trainer of transformers or Lightning, not a {type(trainer)}; use idlemesh.loop"
        )
    check_torch()
    attachment = Attachment(options, precision, compare, history=History(resume))
    connect(trainer, attachment)
    return attachment


def _is_trainer_of(module: str, trainer: Any) -> bool:
    return isinstance(trainer, getattr(sys.modules.get(module), "Trainer", ()))


def connect(trainer: Any, attachment: Attachment) -> None:
    """Hooks into a trainer, without importing the other framework."""
    if _is_trainer_of(TRANSFORMERS, trainer):
        from .trainer import OnMesh

        OnMesh(trainer, attachment)
    else:
        from .lightning import hook_into

        hook_into(trainer, attachment)
