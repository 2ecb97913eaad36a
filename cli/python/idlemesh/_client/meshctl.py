"""Runs meshctl."""

import functools
import json
import os
import shutil
import subprocess
import tempfile
from collections.abc import Generator, Iterable, Iterator, Mapping
from contextlib import contextmanager
from importlib import metadata
from pathlib import Path
from typing import IO, Any

from .._base.errors import Error
from .._base.interrupts import is_interrupt_deferred
from .._base.source import PACKAGE
from .._format.contract import MESSAGES_VARIABLE
from .messages import error_of, warn_of_rejections
from .transfers import show_progress

_PROGRAM_NAMES = ("meshctl", "meshctl.exe")


@functools.cache
def executable() -> str:
    """Returns the meshctl that IDLEMESH_MESHCTL names, or else the wheel's own, or else the one on the PATH."""
    if named := os.environ.get("IDLEMESH_MESHCTL"):
        return named
    for wheel in metadata.distributions(name="idlemesh"):
        # pip install --target moves the program to bin, but records the place from which it came.
        candidates = [Path(str(file.locate())) for file in wheel.files or []]
        candidates += [Path(PACKAGE).parent / "bin" / name for name in _PROGRAM_NAMES]
        for path in candidates:
            if path.name in _PROGRAM_NAMES and path.is_file():
                return os.fspath(path)
    if found := shutil.which("meshctl"):
        return found
    raise Error("cannot find meshctl; install this package with pip, or set IDLEMESH_MESHCTL")


def flags(options: Mapping[str, Any]) -> list[str]:
    """Converts keyword arguments to flags. A mapping gives NAME=VALUE for each item, and other iterables repeat."""
    words = []
    for name, value in options.items():
        flag = "--" + name.replace("_", "-")
        if isinstance(value, Mapping):
            words += [f"{flag}={key}={item}" for key, item in value.items()]
        elif isinstance(value, Iterable) and not isinstance(value, (str, bytes)):
            words += [f"{flag}={item}" for item in value]
        elif isinstance(value, bool):
            words += [flag] if value else []
        elif isinstance(value, float):  # meshctl takes no exponents.
            words.append(f"{flag}={value:.12f}".rstrip("0").rstrip("."))
        elif value is not None:
            words.append(f"{flag}={value}")
    return words


def _start(
    args: tuple[str, ...], stderr: Any, stdout: Any = subprocess.PIPE, stdin: int = subprocess.DEVNULL, **options: Any
) -> "subprocess.Popen[bytes]":
    env = os.environ | {MESSAGES_VARIABLE: "json"}
    # Terminals and Jupyter interrupt a whole process group, which would end a command that must finish.
    options.setdefault("start_new_session", is_interrupt_deferred())
    try:
        return subprocess.Popen([executable(), *args], stdin=stdin, stdout=stdout, stderr=stderr, env=env, **options)
    except OSError as e:
        raise Error(
            f"cannot run {executable()}: {e.strerror}; reinstall the package, or set IDLEMESH_MESHCTL"
        ) from None


def start_server(args: tuple[str, ...], stderr: Any) -> "subprocess.Popen[bytes]":
    """Starts a command that ends with its input. Its own process group keeps the terminal's Ctrl-C from it."""
    return _start(args, stderr, stdin=subprocess.PIPE, start_new_session=True)


def run(*args: str, failure: type[Error] = Error, timeout: float | None = None) -> tuple[str, str]:
    """Returns a command's standard output and error. An exit code without an exception of its own raises failure.

    After the timeout, the command is killed and subprocess.TimeoutExpired is raised.
    """
    if "submit" in args[:2] and timeout is None:
        return _submit(args, failure)
    with _start(args, subprocess.PIPE) as process:
        try:
            out, err = (text.decode(errors="replace") for text in process.communicate(timeout=timeout))
        except subprocess.TimeoutExpired as expired:
            process.kill()
            warn_of_rejections((expired.stderr or b"").decode(errors="replace"))
            raise
    warn_of_rejections(err)
    if process.returncode != 0:
        raise error_of(process.returncode, err, failure)
    return out, err


def _submit(args: tuple[str, ...], failure: type[Error]) -> tuple[str, str]:
    """Runs a command that submits a job, and returns its standard output and error.

    It shows the progress of the inputs, which can take hours.
    """
    with tempfile.TemporaryFile() as stdout, _start(args, subprocess.PIPE, stdout) as process:
        try:
            err = show_progress(process.stderr or ())
        except BaseException:
            process.kill()
            raise
        warn_of_rejections(err)
        if process.wait() != 0:
            raise error_of(process.returncode, err, failure)
        stdout.seek(0)
        return stdout.read().decode(errors="replace"), err


@contextmanager
def _stderr_file() -> Iterator[IO[bytes]]:
    """Provides a file for a command's standard error, and passes its announcements on at the end."""
    with tempfile.TemporaryFile() as stderr:
        try:
            yield stderr
        finally:
            stderr.seek(0)
            warn_of_rejections(stderr.read().decode(errors="replace"))


def lines(*args: str) -> Generator[str, None, None]:
    """Yields the lines of a command's standard output as they come. Closing the generator kills the command."""
    with _stderr_file() as stderr, _start(args, stderr) as process:
        try:
            for line in process.stdout or ():
                yield line.decode(errors="replace")
        except BaseException:
            process.kill()
            raise
        if process.wait() != 0:
            stderr.seek(0)
            raise error_of(process.returncode, stderr.read().decode(errors="replace"), Error)


@contextmanager
def meanwhile(*args: str) -> Iterator[None]:
    """Runs a command during the context, and ignores its outcome. It waits for the command, unless the body raises."""
    with _stderr_file() as stderr, _start(args, stderr) as process:
        try:
            yield
            process.communicate()
        except BaseException:
            process.kill()
            raise


def query(*args: str, failure: type[Error] = Error) -> Any:
    """Returns a command's output as parsed JSON."""
    return json.loads(run("--output=json", *args, failure=failure)[0])
