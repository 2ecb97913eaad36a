"""Adapts the settings of a Lightning trainer, or of Fabric, to the mesh."""

import importlib
import math
from collections.abc import Callable
from typing import Any

from .._base.errors import Unsupported
from .._base.patching import wrap
from .driver import Driver

_CHECKPOINT_POSITION = 4  # This is the position of ckpt_path among the arguments of fit.


def patch_trainer(driver: Driver, module: Any) -> None:
    """Gives each new trainer one device, and connects it."""

    def initialize(original: Callable[..., None], trainer: Any, /, *args: Any, **kwargs: Any) -> None:
        original(trainer, *args, **_on_one_device(kwargs) | {"sync_batchnorm": False})
        _keep_16_bits(trainer.strategy.precision_plugin, kwargs.get("precision"))
        connect(driver, trainer)

    wrap(module.Trainer, "__init__", initialize)


def patch_fabric(module: Any) -> None:
    def initialize(original: Callable[..., None], fabric: Any, /, **kwargs: Any) -> None:
        original(fabric, **_on_one_device(kwargs))
        _keep_16_bits(fabric.strategy.precision, kwargs.get("precision"))

    wrap(module.Fabric, "__init__", initialize)


def _keep_16_bits(plugin: Any, precision: Any) -> None:
    """Makes a plugin for float32 ask for 16 bits in its forward passes, if the script's precision has them."""
    from .._capture.autocast import asking_for_half, half_type

    if "16" in str(precision):
        wrap(plugin, "forward_context", lambda _: asking_for_half(half_type(precision)))


def connect(driver: Driver, trainer: Any) -> None:
    """Makes a trainer's public methods run on the mesh. It may have been made for a local GPU."""
    if trainer.world_size > 1:
        raise Unsupported("the mesh cannot honour several devices: pass devices=1, and raise accumulate_grad_batches")
    precision = trainer.precision
    if "16" in precision:
        package = type(trainer.precision_plugin).__module__.partition(".plugins")[0]
        trainer.strategy.precision_plugin = importlib.import_module(f"{package}.plugins").Precision()
        _keep_16_bits(trainer.precision_plugin, precision)
    if driver.attachment.dry_run:  # The sanity check's quote would end the script before the training's.
        trainer.num_sanity_val_steps = 0
    if driver.is_child:
        return

    def fit(original: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        checkpoint = args[_CHECKPOINT_POSITION] if len(args) > _CHECKPOINT_POSITION else kwargs.get("ckpt_path")
        with driver.training(lambda: _steps_left(trainer), has_checkpoint=bool(checkpoint)):
            return original(*args, **kwargs)

    wrap(trainer, "fit", fit)
    for name in ("validate", "test", "predict"):
        wrap(trainer, name, driver.call)


def _steps_left(trainer: Any) -> int | None:
    """Returns the number of optimizer steps left, or None if that is unknown.

    It returns None for several optimizers too, because the quote covers only the step of the first.
    """
    total = trainer.estimated_stepping_batches
    if not 0 < total < math.inf or len(trainer.optimizers) > 1:
        return None
    return max(int(total - trainer.global_step), 1)


def _on_one_device(arguments: dict[str, Any]) -> dict[str, Any]:
    """Returns the arguments of a trainer without a process group and without its own mixed precision."""
    devices = arguments.get("devices")
    if isinstance(devices, str):
        devices = int(devices) if devices.isdigit() else devices.strip(",").split(",")
    count = devices if isinstance(devices, int) else len(devices or ())
    if count > 1 or arguments.get("num_nodes", 1) > 1:
        name = "devices" if count > 1 else "num_nodes"
        raise Unsupported(f"the mesh cannot honour {name}={arguments[name]}: pass 1, and raise accumulate_grad_batches")
    strategy = arguments.get("strategy", "auto")
    name = strategy if isinstance(strategy, str) else type(strategy).__name__
    if not name.lower().startswith(("auto", "ddp", "single")):  # On one device, these all compute the same.
        raise Unsupported(f"the mesh cannot honour the strategy {name}: leave it out")
    precision = {"precision": "32-true"} if "16" in str(arguments.get("precision")) else {}
    return arguments | precision | {"devices": 1, "strategy": "auto"}
