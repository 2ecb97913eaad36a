"""Runs sitecustomize.py and then a program, for an interpreter that ignores PYTHONPATH.

Its arguments are those of Python after the options: -c COMMAND, -m MODULE or a path, and then the program's own.
"""

import builtins
import importlib.machinery
import os
import pkgutil
import runpy
import sys
import types


def _main() -> None:
    folder = os.path.dirname(os.path.abspath(__file__))
    adds_path = not getattr(sys.flags, "safe_path", sys.flags.isolated)
    # The interpreter has already run its own sitecustomize, which this one would run again.
    runpy.run_path(os.path.join(folder, "sitecustomize.py"), {"HIDES_OTHER": False})
    main = sys.modules["__main__"] = types.ModuleType("__main__")
    vars(main)["__builtins__"] = builtins
    run_module = vars(runpy)["_run_module_as_main"]
    first, *arguments = sys.argv[1:]
    if first[:2] in ("-c", "-m"):
        text = first[2:] or arguments.pop(0)
        sys.argv = [first[:2], *arguments]
        if adds_path:
            sys.path.insert(0, "" if first[:2] == "-c" else os.getcwd())
        if first[:2] == "-m":
            run_module(text, True)
        else:
            exec(compile(text, "<string>", "exec"), vars(main))  # noqa: S102 - This is the user's program.
        return
    sys.argv = [first, *arguments]
    path = os.path.join(os.getcwd(), first)
    if pkgutil.get_importer(path) is not None:
        sys.path.insert(0, path)
        run_module("__main__", False)
        return
    if adds_path:
        sys.path.insert(0, os.path.dirname(os.path.realpath(path)))
    main.__file__ = path
    main.__loader__ = loader = importlib.machinery.SourceFileLoader("__main__", path)
    exec(loader.source_to_code(loader.get_data(path), path), vars(main))  # noqa: S102 - This is the user's program.


_main()
