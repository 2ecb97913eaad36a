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
_MIXINS = ("lightning.fabric.utilities.device_dtype_mixin", "lightning_fabric.utilities.device_dtype_mixin")
_SENTENCES = ("sentence_transformers.util", "sentence_transformers.util.environment")
_PEFT = ("peft.utils.other", "peft.utils", "peft")  # Each of these has prepare_model_for_kbit_training.


def patches_of_libraries(driver: Driver) -> dict[str, Patch]:
    """Returns the patches by the names of their modules."""
    loading = pretrained.Loading(driver)
    return {
        "accelerate.accelerator": library_devices.patch_accelerate,
        "accelerate.commands.launch": distributed.patch_accelerate_launch,
        "bitsandbytes.optim": functools.partial(substitutes.patch_bitsandbytes, driver),
        "diffusers.models.modeling_utils": library_devices.showing("ModelMixin"),
        "diffusers.pipelines.pipeline_utils": library_devices.showing("DiffusionPipeline"),
        "liger_kernel.transformers.monkey_patch": functools.partial(substitutes.patch_liger, driver),
        "torch.distributed": distributed.patch_process_groups,
        "torch.distributed.launcher.api": distributed.patch_torchrun,
        "torch.distributed.run": distributed.patch_torchrun_arguments,
        "torch.nn.parallel.distributed": distributed.patch_data_parallel,
        "transformers.modeling_utils": loading.patch_models,
        "transformers.pipelines.base": library_devices.patch_pipeline,
        "transformers.training_args": functools.partial(trainer.patch_arguments, driver),
        "transformers.utils.quantization_config": pretrained.patch_quantization_config,
        GENERATION: functools.partial(patch_generation, driver.session),
        TRANSFORMERS: functools.partial(trainer.patch_trainer, driver),
        **dict.fromkeys(LIGHTNING, functools.partial(lightning.patch_trainer, driver)),
        **dict.fromkeys(_FABRIC, lightning.patch_fabric),
        **dict.fromkeys(_MIXINS, library_devices.showing("_DeviceDtypeModuleMixin")),
        **dict.fromkeys(_SENTENCES, library_devices.patch_sentence_transformers),
        **dict.fromkeys(_PEFT, loading.patch_peft),
    }
