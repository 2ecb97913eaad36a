"""Passes NumPy arrays to a module and back, as .npy files."""

import os
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import ArrayLike, NDArray

from .._base.errors import Error, InvalidInput

Inputs = Mapping[str, str | os.PathLike[str] | ArrayLike]

_SUFFIX = ".npy"
# These are the largest sizes of the kinds of numbers that a module can read.
_ITEM_SIZES = {"b": 1, "i": 8, "u": 8, "f": 8, "c": 16}


@contextmanager
def input_paths(inputs: Inputs) -> Iterator[dict[str, str]]:
    """Provides the path of each input. That of an array is a temporary file, and its name gets the suffix .npy."""
    paths: dict[str, str] = {}
    with ExitStack() as stack:
        for key, value in inputs.items():
            if isinstance(value, (str, os.PathLike)):
                name, path = key, os.fspath(value)
            else:
                name = key.removesuffix(_SUFFIX) + _SUFFIX
                directory = stack.enter_context(tempfile.TemporaryDirectory(prefix="idlemesh-"))
                path = os.path.join(directory, "input" + _SUFFIX)
                np.save(path, _plain_array(key, value), allow_pickle=False)
            if name in paths:
                raise InvalidInput(f"two inputs would be /in/{name}; rename one")
            paths[name] = path
        yield paths


def _plain_array(name: str, value: ArrayLike) -> NDArray[Any]:
    """Returns an array in the one layout that the SDKs of all languages read: little-endian, and row after row."""
    if np.ma.is_masked(value):
        raise InvalidInput(f"input {name!r} has a mask, which a .npy file would lose; pass its filled() and its mask")
    try:
        array = np.asarray(value)
    except (TypeError, ValueError, RuntimeError) as e:
        raise InvalidInput(f"input {name!r} is neither a path nor an array: {e}") from e
    if array.itemsize > _ITEM_SIZES.get(array.dtype.kind, -1):
        raise InvalidInput(
            f"input {name!r} has the dtype {array.dtype}; pass a path, or an array of booleans or of numbers "
            "that have up to 64 bits"
        )
    return np.asarray(array, array.dtype.newbyteorder("<"), order="C")


def read_outputs(directory: Path) -> dict[str, NDArray[Any]]:
    """Returns the arrays below a directory, by their paths without the suffix. Nothing is unpickled."""
    arrays = {}
    for path in sorted(path for path in directory.rglob("*" + _SUFFIX) if path.is_file()):
        name = path.relative_to(directory).as_posix()
        try:
            with path.open("rb") as file:
                arrays[name.removesuffix(_SUFFIX)] = np.lib.format.read_array(file, allow_pickle=False)
        except Exception as e:  # NumPy's parser of headers has no one class for its errors.
            raise Error(f"the output {name} is not a readable array: {e}; get the file with download()") from e
    return arrays
