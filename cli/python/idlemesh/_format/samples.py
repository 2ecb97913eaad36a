"""The files of a job for the graph runner."""

from collections.abc import Mapping
from pathlib import Path
from urllib.parse import unquote

import numpy as np

from .._base.tree import Array
from .contract import MODEL_FILE


def file_name(name: str) -> str:
    """Escapes the name of a model's input as the runner does; see gpu/model/onnx/job."""
    escaped = "".join(f"%{ord(c):02X}" if c < " " or c in "%/\\=" else c for c in name)
    reserved = name in (".", "..") or name.startswith(MODEL_FILE)
    return f"%{ord(name[0]):02X}{escaped[1:]}" if reserved else escaped


class Samples:
    """Directories with one .npy file for each input and sample."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self.inputs: dict[str, Path] = {}
        self.count = self.bytes = 0

    def add(self, arrays: Mapping[str, Array]) -> None:
        """Writes the inputs of the next sample."""
        for name, array in arrays.items():
            directory = self.inputs.setdefault(file_name(name), self._directory / str(len(self.inputs)))
            directory.mkdir(parents=True, exist_ok=True)
            np.save(directory / f"{self.count:06d}.npy", array, allow_pickle=False)
            self.bytes += array.nbytes
        self.count += 1


def load(path: Path) -> Array:
    """Reads a file that came from the mesh, and so is never unpickled."""
    array: Array = np.load(path, allow_pickle=False)
    return array


def outputs_of(directory: Path, sample: int, shards: int) -> dict[str, Array]:
    """Reads the outputs of a sample from a job's downloaded files."""
    task = directory / f"task-{sample % shards}" if shards > 1 else directory
    return {unquote(path.parent.name): load(path) for path in sorted(task.glob(f"*/{sample:06d}.npy"))}
