"""Shows a script's devices to the Python processes that it starts. Each gets a device when it creates an optimizer.

A forked process inherits the session's patches. A new interpreter finds startup/sitecustomize.py on its PYTHONPATH, and
would otherwise take the branches for a machine without a GPU. One that ignores PYTHONPATH starts in startup/isolated.py.
"""

import inspect
import multiprocessing.spawn
import multiprocessing.util
import os
import re
import shlex
import subprocess
import sys
from collections.abc import Callable, Mapping
from typing import Any

from .._base.patching import patch_on_import, wrap
from . import local_training
from .attachment import Attachment
from .command import VARIABLE, Command
from .driver import Driver
from .patches import patches_of_libraries

_STARTUP = os.path.join(os.path.dirname(__file__), "startup")
_PROLOGUE = f"import runpy; runpy.run_path({os.path.join(_STARTUP, 'sitecustomize.py')!r}); "
_PYTHON = r"python[\d.]*t?(?:\.exe)?"
# These are the interpreter's options before its program. The last may go on with c or m, as in -Im.
_OPTIONS = re.compile(r"(?:-[bBdEIOPqRsSuv]+\0|-[bBdEIOPqRsSuv]*[WX]\0?[^\0]+\0)*(?:-[bBdEIOPqRsSuv]+(?=[cm]))?")
_IGNORES_ENVIRONMENT = re.compile(r"-[bBdOPqRsSuv]*[EI]")


def pass_on_devices() -> None:
    """Makes each interpreter that this process starts call adopt. This process itself no longer will."""
    sys.meta_path[:] = [finder for finder in sys.meta_path if not hasattr(finder, "adopts_devices")]
    os.environ.update(_variables(os.environ))

    def start(original: Callable[..., None], process: Any, /, *args: Any, **kwargs: Any) -> None:
        given = os.environ if kwargs.get("env") is None else kwargs["env"]
        environment = {os.fsdecode(name): os.fsdecode(value) for name, value in given.items()}
        changed = environment | _variables(environment)
        bound = inspect.signature(original).bind(process, *args, **kwargs)
        if changed != environment:
            bound.arguments["env"] = changed
        bound.arguments["args"] = _adopting(bound.arguments["args"], bound.arguments.get("shell", False))
        original(*bound.args, **bound.kwargs)

    wrap(subprocess.Popen, "__init__", start)
    if not sys.flags.ignore_environment:
        return
    # multiprocessing passes this flag on, so its workers would not look at PYTHONPATH.
    if sys.platform == "win32":
        wrap(multiprocessing.spawn, "get_command_line", lambda create, **values: _with_prologue(create(**values)))
    else:
        wrap(multiprocessing.util, "spawnv_passfds", _spawn)


def _variables(environment: Mapping[str, str]) -> dict[str, str]:
    """Returns the variables that a child needs on top of an environment."""
    others = [entry for entry in environment.get("PYTHONPATH", "").split(os.pathsep) if entry not in ("", _STARTUP)]
    variables = {"PYTHONPATH": os.pathsep.join([_STARTUP, *others])}
    return variables | {VARIABLE: os.environ[VARIABLE]} if VARIABLE in os.environ else variables


def _adopting(command: Any, is_for_shell: bool) -> Any:
    """Returns the arguments of Popen, with isolated.py before the program of a Python that ignores its environment."""
    if isinstance(command, str) and is_for_shell:
        return _adopting_in_shell(command)
    if not isinstance(command, (list, tuple)) or not command or is_for_shell:
        return command
    python, *arguments = map(os.fsdecode, command)
    if python != sys.executable and not re.fullmatch(_PYTHON, os.path.basename(python)):
        return command
    text = "".join(x + "\0" for x in arguments)
    found = _OPTIONS.match(text)
    assert found is not None
    options, program = found[0].removesuffix("\0").split("\0"), text[found.end() :].split("\0")[:-1]
    if not any(map(_IGNORES_ENVIRONMENT.match, options)) or not program:
        return command
    if not found[0].endswith("\0"):
        program[0] = "-" + program[0]
    if program[0].startswith("-") and program[0][1:2] not in ("c", "m"):
        return command
    return [python, *options, os.path.join(_STARTUP, "isolated.py"), *program]


def _adopting_in_shell(command: str) -> str:
    """Changes the Python with which a shell's command starts, and leaves the rest of its text as it is."""
    start = re.match(rf"\s*(?:[\w./+-]*/)?{_PYTHON}(?: +-[bBdEIOPqRsSuv]+(?= ))+(?= +(?:-[cm]|[^-<>|&; ]))", command)
    if start is None or not any(map(_IGNORES_ENVIRONMENT.match, start[0].split())):
        return command
    return f"{start[0]} {shlex.quote(os.path.join(_STARTUP, 'isolated.py'))}{command[start.end() :]}"


def _spawn(spawn: Callable[..., int], path: Any, arguments: list[Any], descriptors: Any) -> int:
    return spawn(path, _with_prologue(arguments), descriptors)


def _with_prologue(arguments: list[Any]) -> list[Any]:
    """Changes a command that starts a worker or the fork server. The resource tracker runs no code of the script."""
    workers = ("multiprocessing.spawn import", "multiprocessing.forkserver import")
    return [_PROLOGUE + x if isinstance(x, str) and any(text in x for text in workers) else x for x in arguments]


def adopt() -> None:
    """Gives this process the script's view of the devices as soon as it imports PyTorch."""
    command = Command.inherited()
    attachment = Attachment({})
    if command is not None:
        attachment = Attachment({}, command.precision, command.compare, command.dry_run)
    attachment.is_script = True
    driver = Driver(attachment, None, is_child=True)

    def open_session(_: Any) -> None:
        driver.open()
        local_training.watch(attachment, is_child=True)

    patch_on_import({"torch": open_session, **patches_of_libraries(driver)})
    pass_on_devices()
