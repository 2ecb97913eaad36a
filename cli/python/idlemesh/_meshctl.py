"""Runs meshctl."""

import functools
import json
import os
import shutil
import subprocess
from collections.abc import Mapping
from importlib import metadata
from typing import Any

from ._errors import BY_EXIT_CODE, Error


@functools.cache
def executable() -> str:
    """Returns the meshctl that IDLEMESH_MESHCTL names, or else the wheel's own, or else the one on the PATH."""
    if named := os.environ.get("IDLEMESH_MESHCTL"):
        return named
    try:
        for file in metadata.files("idlemesh") or []:
            if file.name in ("meshctl", "meshctl.exe"):
                return os.fspath(file.locate())
    except metadata.PackageNotFoundError:
        pass  # The package runs from a clone.
    if found := shutil.which("meshctl"):
        return found
    raise Error("cannot find meshctl; install this package with pip, or set IDLEMESH_MESHCTL")


def flags(options: Mapping[str, Any]) -> list[str]:
    """Converts keyword arguments to flags. A list repeats its flag, and a mapping gives one NAME=VALUE for each item."""
    words = []
    for name, value in options.items():
        flag = "--" + name.replace("_", "-")
        if isinstance(value, Mapping):
            words += [f"{flag}={key}={item}" for key, item in value.items()]
        elif isinstance(value, (list, tuple)):
            words += [f"{flag}={item}" for item in value]
        elif isinstance(value, bool):
            words += [flag] if value else []
        elif isinstance(value, float):  # meshctl takes no exponents.
            words.append(f"{flag}={value:.12f}".rstrip("0").rstrip("."))
        elif value is not None:
            words.append(f"{flag}={value}")
    return words


def _message(stderr: str) -> str:
    """Returns a command's error, followed by the details that were printed before it. Routine notices are left out."""
    details, _, error = ("\n" + stderr).rpartition("\nmeshctl: ")
    cause, _, next_step = error.strip().partition("\n")
    lines = (line for line in details.splitlines() if line and not line.startswith(("local     ", "model     ")))
    return "\n".join([cause, *lines, next_step]).strip()


def run(*args: str, failure: type[Error] = Error) -> tuple[str, str]:
    """Returns a command's standard output and error. An exit code without an exception of its own raises failure."""
    done = subprocess.run([executable(), *args], stdin=subprocess.DEVNULL, capture_output=True, check=False)
    out, err = (text.decode(errors="replace") for text in (done.stdout, done.stderr))
    if done.returncode != 0:
        raise BY_EXIT_CODE.get(done.returncode, failure)(_message(err) or f"meshctl exited with {done.returncode}")
    return out, err


def query(*args: str, failure: type[Error] = Error) -> Any:
    """Returns a command's output as parsed JSON."""
    return json.loads(run("--output=json", *args, failure=failure)[0])
