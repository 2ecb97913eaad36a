"""Tells the user at once if a script trains on this machine, because it has put nothing on the mesh."""

import os
import sys
from collections.abc import Callable
from typing import Any

from .._base.patching import wrap
from .._base.progress import say
from .._base.source import PACKAGE, callers, describe, here
from .attachment import Attachment

_NOTHING_TO_QUOTE = 2  # This is meshctl's exit code for invalid input.
_WITHOUT_MODULE = "it has no torch.nn.Module and no optimizer, or has left them on the CPU while it uses the GPU"
_IN_CHILD = "a process that the script has started gets a device only when it creates an optimizer"
_TRACING = os.path.join(PACKAGE, "_training", "")


def watch(attachment: Attachment, is_child: bool = False) -> None:
    """Prints a notice if the script's first backward pass runs on this machine and not on the mesh.

    A dry run ends there, because it would otherwise train locally and could overwrite the script's results.
    """
    import torch

    from .._device.tensor import DeviceTensor

    has_looked = False
    process = os.getpid()

    def run_engine(original: Callable[..., Any], /, roots: Any, *args: Any, **kwargs: Any) -> Any:
        nonlocal has_looked
        if not has_looked and kwargs.get("accumulate_grad") and not _is_traced():
            has_looked = True
            if not attachment.jobs and not any(isinstance(x, DeviceTensor) for x in roots):
                _report(_IN_CHILD if is_child or os.getpid() != process else _WITHOUT_MODULE, attachment.dry_run)
        return original(roots, *args, **kwargs)

    # The session's mode recognises backward by its identity, so that function cannot be wrapped.
    wrap(torch.autograd, "_engine_run_backward", run_engine)


def _report(reason: str, is_dry_run: bool) -> None:
    say(f"idlemesh: this step trains on this machine, because {reason}{describe(here())}")
    if is_dry_run:
        say("idlemesh: the dry run ends here, with nothing to quote")
        raise SystemExit(_NOTHING_TO_QUOTE)


def _is_traced() -> bool:
    """Reports whether a function such as loop has called the step."""
    return any(frame.f_code.co_filename.startswith(_TRACING) for frame in callers(sys._getframe()))
