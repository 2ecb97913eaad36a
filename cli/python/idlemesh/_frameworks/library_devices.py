"""Gives the GPU to the libraries that would have chosen it, had they seen it, and shows their choice as CUDA's."""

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


def patch_accelerate(module: Any) -> None:
    wrap(module.Accelerator, "__init__", overriding(mixed_precision="no"))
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
