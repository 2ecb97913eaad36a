"""Refuses the settings of a Lightning trainer that the mesh cannot honour, before anything is paid."""

import inspect
from collections.abc import Iterator
from typing import Any

from .._base.errors import Unsupported
from .._format.precision import INT8_ADVICE
from .lightning_steps import package_of

_OLDEST, _NEXT_MAJOR = (2, 2), (3, 0)
_GRADIENT_HOOKS = ("on_before_backward", "on_after_backward", "on_before_optimizer_step")


def _overrides(x: Any, base: type, name: str) -> bool:
    return getattr(getattr(x, name), "__func__", None) is not getattr(base, name)


def _problems(trainer: Any, package: Any) -> Iterator[str]:
    model, strategy, plugin = trainer.lightning_module, trainer.strategy, trainer.precision_plugin
    if type(strategy) is not package.strategies.SingleDeviceStrategy:
        yield f"{type(strategy).__name__}: leave out strategy, and pass devices=1"
    if strategy.root_device.type != "cpu":
        yield 'a local GPU: pass accelerator="cpu"'
    if isinstance(plugin, package.plugins.BitsandbytesPrecision):
        yield "BitsandbytesPrecision: " + INT8_ADVICE
    elif type(plugin) not in (package.plugins.Precision, package.plugins.MixedPrecision):
        yield f'precision="{plugin.precision}": leave it out, because the mesh computes in float32'
    for name in ("training_step", "validation_step", "test_step", "predict_step"):
        step = getattr(model, name)
        if step is not None and "dataloader_iter" in inspect.signature(step).parameters:
            yield f"{name}(dataloader_iter): take a batch"
    if trainer.training:
        yield from _training_problems(trainer, package)


def _training_problems(trainer: Any, package: Any) -> Iterator[str]:
    model = trainer.lightning_module
    if _overrides(model, package.LightningModule, "optimizer_zero_grad"):
        yield f"{type(model).__name__}.optimizer_zero_grad: leave it out, because each update sets the gradients to None"
    if getattr(trainer, "_val_check_time_interval", None) is not None:
        yield "val_check_interval as a time: give a number of batches, because the loop runs ahead of the mesh"
    for optimizer in trainer.optimizers:
        closure = inspect.signature(type(optimizer).step).parameters.get("closure")
        if not optimizer.param_groups:
            yield "configure_optimizers without an optimizer: return one"
        elif closure and closure.default is closure.empty or type(optimizer).__module__.startswith("bitsandbytes"):
            yield f"{type(optimizer).__name__}: use an optimizer such as AdamW"
    for callback in trainer.callbacks:
        name = type(callback).__name__
        if isinstance(callback, package.callbacks.StochasticWeightAveraging):
            yield f"{name}: average the weights in on_train_epoch_end"
        for hook in _GRADIENT_HOOKS:
            if _overrides(callback, package.Callback, hook):
                yield f"{name}.{hook}: it would see no gradients; move it to the LightningModule"


def check(trainer: Any) -> None:
    package = package_of(trainer)
    if not _OLDEST <= tuple(map(int, package.__version__.split(".")[:2])) < _NEXT_MAJOR:
        raise Unsupported(f"Lightning {package.__version__} is not supported; install 2.2 or a later version 2")
    problems = list(_problems(trainer, package))
    if problems:
        raise Unsupported("the mesh cannot honour these settings of the trainer:\n  " + "\n  ".join(problems))
