"""Lists what the launcher changes in each library that a script imports."""

import functools
from typing import Any

from .._base.patching import Patch, overriding, wrap
from . import lightning, pretrained, substitutes, trainer
from .attach import LIGHTNING, TRANSFORMERS
from .driver import Driver
from .generation import GENERATION, patch_generation

_FABRIC = ("lightning.fabric.fabric", "lightning_fabric.fabric")
_PEFT = ("peft.utils.other", "peft.utils", "peft")  # Each of these has prepare_model_for_kbit_training.


def patches_of_libraries(driver: Driver) -> dict[str, Patch]:
    """Returns the patches by the names of their modules."""
    loading = pretrained.Loading(driver)
    return {
        "accelerate.accelerator": _patch_accelerator,
        "bitsandbytes.optim": functools.partial(substitutes.patch_bitsandbytes, driver),
        "liger_kernel.transformers.monkey_patch": functools.partial(substitutes.patch_liger, driver),
        "transformers.modeling_utils": loading.patch_models,
        "transformers.training_args": functools.partial(trainer.patch_arguments, driver),
        "transformers.utils.quantization_config": pretrained.patch_quantization_config,
        GENERATION: functools.partial(patch_generation, driver.session),
        TRANSFORMERS: functools.partial(trainer.patch_trainer, driver),
        **dict.fromkeys(LIGHTNING, functools.partial(lightning.patch_trainer, driver)),
        **dict.fromkeys(_FABRIC, lightning.patch_fabric),
        **dict.fromkeys(_PEFT, loading.patch_peft),
    }


def _patch_accelerator(module: Any) -> None:
    wrap(module.Accelerator, "__init__", overriding(mixed_precision="no", cpu=True))
