"""Keeps libraries from using what only a local GPU has, although they see the script's GPU."""

import functools
import inspect
import os
import re
import sys
from collections.abc import Callable
from contextlib import ExitStack
from typing import Any

from .._base.patching import assign, overriding, wrap

IMPORT_UTILS = "transformers.utils.import_utils"
MODELING_UTILS = "transformers.modeling_utils"

# With these functions, transformers chooses between its own layers and the kernels of Triton or of a CUDA extension.
_KERNEL_CHECKS = re.compile(r"is_(triton|flash_attn_\d|flash_linear_attention|mamba_(2_)?ssm|causal_conv1d)_available")
_DEVICE_CHECKS = re.compile(r"is_.*(cuda|gpu|bf16|tf32).*")


def hide_kernels(module: Any) -> None:
    """Changes the checks also in the modules that a notebook has imported already."""
    is_available = functools.cache(lambda *_, **__: False)
    names = list(filter(_KERNEL_CHECKS.fullmatch, vars(module)))
    for user in [x for name, x in list(sys.modules.items()) if x and name.partition(".")[0] == "transformers"]:
        vars(user).update({name: is_available for name in names if name in vars(user)})


def keep_layers(module: Any, undo: ExitStack | None = None) -> None:
    """Keeps transformers from replacing the layers of a model on the GPU by CUDA kernels that it would download."""
    if hasattr(module, "kernelize"):
        assign(module, "kernelize", lambda *_, **__: None, undo)


def patch_hub_kernels(module: Any) -> None:
    module.lazy_load_kernel = lambda *_, **__: None
    devices = getattr(module, "_PACKAGE_SUPPORTED_DEVICES", {})
    devices.update(dict.fromkeys(devices, ()))


def forget_devices() -> None:
    """Clears what transformers has cached about the machine's devices, which change with the session."""
    functions = vars(sys.modules[IMPORT_UTILS]) if IMPORT_UTILS in sys.modules else {}
    for name in filter(_DEVICE_CHECKS.fullmatch, functions):
        getattr(functions[name], "cache_clear", lambda: None)()


def patch_triton(module: Any) -> None:
    """Patches triton.backends, whose drivers look for a local GPU by themselves."""
    for backend in module.backends.values():
        backend.driver.is_active = staticmethod(lambda: False)


def patch_triton_driver(module: Any) -> None:
    from .local_driver import refusing

    module._create_driver = refusing("a Triton kernel")


def patch_accelerate_state(module: Any) -> None:
    module.check_cuda_p2p_ib_support = lambda: True  # The original runs nvidia-smi.


def autocast_in(accelerator: Any, precision: str) -> None:
    """Makes an accelerator without mixed precision ask for 16 bits wherever one with it would use autocast."""
    from .._capture.autocast import AUTOCAST_MODULES, asking_for_half, half_type

    dtype = half_type(precision)

    def prepare(original: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        model = original(*args, **kwargs)
        AUTOCAST_MODULES[model] = dtype
        return model

    def autocast(_: Any, autocast_handler: Any = None) -> Any:
        return asking_for_half(dtype, autocast_handler is None or autocast_handler.enabled)

    wrap(accelerator, "prepare_model", prepare)
    wrap(accelerator, "autocast", autocast)


def patch_accelerate(module: Any) -> None:
    def initialize(original: Callable[..., None], accelerator: Any, /, *args: Any, **kwargs: Any) -> None:
        given = inspect.signature(original).bind(accelerator, *args, **kwargs).arguments.get("mixed_precision")
        overriding(mixed_precision="no")(original, accelerator, *args, **kwargs)
        precision = str(given or os.environ.get("ACCELERATE_MIXED_PRECISION"))
        if "16" in precision:
            autocast_in(accelerator, precision)

    wrap(module.Accelerator, "__init__", initialize)
