"""Finds the lines of the user's code that a refusal should name."""

import functools
import itertools
import linecache
import os
import sys
import sysconfig
from collections.abc import Iterable, Iterator
from contextlib import suppress
from enum import Enum, auto
from pathlib import Path
from types import FrameType

PACKAGE = os.path.dirname(os.path.dirname(__file__))
"""The directory of idlemesh itself."""

Location = tuple[tuple[str, int], ...]
"""File names and line numbers, the outermost call first."""

_STARTERS = ("runpy", "idlemesh._frameworks.interpreter")

# These libraries often run from a clone. The file tells each from a package of the user's that has the same name.
_LANDMARKS = {
    "accelerate": "accelerator.py",
    "diffusers": "configuration_utils.py",
    "lightning": "fabric/fabric.py",
    "peft": "peft_model.py",
    "sentence_transformers": "cross_encoder/__init__.py",
    "timm": "layers/__init__.py",
    "torch": "torch_version.py",
    "transformers": "modeling_utils.py",
    "trl": "trainer/sft_trainer.py",
}


class _Author(Enum):
    USER = auto()
    LIBRARY = auto()
    PLUMBING = auto()  # This package, Python's own library and the dispatch code of PyTorch explain nothing.


@functools.cache
def _author(file: str) -> _Author:
    if file.startswith((PACKAGE + os.sep, "<frozen", "<eval_with_key>")):
        return _Author.PLUMBING
    parts = _within_library(Path(file))
    if parts:
        package, *inner = parts
        is_private = any(name.startswith("_") or name in ("autograd", "overrides.py") for name in inner)
        return _Author.PLUMBING if package == "torch" and is_private else _Author.LIBRARY
    return _Author.PLUMBING if file.startswith(sysconfig.get_path("stdlib")) else _Author.USER


def _within_library(file: Path) -> tuple[str, ...]:
    """Returns the parts of a path from its library's top-level name on, or nothing if it is in no library."""
    for i, part in enumerate(file.parts):
        if part in ("site-packages", "dist-packages"):
            return file.parts[i + 1 :]
    for directory in file.parents:
        inner = file.relative_to(directory)
        landmark = _LANDMARKS.get(inner.parts[0])
        is_clone = landmark is not None and os.path.isfile(directory / inner.parts[0] / landmark)
        if is_clone or inner.as_posix() in _installed_in(directory):
            return inner.parts
    return ()


@functools.cache
def _installed_in(directory: Path) -> set[str]:
    """Returns the relative paths of the files that an installer has put into a directory, as pip's --target does."""
    files: set[str] = set()
    with suppress(OSError):
        for record in directory.glob("*.dist-info/RECORD"):
            files.update(line.partition(",")[0] for line in record.read_text("utf-8", "replace").splitlines())
    return files


def is_users(file: str | None) -> bool:
    """Reports whether a source file belongs to the user's own project."""
    return file is not None and _author(file) is _Author.USER


def is_library(file: str) -> bool:
    """Reports whether a source file belongs to an installed library, other than this package and Python's own."""
    return _author(file) is _Author.LIBRARY


@functools.cache
def library_of(file: str) -> str | None:
    """Returns the top-level name of the installed library that a source file belongs to, or None."""
    return next(iter(_within_library(Path(file))), None)


def here() -> Location:
    """Returns the innermost line of the user's code on the stack, and the library's line to which it has led."""
    return located(callers(sys._getframe(1)))


def callers(frame: FrameType | None) -> Iterator[FrameType]:
    while frame is not None:
        yield frame
        frame = frame.f_back


def within_script() -> Iterator[FrameType]:
    """Returns the caller's frame and the outer ones, up to where the launcher or runpy has started the script."""
    frames = callers(sys._getframe(1))
    return itertools.takewhile(lambda frame: frame.f_globals.get("__name__") not in _STARTERS, frames)


def located(stack: Iterable[FrameType]) -> Location:
    """Returns the innermost line of the user's code among some frames, and the library's line to which it has led.

    The stack must list the innermost frame first.
    """
    library: Location = ()
    user = _Author.USER  # This loop runs for every recorded call, and looking up an enum's member is slow.
    for frame in stack:
        file = frame.f_code.co_filename
        author = _author(file)
        if author is user:
            return ((file, frame.f_lineno), *library)
        if not library and author is _Author.LIBRARY:
            library = ((file, frame.f_lineno),)
    return library


def describe(location: Location) -> str:
    """Returns one indented line for each call, to be appended to a message."""
    lines = ((shortened(file), line, linecache.getline(file, line).strip()) for file, line in location)
    return "".join(f"\n  {file}, line {line}: {text}" for file, line, text in lines)


def shortened(file: str) -> str:
    """Returns a path relative to the working directory if it lies within that."""
    with suppress(FileNotFoundError):  # The script may have removed that directory.
        return file.removeprefix(os.getcwd() + os.sep)
    return file
