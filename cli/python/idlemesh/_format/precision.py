"""Applies the argument precision to a job's arguments and to its frozen weights."""

import sys
from typing import Any, Literal, TypeAlias

import numpy as np

from .._base.errors import InvalidInput
from .._base.tree import Array

Precision: TypeAlias = Literal["float32", "int8"]

FORMAT_LABEL = "idlemesh/format"  # meshctl notes the granted format in this label, and keeps one that is given.

Q8_0 = "Q8_0"
# This text follows the name of a setting for a model in 4 or 8 bits.
INT8_ADVICE = (
    'load the model without it, and pass precision="int8" (--precision int8), which stores frozen weights in 8 bits'
)

# A block of GGUF's format Q8_0 has a float16 scale and 32 signed bytes.
_BLOCK = np.dtype([("scale", "<f2"), ("integers", "i1", 32)])
_UNIT = 64  # The runner needs an even number of blocks.
_MIN_ELEMENTS = 1 << 16  # A smaller weight, such as a frozen adapter, saves too little to pay for its rounding.
# A weight's largest magnitude must lie between these bounds, so that a float16 scale is precise and finite.
_MAGNITUDES = (2.0**-10, 2.0**22)
_CHUNK_BLOCKS = 1 << 12  # This many blocks are converted at a time, so that they stay in the CPU's cache.


def runner_arguments(precision: str, autocasts: bool = True) -> list[str]:
    """Returns the arguments that make the runner compute in a precision, and in 16 bits where a graph asks for them."""
    if precision not in ("float32", "int8"):
        raise InvalidInput(f"precision must be 'float32' or 'int8', not {precision!r}")
    arguments = ["-autocast"] if autocasts else []
    return [*arguments, "-precision=int8"] if precision == "int8" else arguments


def format_labels(granted: str | None) -> dict[str, str]:
    """Returns the labels that give a job the format of its run's earlier jobs, if those have had one."""
    return {FORMAT_LABEL: granted} if granted else {}


def _suits_blocks(weight: Any) -> bool:
    count = weight.numel()
    return bool(weight.is_floating_point() and weight.dim() >= 2 and count >= _MIN_ELEMENTS and count % _UNIT == 0)


def q8_bytes(elements: int) -> int:
    return int(elements // _BLOCK["integers"].shape[0] * _BLOCK.itemsize)


def is_quantized(weight: Any) -> bool:
    """Reports whether quantized returns blocks for a weight of 16 or 32 bits, without computing them."""
    if not _suits_blocks(weight):
        return False
    least, most = map(float, weight.aminmax())  # Both are NaN if any element is.
    return _MAGNITUDES[0] <= max(-least, most) <= _MAGNITUDES[1]


def stored_bytes(weight: Any, precision: Precision) -> int:
    """Returns about the device memory of a frozen weight."""
    if precision == "int8" and _suits_blocks(weight):
        return q8_bytes(weight.numel())
    return int(weight.numel() * min(weight.element_size(), 4))


def quantized(weight: Any) -> Array | None:
    """Returns the bytes of a frozen weight in Q8_0, or None if it should keep its type.

    Package mesh/internal/recode must give the same bytes.
    """
    torch = sys.modules["torch"]
    if not _suits_blocks(weight):
        return None
    rows = weight.detach().reshape(-1, _BLOCK["integers"].shape[0])
    blocks = np.empty(len(rows), _BLOCK)
    largest = 0.0
    for start in range(0, len(rows), _CHUNK_BLOCKS):
        values = rows[start : start + _CHUNK_BLOCKS].to("cpu", torch.float32)
        magnitudes = values.abs().amax(1, keepdim=True)
        if not float(magnitudes.max()) <= _MAGNITUDES[1]:
            return None
        largest = max(largest, float(magnitudes.max()))
        scales = (magnitudes / 127).half()
        integers = (values / scales.float().clamp_min(2.0**-24)).round_().clamp_(-127, 127)
        chunk = blocks[start : start + _CHUNK_BLOCKS]
        chunk["scale"], chunk["integers"] = (scales[:, 0].numpy(), integers.to(torch.int8).numpy())
    return blocks.view(np.uint8) if largest >= _MAGNITUDES[0] else None
