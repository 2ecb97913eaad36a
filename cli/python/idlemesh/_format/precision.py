"""Applies the argument precision to a job's arguments and to its frozen weights."""

import math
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
_LEAST_SCALE = 2.0**-24  # This is the smallest float16.
_RESOLVED = 2.5  # An element is resolved if its magnitude is at least so many times its block's scale.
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
    """Reports whether quantized returns blocks for a weight, without computing them.

    The blocks must resolve at least half of the nonzero elements of each row and each column. Their shared scales would
    otherwise erase the small weights of an input in large units.
    """
    if not _suits_blocks(weight):
        return False
    torch = sys.modules["torch"]
    matrix, block = weight.detach().reshape(len(weight), -1), _BLOCK["integers"].shape[0]
    width = matrix.shape[1]
    unit = block // math.gcd(block, width)  # So many rows are whole blocks.
    columns = torch.zeros(width, dtype=torch.float32, device="cpu")
    largest = 0.0
    for rows in matrix.split(max(1, _CHUNK_BLOCKS * block // width // unit) * unit):
        magnitudes = rows.to("cpu", torch.float32).abs().reshape(-1, block)
        peaks = magnitudes.amax(1, keepdim=True)
        if not float(peaks.max()) <= _MAGNITUDES[1]:  # A NaN fails this too.
            return False
        largest = max(largest, float(peaks.max()))
        limits = (peaks / 127).clamp_min_(_LEAST_SCALE) * _RESOLVED
        # A resolved element counts as 1, any other as -1, and a zero as 0.
        votes = magnitudes.sign().copysign_(magnitudes - limits).view(-1, width)
        if votes.sum(1).min() < 0:
            return False
        columns += votes.sum(0)
    return largest >= _MAGNITUDES[0] and bool(columns.min() >= 0)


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
    if not is_quantized(weight):
        return None
    rows = weight.detach().reshape(-1, _BLOCK["integers"].shape[0])
    blocks = np.empty(len(rows), _BLOCK)
    for start in range(0, len(rows), _CHUNK_BLOCKS):
        values = rows[start : start + _CHUNK_BLOCKS].to("cpu", torch.float32)
        scales = (values.abs().amax(1, keepdim=True) / 127).half()
        integers = (values / scales.float().clamp_min(_LEAST_SCALE)).round_().clamp_(-127, 127)
        chunk = blocks[start : start + _CHUNK_BLOCKS]
        chunk["scale"], chunk["integers"] = (scales[:, 0].numpy(), integers.to(torch.int8).numpy())
    return blocks.view(np.uint8)
