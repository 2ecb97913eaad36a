"""Runs a script locally or under the launcher, in a fork of a process that has only imported the libraries.

That saves their import for each script. This process would not do, since autograd's threads do not survive a fork.
"""

import functools
import importlib
import json
import multiprocessing
import os
import runpy
import sys
import traceback
import warnings
from pathlib import Path
from typing import NamedTuple

from idlemesh._frameworks import launch

ABSOLUTE_TOLERANCE, RELATIVE_TOLERANCE = 2e-4, 1e-3

_LIBRARIES = [
    "accelerate",
    "idlemesh._device.session",
    "lightning",
    "torch._dynamo",
    "transformers.trainer",
    "transformers.models.bert.modeling_bert",
    "transformers.models.llama.modeling_llama",
]
# A process has one fork server, which a loader's worker may start before any script runs.
multiprocessing.set_forkserver_preload(_LIBRARIES)


class Outcome(NamedTuple):
    code: int
    stdout: str
    stderr: str
    result: object
    """The content of the script's file result.json, or None if it has written none."""

    @property
    def summary(self):
        """The launcher's summary, if it was given -o json."""
        return json.loads(self.stdout.splitlines()[-1])


def run_locally(directory, source, *arguments):
    return _run(directory, source, functools.partial(_run_script, arguments))


def run_on_second_device(directory, source, *arguments):
    return _run(directory, source, functools.partial(_run_with_second_device, arguments))


def run_on_mesh(directory, source, *flags, arguments=()):
    return _run(directory, source, functools.partial(_launch, flags, arguments))


def _run_script(arguments):
    sys.argv = ["train.py", *arguments]
    runpy.run_path("train.py", run_name="__main__")


def _run_with_second_device(arguments):
    import second_device  # The oldest PyTorch that the package supports cannot import it.

    for name in _LIBRARIES:  # Only the frameworks that are imported by now get the device.
        importlib.import_module(name)
    second_device.run("train.py", arguments)


def _launch(flags, arguments):
    sys.argv = ["idlemesh", "--output=json", *flags, "train.py", *arguments]
    return launch.main()


def _run(directory, source, main):
    directory.mkdir(parents=True, exist_ok=True)
    (directory / "train.py").write_text(source)
    result = directory / "result.json"
    result.unlink(missing_ok=True)
    streams = [Path(f"{directory}.{name}") for name in ("stdout", "stderr")]
    child = multiprocessing.get_context("forkserver").Process(target=_exit_with, args=(dict(os.environ), directory, streams, main))
    child.start()
    child.join()
    stdout, stderr = (path.read_text() for path in streams)
    return Outcome(child.exitcode, stdout, stderr, json.loads(result.read_text()) if result.exists() else None)


def _exit_with(environment, *details):
    # A child of the fork server inherits that start method, but a user's script begins with the platform's default.
    multiprocessing.set_start_method(None, force=True)
    os.environ.clear()
    os.environ.update(environment)
    sys.path.append(os.path.dirname(__file__))  # Scripts import from here, and the launcher replaces sys.path[0].
    os._exit(_as_child(*details))


def _as_child(directory, streams, main):
    """Does what the interpreter does around a script, and returns the exit code."""
    sys.stdout, sys.stderr = (path.open("w", buffering=1) for path in streams)
    os.dup2(sys.stdout.fileno(), 1)
    os.dup2(sys.stderr.fileno(), 2)
    os.chdir(directory)
    warnings.showwarning = lambda *details: sys.stderr.write(warnings.formatwarning(*details[:4]))
    try:
        return main() or 0
    except SystemExit as e:
        return e.code if isinstance(e.code, int) else int(e.code is not None)
    except BaseException:  # noqa: BLE001
        traceback.print_exc()
        return 1
    finally:
        sys.stdout.flush()
        sys.stderr.flush()


def differences(got, want, path="result"):
    """Yields a description of each place at which two JSON values differ by more than the tolerance."""
    if isinstance(got, dict) and isinstance(want, dict) and list(got) == list(want):
        for name in want:
            yield from differences(got[name], want[name], f"{path}[{name!r}]")
    elif isinstance(got, list) and isinstance(want, list) and len(got) == len(want):
        for i, (ours, theirs) in enumerate(zip(got, want)):
            yield from differences(ours, theirs, f"{path}[{i}]")
    elif not _is_close(got, want):
        yield f"{path} is {got!r:.200} on the mesh, and {want!r:.200} locally"


def _is_close(got, want):
    if isinstance(got, float) and isinstance(want, float):
        return abs(got - want) <= ABSOLUTE_TOLERANCE + RELATIVE_TOLERANCE * abs(want)
    return type(got) is type(want) and got == want
