"""Refuses the settings of a transformers Trainer that the mesh cannot honour, before anything is paid."""

import inspect
from collections.abc import Iterator
from typing import Any

import transformers

from .._base.errors import Unsupported
from .._format.precision import INT8_ADVICE

_ARGUMENTS = (
    "deepspeed",
    "fsdp",
    "use_liger_kernel",
    "activation_offloading",
    "debug",
    "use_legacy_prediction_loop",
    "jit_mode_eval",
    "fp16_full_eval",
    "bf16_full_eval",
)
# These optimizers need CUDA, or change the weights outside their step.
_OPTIMIZERS = ("bit", "bnb", "paged", "apex", "lomo", "layerwise", "schedule_free")
_LOOPS = ("_inner_training_loop", "_run_epoch", "_clip_grad_norm", "_get_grad_norm")


def _problems(trainer: Any) -> Iterator[str]:
    args = trainer.args
    for name in _ARGUMENTS:
        if getattr(args, name, None):
            yield f"{name}: leave it out"
    optimizer = getattr(args.optim, "value", args.optim)
    if trainer.optimizer is None and any(word in optimizer for word in _OPTIMIZERS):
        yield f'optim="{optimizer}": use "adamw_torch"'
    if args.world_size > 1 or args.n_gpu > 1:
        yield "several local devices: start one process with use_cpu=True"
    if getattr(trainer.model, "is_quantized", False):
        yield "quantization_config: " + INT8_ADVICE
    for name in _LOOPS:
        if getattr(type(trainer), name, None) is not getattr(transformers.Trainer, name, None):
            yield f"{type(trainer).__name__}.{name}: use idlemesh.loop for a loop of your own"
    for callback in trainer.callback_handler.callbacks:
        for event in ("on_pre_optimizer_step", "on_optimizer_step", "on_substep_end"):
            module = getattr(getattr(callback, event, None), "__module__", "transformers.")
            if not module.startswith("transformers."):
                yield f"{type(callback).__name__}.{event}: it would see no gradients; use training_step or on_step_end"


def check(trainer: Any) -> None:
    hook = getattr(transformers.Trainer, "_maybe_log_save_evaluate", check)
    if list(inspect.signature(hook).parameters)[1:3] != ["tr_loss", "grad_norm"]:
        raise Unsupported(f"transformers {transformers.__version__} is not supported; install 4.57 or a version 5")
    problems = list(_problems(trainer))
    if problems:
        raise Unsupported("the mesh cannot honour these settings of the trainer:\n  " + "\n  ".join(problems))
