"""The files of a job for the graph runner."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any
from urllib.parse import unquote

import numpy as np

from ._tree import Array


def file_name(name: str) -> str:
    """Escapes the name of a model's input as the runner does; see gpu/model/onnx/job."""
    escaped = "".join(f"%{ord(c):02X}" if c < " " or c in "%/\\=" else c for c in name)
    reserved = name in (".", "..") or name.startswith("model.onnx")
    return f"%{ord(name[0]):02X}{escaped[1:]}" if reserved else escaped


class Samples:
    """Directories with one .npy file for each input and sample."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self.inputs: dict[str, Path] = {}
        self.count = self.bytes = 0
        self._written: dict[str, set[int]] = {}

    def add(self, arrays: Mapping[str, Array]) -> None:
        """Writes the inputs of the next sample."""
        self.write(self.count, arrays)
        self.count += 1

    def write(self, sample: int, arrays: Mapping[str, Array]) -> None:
        """Writes inputs of any sample."""
        for name, array in arrays.items():
            if name not in self._written:
                self.inputs[file_name(name)] = self._directory / str(len(self.inputs))
                self.inputs[file_name(name)].mkdir(parents=True, exist_ok=True)
            np.save(self.inputs[file_name(name)] / f"{sample:06d}.npy", array, allow_pickle=False)
            self._written.setdefault(name, set()).add(sample)
            self.bytes += array.nbytes

    def fill_gaps(self, types: Mapping[str, Any]) -> None:
        """Gives each sample an empty array for the inputs that only other samples use."""
        for name, written in self._written.items():
            for sample in set(range(self.count)) - written:
                self.write(sample, {name: np.empty(0, types[name])})


def load(path: Path) -> Array:
    """Reads a file that came from the mesh, and so is never unpickled."""
    array: Array = np.load(path, allow_pickle=False)
    return array


def outputs_of(directory: Path, sample: int, shards: int) -> dict[str, Array]:
    """Reads the outputs of a sample from a job's downloaded files."""
    task = directory / f"task-{sample % shards}" if shards > 1 else directory
    return {unquote(path.parent.name): load(path) for path in sorted(task.glob(f"*/{sample:06d}.npy"))}
