"""Gives the GPU to the libraries that would have chosen it, had they seen it, and shows their choice as CUDA's."""

import inspect
import os
import sys
from collections.abc import Callable
from typing import Any

from .._base.patching import overriding, wrap
from .._base.source import is_users


def gpu() -> Any:
    """Returns the GPU as libraries know it. The launcher must not import PyTorch before the script does."""
    from .._device.names import GPU

    return GPU


def show_device(kind: Any, choose: Callable[[Any, Any], Any] = lambda _, device: device) -> None:
    """Makes a class's property device report the GPU to the user's files as its tensors do.

    The function choose gets an instance and the device that the original property reports, and returns the device.
    """
    from .._device.names import CUDA, GPU

    original = kind.device

    def device(instance: Any) -> Any:
        chosen = choose(instance, original.fget(instance))
        return CUDA if chosen == GPU and is_users(sys._getframe(1).f_code.co_filename) else chosen

    kind.device = property(device, original.fset, doc=original.__doc__)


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
    module.PartialState.default_device = property(lambda _: gpu())
    show_device(module.Accelerator)


def patch_pipeline(module: Any) -> None:
    """Patches the pipelines of transformers, which take the first GPU unless they are given a device."""

    def initialize(original: Callable[..., None], pipeline: Any, /, *args: Any, **kwargs: Any) -> None:
        device = kwargs.get("device")
        is_gpu = device is None or device != -1 and str(device) not in ("cpu", "meta")
        original(pipeline, *args, **kwargs | {"device": gpu() if is_gpu else device})

    wrap(module.Pipeline, "__init__", initialize)


def patch_sentence_transformers(module: Any) -> None:
    if hasattr(module, "get_device_name"):
        wrap(module, "get_device_name", lambda _: str(gpu()))


def showing(name: str) -> Callable[[Any], None]:
    """Returns a patch that calls show_device for one class of a module."""
    return lambda module: show_device(getattr(module, name))
