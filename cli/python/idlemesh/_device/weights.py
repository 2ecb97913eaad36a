"""Makes the weights of a script's models the inputs of its job, so that the mesh stores or fetches them only once."""

from collections.abc import Sequence
from pathlib import Path

import torch

from .._base.progress import progress_bar
from .._compile.program import Program
from .._compile.weight_files import WeightFiles
from .._format.precision import Precision
from .buffers import Buffer, Weight
from .tensor import DeviceTensor

_MIN_BYTES = 1 << 16  # A smaller tensor travels with the first step.


def write_weights(directory: Path, modules: Sequence[torch.nn.Module], precision: Precision) -> None:
    """Writes the modules' large tensors to the directory for Link.start, and makes their buffers load from there."""
    frozen: dict[Buffer, bool] = {}
    for module in modules:
        for tensor in (*module._parameters.values(), *module._buffers.values()):
            if isinstance(tensor, DeviceTensor):
                frozen[tensor._value.buffer] = isinstance(tensor, torch.nn.Parameter) and not tensor.requires_grad
    uploads = {buffer: buffer.upload for buffer in frozen if isinstance(buffer.upload, torch.Tensor)}
    large = {buffer: elements for buffer, elements in uploads.items() if elements.nbytes >= _MIN_BYTES}

    program = Program(directory, {}, precision, files=WeightFiles(lambda: modules))
    names = []
    with progress_bar(bool(large), desc="reading weights", total=len(large), unit="tensor", leave=False) as bar:
        for buffer in sorted(large, key=lambda buffer: buffer.id or 0):
            names.append(f"weight {buffer.id}")
            program.add_weight(names[-1], large[buffer], frozen[buffer])
            buffer.upload = Weight(names[-1], frozen[buffer], large[buffer])
            bar.update()
    program.save_weights(names)
