"""Lists what the launcher changes in each library that a script imports."""

import functools

from .._base.patching import Patch
from . import distributed, library_devices, lightning, pretrained, substitutes, trainer
from .driver import Driver
from .generation import GENERATION, patch_generation

# These modules define a class Trainer.
TRANSFORMERS = "transformers.trainer"
LIGHTNING = ("lightning.pytorch.trainer.trainer", "pytorch_lightning.trainer.trainer")

_FABRIC = ("lightning.fabric.fabric", "lightning_fabric.fabric")
_PEFT = ("peft.utils.other", "peft.utils", "peft")  # Each of these has prepare_model_for_kbit_training.


def patches_of_libraries(driver: Driver) -> dict[str, Patch]:
    """Returns the patches by the names of their modules."""
    loading = pretrained.Loading(driver)
    return {
        "accelerate.accelerator": library_devices.patch_accelerate,
        "accelerate.commands.launch": distributed.patch_accelerate_launch,
        "accelerate.state": library_devices.patch_accelerate_state,
        "bitsandbytes.optim": functools.partial(substitutes.patch_bitsandbytes, driver),
        "liger_kernel.transformers.monkey_patch": functools.partial(substitutes.patch_liger, driver),
        "torch.distributed": distributed.patch_process_groups,
        "torch.distributed.launcher.api": distributed.patch_torchrun,
        "torch.distributed.run": distributed.patch_torchrun_arguments,
        "torch.nn.parallel.distributed": distributed.patch_data_parallel,
        "transformers.integrations.hub_kernels": library_devices.patch_hub_kernels,
        "transformers.training_args": functools.partial(trainer.patch_arguments, driver),
        "transformers.utils.quantization_config": pretrained.patch_quantization_config,
        "triton.backends": library_devices.patch_triton,
        "triton.runtime.driver": library_devices.patch_triton_driver,
        library_devices.IMPORT_UTILS: library_devices.hide_kernels,
        library_devices.MODELING_UTILS: loading.patch_models,
        GENERATION: functools.partial(patch_generation, driver.session),
        TRANSFORMERS: functools.partial(trainer.patch_trainer, driver),
        **dict.fromkeys(LIGHTNING, functools.partial(lightning.patch_trainer, driver)),
        **dict.fromkeys(_FABRIC, lightning.patch_fabric),
        **dict.fromkeys(_PEFT, loading.patch_peft),
    }
