"""Replaces the optimizers of bitsandbytes and the kernels of Liger, which need a local GPU, by plain PyTorch."""

import functools
import inspect
import re
from collections.abc import Callable
from typing import Any

from .._base.errors import Unsupported
from .._base.patching import wrap
from .driver import Driver

LIGER_NOTICE = "the model's own layers run in place of Liger's kernels; the mesh fuses them itself"


def notify_of_optimizer(driver: Driver, name: str) -> None:
    driver.notify(f"the optimizer {name} runs as its plain equivalent, with its state in float32")


def patch_bitsandbytes(driver: Driver, module: Any) -> None:
    """Replaces the classes of bitsandbytes.optim."""
    import torch

    from .lion import Lion

    # The Adam of bitsandbytes decouples the weight decay, as AdamW does.
    plain: dict[str, type] = {"Adam": torch.optim.AdamW, "AdamW": torch.optim.AdamW, "Lion": Lion}
    plain |= {name: getattr(torch.optim, name) for name in ("Adagrad", "RMSprop", "SGD")}
    for name, kind in list(vars(module).items()):
        if isinstance(kind, type) and issubclass(kind, torch.optim.Optimizer):
            family = re.sub(r"^Paged|(8|32)bit$", "", name)
            if family in plain:
                setattr(module, name, _substitute(driver, kind, plain[family]))
            elif family != "PytorchLARS":
                setattr(module, name, type(name, (kind,), {"__init__": _refuse}))


def _substitute(driver: Driver, kind: type, plain: Any) -> type:
    """Returns a subclass of a plain optimizer that has the arguments and the defaults of another."""

    def initialize(optimizer: Any, *args: Any, **kwargs: Any) -> None:
        given = inspect.signature(kind).bind(*args, **kwargs)
        given.apply_defaults()
        accepted = inspect.signature(plain).parameters
        plain.__init__(optimizer, **{name: x for name, x in given.arguments.items() if name in accepted})
        notify_of_optimizer(driver, kind.__name__)

    return type(kind.__name__, (plain,), {"__init__": initialize})


def _refuse(optimizer: Any, *_: Any, **__: Any) -> None:
    raise Unsupported(f"the mesh cannot run {type(optimizer).__name__} of bitsandbytes; use torch.optim.AdamW")


def patch_liger(driver: Driver, module: Any) -> None:
    """Turns off the functions with which Liger replaces the layers of transformers."""

    def notify(_original: Callable[..., Any], /, *_: Any, **__: Any) -> None:
        driver.notify(LIGER_NOTICE)

    for name in filter(functools.partial(re.match, "_?apply_liger_kernel"), list(vars(module))):
        wrap(module, name, notify)
