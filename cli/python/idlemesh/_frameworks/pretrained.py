"""Loads the models of transformers for the mesh, although the script has asked for what only a local GPU has."""

import functools
import weakref
from collections.abc import Callable
from contextlib import suppress
from importlib.metadata import PackageNotFoundError
from typing import Any

from .._base.errors import Unsupported
from .._base.patching import wrap
from .driver import Driver
from .library_devices import keep_layers

_QUANTIZING = ("quantization_config", "load_in_4bit", "load_in_8bit")


class Loading:
    """The patches for transformers and peft that load a model onto one device, without quantization."""

    def __init__(self, driver: Driver) -> None:
        self._driver = driver
        self._in_int8 = weakref.WeakSet[Any]()  # The script believes these models to be quantized.

    def patch_models(self, module: Any) -> None:
        """Replaces flash attention in a module of transformers, and makes from_pretrained load plain local models."""
        from . import flash_attention

        flash_attention.replace_in(module)
        keep_layers(module)
        load = module.PreTrainedModel.from_pretrained.__func__

        @functools.wraps(load)
        def load_for_mesh(kind: type, /, *args: Any, **kwargs: Any) -> Any:
            device_map = kwargs.pop("device_map", None)
            is_quantized = self._drop_quantization(kwargs)
            loaded = load(kind, *args, **kwargs)
            model = loaded[0] if isinstance(loaded, tuple) else loaded
            if is_quantized:
                self._in_int8.add(model)
            if _names_gpu(device_map) or is_quantized and device_map is None:
                model.to("cuda")
            return loaded

        module.PreTrainedModel.from_pretrained = classmethod(load_for_mesh)

    def _drop_quantization(self, arguments: dict[str, Any]) -> bool:
        """Removes the arguments that quantize a model while it is loaded, and reports whether there were any."""
        stored = getattr(arguments.get("config"), "quantization_config", None)
        if isinstance(stored, dict) and stored.get("quant_method") in ("bitsandbytes", "gptq", "awq"):
            raise Unsupported(
                f"the mesh cannot read weights that were saved by {stored['quant_method']}; load the original model, "
                "and pass --precision int8"
            )
        if stored is not None:  # The arguments then say how to dequantize.
            return False
        settings = [arguments.pop(name, None) for name in _QUANTIZING]
        if any(map(_quantizes, settings)):
            self._driver.use_int8()
            return True
        return False

    def patch_peft(self, module: Any) -> None:
        """Keeps prepare_model_for_kbit_training from converting a whole model to float32.

        In a model that really was quantized, it would convert only the few weights that are not.
        """

        def prepare(original: Callable[..., Any], /, model: Any, *args: Any, **kwargs: Any) -> Any:
            return model.requires_grad_(False) if model in self._in_int8 else original(model, *args, **kwargs)

        wrap(module, "prepare_model_for_kbit_training", prepare)


def _names_gpu(device_map: Any) -> bool:
    places = device_map.values() if isinstance(device_map, dict) else [device_map]
    return any(place is not None and str(place) not in ("cpu", "disk", "meta") for place in places)


def _quantizes(setting: Any) -> bool:
    """Reports whether an argument asks for quantization. A BitsAndBytesConfig may ask for neither 4 nor 8 bits."""
    if hasattr(setting, "load_in_4bit"):
        return bool(setting.load_in_4bit or setting.load_in_8bit)
    return setting is not None and setting is not False


def patch_quantization_config(module: Any) -> None:
    """Lets a script make a BitsAndBytesConfig without that package, whose version transformers 4 looks up."""

    def validate(original: Callable[[Any], None], config: Any) -> None:
        with suppress(PackageNotFoundError):
            original(config)

    wrap(module.BitsAndBytesConfig, "post_init", validate)
