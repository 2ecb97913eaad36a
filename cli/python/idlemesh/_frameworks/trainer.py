"""Adapts the settings of a transformers Trainer to the mesh."""

from collections.abc import Callable
from typing import Any

from .._base.errors import Unsupported
from .._base.patching import wrap
from .._format.precision import INT8_ADVICE
from .driver import Driver
from .library_devices import autocast_in
from .substitutes import LIGER_NOTICE, notify_of_optimizer

# These settings would make the trainer itself use features of a local GPU.
_FOR_LOCAL_GPU = (
    "activation_offloading",
    "bf16",
    "bf16_full_eval",
    "dataloader_pin_memory",
    "fp16",
    "fp16_full_eval",
    "tf32",
    "torch_compile",
    "torch_compile_backend",
    "torch_compile_mode",
)
_FOR_SEVERAL_GPUS = ("deepspeed", "fsdp")
# The name of an optimizer that needs a local GPU has one of these words.
_GPU_OPTIMIZERS = ("bit", "bnb", "apex")


def patch_arguments(driver: Driver, module: Any) -> None:
    """Adapts each new TrainingArguments before it looks for a GPU."""

    def validate(original: Callable[[Any], None], arguments: Any) -> None:
        _adapt_arguments(driver, arguments)
        original(arguments)

    wrap(module.TrainingArguments, "__post_init__", validate)


def patch_trainer(driver: Driver, module: Any) -> None:
    """Connects each new trainer."""

    def initialize(original: Callable[..., None], trainer: Any, /, *args: Any, **kwargs: Any) -> None:
        original(trainer, *args, **kwargs)
        connect(driver, trainer)

    wrap(module.Trainer, "__init__", initialize)


def connect(driver: Driver, trainer: Any) -> None:
    """Makes a trainer's public methods run on the mesh. It may have been made for a local GPU."""
    _adapt_arguments(driver, trainer.args)
    _adapt_optimizer(driver, trainer)
    _replace_mixed_precision(trainer)
    if getattr(trainer.model, "is_quantized", False):
        raise Unsupported(f"the mesh cannot honour quantization_config: {INT8_ADVICE}")
    if trainer.args.world_size > 1 or trainer.args.n_gpu > 1:
        raise Unsupported("the mesh cannot honour several local devices: start one process with use_cpu=True")
    if driver.is_child:
        return

    def steps_left() -> int:
        return int(trainer.state.max_steps - trainer.state.global_step)

    def train(original: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        checkpoint = args[0] if args else kwargs.get("resume_from_checkpoint")
        with driver.training(steps_left, has_checkpoint=bool(checkpoint)):
            return original(*args, **kwargs)

    wrap(trainer, "train", train)
    for name in ("evaluate", "predict"):
        wrap(trainer, name, driver.call)


def _adapt_arguments(driver: Driver, arguments: Any) -> None:
    """Turns off the TrainingArguments that suit only a local GPU, and refuses those for several GPUs."""
    for name in _FOR_SEVERAL_GPUS:
        if getattr(arguments, name, None):
            raise Unsupported(f"the mesh cannot honour {name}: leave it out")
    if arguments.bf16 or arguments.fp16:
        arguments._half_precision = "bf16" if arguments.bf16 else "fp16"
    for name in _FOR_LOCAL_GPU:
        value = getattr(arguments, name, None)
        if value:
            setattr(arguments, name, False if value is True else None)
    if getattr(arguments, "use_liger_kernel", False):
        arguments.use_liger_kernel = False
        driver.notify(LIGER_NOTICE)
    arguments.logging_nan_inf_filter = False  # The filter would wait for the loss of every batch.
    if driver.attachment.dry_run:  # The quote for that evaluation would end the script before the one for the training.
        arguments.eval_on_start = False


def _adapt_optimizer(driver: Driver, trainer: Any) -> None:
    """Replaces an optimizer that needs a local GPU with a plain one of the same family, or raises Unsupported."""
    arguments = trainer.args
    name = getattr(arguments.optim, "value", arguments.optim)
    is_given = trainer.optimizer is not None or trainer.optimizer_cls_and_kwargs is not None
    if is_given or not any(word in name for word in _GPU_OPTIMIZERS):
        return
    family = name.removeprefix("paged_").partition("_")[0]
    if family == "lion":
        from .lion import Lion

        settings = {"lr": arguments.learning_rate, "betas": (arguments.adam_beta1, arguments.adam_beta2)}
        trainer.optimizer_cls_and_kwargs = Lion, settings
    elif family in ("adamw", "rmsprop"):
        arguments.optim = type(arguments.optim)("adamw_torch" if family == "adamw" else family)
    else:
        raise Unsupported(f'the mesh cannot honour optim="{name}": use "adamw_torch"')
    notify_of_optimizer(driver, name)


def _replace_mixed_precision(trainer: Any) -> None:
    """Gives an accelerator that exists already the mesh's 16 bits in place of its own mixed precision."""
    if hasattr(trainer.args, "mixed_precision"):
        trainer.args.mixed_precision = "no"
    accelerator = trainer.accelerator
    accelerator.native_amp = False
    accelerator.scaler = None
    accelerator.state._mixed_precision = "no"
    if hasattr(trainer.args, "_half_precision"):
        autocast_in(accelerator, trainer.args._half_precision)
