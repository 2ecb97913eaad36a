"""Does around a script what the interpreter does: it prepares __main__, reports an exception, and shuts down."""

import atexit
import builtins
import functools
import io
import os
import pkgutil
import runpy
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from importlib.machinery import SourceFileLoader
from importlib.metadata import EntryPoint
from types import ModuleType

from .._base.source import PACKAGE

# The interpreter itself calls this function for -m, for a directory and for a zip file.
_run_module: Callable[[str, bool], object] = vars(runpy)["_run_module_as_main"]


def main_module(name: str, arguments: list[str]) -> Callable[[], object]:
    """Prepares the process as python -m does, and returns the function that runs the module."""
    _replace_main()
    sys.argv = ["-m", *arguments]
    return functools.partial(_run_module, name, True)


def main_path(path: str, arguments: list[str]) -> Callable[[], object]:
    """Prepares the process for a file, a directory or a zip file, and returns the function that runs it."""
    main = _replace_main()
    sys.argv = [path, *arguments]
    absolute = os.path.join(os.getcwd(), path)
    if not sys.flags.safe_path:
        del sys.path[0]  # This is the working directory, which python -m idlemesh has added.
    if pkgutil.get_importer(absolute) is not None:
        sys.path.insert(0, absolute)
        return functools.partial(_run_module, "__main__", False)
    if not sys.flags.safe_path:
        sys.path.insert(0, os.path.dirname(os.path.realpath(path)))
    main.__file__ = absolute
    main.__loader__ = SourceFileLoader("__main__", absolute)
    return functools.partial(_run_file, absolute, main)


def main_entry_point(entry: EntryPoint, arguments: list[str]) -> Callable[[], object]:
    """Prepares the process for a command that a package has installed, and returns the function that runs it."""
    _replace_main()
    sys.argv = [entry.name, *arguments]
    if not sys.flags.safe_path:
        del sys.path[0]
    return lambda: sys.exit(entry.load()())


def _replace_main() -> ModuleType:
    """Installs an empty __main__. It outlives the script, whose threads and exit handlers may still pickle from it."""
    main = sys.modules["__main__"] = ModuleType("__main__")
    vars(main)["__builtins__"] = builtins
    return main


def _run_file(path: str, main: ModuleType) -> None:
    with io.open_code(path) as file:
        code = compile(file.read(), path, "exec", dont_inherit=True)
    exec(code, vars(main))  # noqa: S102 - Running the user's script is this function's purpose.


def report(error: BaseException) -> int:
    """Prints what the interpreter does for an exception that ends a script, and returns the exit code."""
    if isinstance(error, SystemExit):
        if error.code is None or isinstance(error.code, int):
            return error.code or 0
        print(error.code, file=sys.stderr)
        return 1
    traceback = error.__traceback__
    while traceback is not None and traceback.tb_frame.f_code.co_filename.startswith(PACKAGE + os.sep):
        traceback = traceback.tb_next
    sys.excepthook(type(error), error.with_traceback(traceback), traceback)
    return 1


def join_threads() -> None:
    """Stops the pools of threads, and waits for every thread that is not a daemon."""
    vars(threading)["_shutdown"]()


def shut_down() -> None:
    """Joins the threads, and then runs the handlers of atexit. Unlike at the real exit, the exit code can still change."""
    with suppress(KeyboardInterrupt):
        join_threads()
    atexit._run_exitfuncs()
