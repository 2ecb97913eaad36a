"""Reads the tensors that the samples of a training job have returned; see gpu/model/onnx/job/tensors.go."""

import math
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import numpy as np

from .._base.errors import VerificationFailed
from .._base.tree import Array
from .contract import AXIS, MAX_AXES, TENSOR_HEADER, TENSOR_OUTPUT, TENSORS_FILE, TENSORS_MAGIC, TensorHeader

_ELEMENTS = {0: "<f4", 7: "<i8", 11: "<f8"}  # The keys are the types in a header.


class SampleTensor(NamedTuple):
    sample: int
    output: int
    array: Array


def output_names(count: int) -> list[str]:
    """Returns the outputs that follow those of the metrics, in a model whose samples return up to count tensors."""
    return [f"{TENSOR_OUTPUT}{i}" for i in range(count)]


def read_tensors(directory: Path, samples: int, outputs: int) -> Iterator[SampleTensor]:
    """Yields the non-empty tensors in a task's outputs, ordered by sample and then by output.

    A provider has written the file, so no array is larger than what is left of it, and the tensors must belong to the
    given numbers of samples and of outputs. Anything else raises VerificationFailed.
    """
    path = directory / TENSORS_FILE
    if not path.exists():
        return
    _require(path.is_file())
    left = path.stat().st_size
    with path.open("rb") as file:

        def take(size: int) -> bytearray:
            nonlocal left
            _require(size <= left)
            left -= size
            data = bytearray(size)
            _require(file.readinto(data) == size)
            return data

        _require(take(len(TENSORS_MAGIC)) == TENSORS_MAGIC.encode())
        previous = (-1, -1)
        while left:
            header = TensorHeader(*TENSOR_HEADER.unpack(take(TENSOR_HEADER.size)))
            _require(header.sample < samples and header.output < outputs and header.axes <= MAX_AXES)
            _require((header.sample, header.output) > previous)
            previous = header.sample, header.output
            shape = [size for (size,) in AXIS.iter_unpack(take(header.axes * AXIS.size))]
            _require(0 not in shape and header.type in _ELEMENTS)
            element = np.dtype(_ELEMENTS[header.type])
            elements = np.frombuffer(take(math.prod(shape) * element.itemsize), element)
            yield SampleTensor(header.sample, header.output, elements.reshape(shape))


def _require(is_valid: bool) -> None:
    if not is_valid:
        raise VerificationFailed(f"the job's output {TENSORS_FILE} is truncated or invalid")
