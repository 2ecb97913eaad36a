"""Shows a script's devices to the Python processes that it starts, whose tensors all stay on this machine.

A forked process inherits the session's patches. A new interpreter finds startup/sitecustomize.py on its PYTHONPATH, and
would otherwise take the branches for a machine without a GPU.
"""

import multiprocessing.spawn
import multiprocessing.util
import os
import subprocess
import sys
from collections.abc import Callable, Mapping
from typing import Any

from .._base.patching import patch_on_import, wrap
from . import local_training
from .attachment import Attachment
from .driver import Driver
from .patches import patches_of_libraries

_STARTUP = os.path.join(os.path.dirname(__file__), "startup")
_DRY_RUN = "IDLEMESH_PARENT_DRY_RUN"
_PROLOGUE = f"import runpy; runpy.run_path({os.path.join(_STARTUP, 'sitecustomize.py')!r}); "


def is_within_dry_run() -> bool:
    """Reports whether a script's dry run has started this process."""
    return _DRY_RUN in os.environ


def pass_on_devices(is_dry_run: bool) -> None:
    """Makes each interpreter that this process starts call adopt. This process itself no longer will."""
    sys.meta_path[:] = [finder for finder in sys.meta_path if not hasattr(finder, "adopts_devices")]
    os.environ.update(_variables(os.environ, is_dry_run))

    def start(original: Callable[..., None], process: Any, /, *args: Any, **kwargs: Any) -> None:
        given = os.environ if kwargs.get("env") is None else kwargs["env"]
        environment = {os.fsdecode(name): os.fsdecode(value) for name, value in given.items()}
        changed = environment | _variables(environment, is_dry_run)
        original(process, *args, **kwargs if changed == environment else kwargs | {"env": changed})

    wrap(subprocess.Popen, "__init__", start)
    if not sys.flags.ignore_environment:
        return
    # multiprocessing passes this flag on, so its workers would not look at PYTHONPATH.
    if sys.platform == "win32":
        wrap(multiprocessing.spawn, "get_command_line", lambda create, **values: _with_prologue(create(**values)))
    else:
        wrap(multiprocessing.util, "spawnv_passfds", _spawn)


def _variables(environment: Mapping[str, str], is_dry_run: bool) -> dict[str, str]:
    """Returns the variables that a child needs on top of an environment."""
    others = [entry for entry in environment.get("PYTHONPATH", "").split(os.pathsep) if entry not in ("", _STARTUP)]
    variables = {"PYTHONPATH": os.pathsep.join([_STARTUP, *others])}
    return variables | {_DRY_RUN: "1"} if is_dry_run else variables


def _spawn(spawn: Callable[..., int], path: Any, arguments: list[Any], descriptors: Any) -> int:
    return spawn(path, _with_prologue(arguments), descriptors)


def _with_prologue(arguments: list[Any]) -> list[Any]:
    """Changes a command that starts a worker or the fork server. The resource tracker runs no code of the script."""
    workers = ("multiprocessing.spawn import", "multiprocessing.forkserver import")
    return [_PROLOGUE + x if isinstance(x, str) and any(text in x for text in workers) else x for x in arguments]


def adopt() -> None:
    """Gives this process the script's view of the devices as soon as it imports PyTorch."""
    attachment = Attachment({}, "float32", compare=False, dry_run=is_within_dry_run())
    attachment.is_script = True
    driver = Driver(attachment, None, is_child=True)

    def open_session(_: Any) -> None:
        driver.open()
        local_training.watch(attachment, is_child=True)

    patch_on_import({"torch": open_session, **patches_of_libraries(driver)})
    pass_on_devices(attachment.dry_run)
