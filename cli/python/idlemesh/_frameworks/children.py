"""Shows a script's GPU to the processes that multiprocessing starts for it, such as the workers of a DataLoader.

A forked process inherits the session's patches. Under spawn and forkserver, a new interpreter imports the script again,
and would otherwise take the branches for a machine without a GPU. The tensors of all children stay on this machine.
"""

import multiprocessing.spawn
import multiprocessing.util
import os
import sys
from collections.abc import Callable
from typing import Any

from .._base.patching import patch_on_import, wrap
from .._base.source import PACKAGE
from .attachment import Attachment
from .driver import Driver

_PROLOGUE = f"import sys; sys.path.append({os.path.dirname(PACKAGE)!r}); import {__name__} as c; c.adopt(); "


def pass_on_devices() -> None:
    """Makes each interpreter that multiprocessing starts call adopt before anything else."""
    if sys.platform == "win32":
        wrap(multiprocessing.spawn, "get_command_line", lambda create, **values: _with_prologue(create(**values)))
    else:
        wrap(multiprocessing.util, "spawnv_passfds", _spawn)


def _spawn(spawn: Callable[..., int], path: Any, arguments: list[Any], descriptors: Any) -> int:
    return spawn(path, _with_prologue(arguments), descriptors)


def _with_prologue(arguments: list[Any]) -> list[Any]:
    """Changes a command that starts a worker or the fork server. The resource tracker runs none of the script's code."""
    workers = ("multiprocessing.spawn import", "multiprocessing.forkserver import")
    return [_PROLOGUE + x if isinstance(x, str) and any(text in x for text in workers) else x for x in arguments]


def adopt() -> None:
    """Gives this process the script's view of the devices as soon as it imports PyTorch."""
    attachment = Attachment({}, "float32", compare=False, dry_run=True)
    attachment.is_script = True
    patch_on_import({"torch": lambda _: Driver(attachment, None).open(is_child=True)})
    pass_on_devices()
