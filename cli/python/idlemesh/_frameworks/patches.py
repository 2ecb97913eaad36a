"""Makes transformers and Lightning attach each new trainer, and accept settings that were meant for a local GPU.

A module is patched when the script imports it, because scripts set environment variables before their imports.
"""

import functools
import importlib.util
from collections.abc import Callable
from importlib.machinery import ModuleSpec
from typing import Any

from .._base.errors import Unsupported
from .._base.versions import check_torch
from .._format.precision import INT8_ADVICE
from .attach import LIGHTNING, TRANSFORMERS, connect
from .budget import Attachment

# These settings change only the speed or the precision of a local GPU.
_FOR_LOCAL_GPU = ("bf16", "fp16", "tf32", "bf16_full_eval", "fp16_full_eval", "torch_compile", "dataloader_pin_memory")


class Patches:
    """A finder for sys.meta_path."""

    def __init__(self, attachment: Attachment) -> None:
        self.has_trainer = False
        self._attachment = attachment
        self._is_finding = self._is_on_cpu = False
        self._patches: dict[str, Callable[[Any], None]] = {
            **dict.fromkeys((TRANSFORMERS, *LIGHTNING), self._patch_trainer),
            "transformers.training_args": _patch_arguments,
            "transformers.modeling_utils": _patch_loading,
        }

    def find_spec(self, name: str, *_: Any, **__: Any) -> ModuleSpec | None:
        if name not in self._patches or self._is_finding:
            return None
        self._is_finding = True
        try:
            spec = importlib.util.find_spec(name)
        finally:
            self._is_finding = False
        if spec is None or spec.loader is None:
            return spec
        execute = spec.loader.exec_module

        def execute_and_patch(module: Any) -> None:
            execute(module)
            self._patches[name](module)

        vars(spec.loader)["exec_module"] = execute_and_patch
        return spec

    def _patch_trainer(self, module: Any) -> None:
        check_torch()
        from .._capture.environment import OnCPU

        if not self._is_on_cpu:
            OnCPU().__enter__()  # type: ignore[no-untyped-call, unused-ignore]  # The mode lasts as long as the script.
        self._is_on_cpu = True
        initialize = module.Trainer.__init__

        @functools.wraps(initialize)
        def initialize_and_attach(trainer: Any, *args: Any, **kwargs: Any) -> None:
            if module.__name__ in LIGHTNING:
                kwargs = _lightning_on_cpu(kwargs)
            initialize(trainer, *args, **kwargs)
            connect(trainer, self._attachment)
            self.has_trainer = True

        module.Trainer.__init__ = initialize_and_attach


def _lightning_on_cpu(arguments: dict[str, Any]) -> dict[str, Any]:
    """Returns the arguments of a Lightning trainer for a machine without a GPU."""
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
    return arguments | precision | {"accelerator": "cpu", "devices": 1, "strategy": "auto", "sync_batchnorm": False}


def _patch_arguments(module: Any) -> None:
    validate = module.TrainingArguments.__post_init__

    def validate_for_cpu(arguments: Any) -> None:
        vars(arguments).update({name: False for name in _FOR_LOCAL_GPU if getattr(arguments, name, None)}, use_cpu=True)
        validate(arguments)

    module.TrainingArguments.__post_init__ = validate_for_cpu


def _patch_loading(module: Any) -> None:
    load = module.PreTrainedModel.from_pretrained.__func__

    @functools.wraps(load)
    def load_on_cpu(kind: type, *args: Any, **kwargs: Any) -> Any:
        for name in filter(kwargs.get, ("quantization_config", "load_in_4bit", "load_in_8bit")):
            raise Unsupported(f"the mesh cannot honour {name}: {INT8_ADVICE}")
        kwargs.pop("device_map", None)
        return load(kind, *args, **kwargs)

    module.PreTrainedModel.from_pretrained = classmethod(load_on_cpu)
