"""Interpolation and padding. Both are linear and separable, so each axis is a sparse matrix."""

import functools
import math
from collections.abc import Callable, Sequence
from typing import Any

import numpy as np
import torch

from ..._base.errors import Unsupported
from ..._ops.aten import aten
from ._registry import decomposes, require_floats

# Taps lists, for each position of a result along one axis, the positions of the input that it sums and their weights.
Taps = list[list[tuple[int, float]]]
# A Method gives the Taps from the input's length, the result's, align_corners and the caller's scale factor.
Method = Callable[[int, int, bool, float | None], Taps]


def per_axis(values: Sequence[int] | int, axes: int) -> list[int]:
    """Returns an argument with a number for each axis. PyTorch lets one number stand for all."""
    listed = [values] if isinstance(values, int) else list(values)
    return listed * axes if len(listed) == 1 else listed


def _resample_axis(x: Any, axis: int, taps: Taps) -> Any:
    """Returns x with each position along an axis computed as the weighted sum that its row of taps lists."""
    length, width = x.shape[axis], max(1, *map(len, taps))
    if taps == [[(i, 1.0)] for i in range(length)]:
        return x
    x = x.movedim(axis, 0)
    if any(len(row) < width for row in taps):  # A weight of zero would turn an infinite element into NaN.
        x = torch.cat([x, x.new_zeros(1, *x.shape[1:])])
        taps = [row + [(length, 1.0)] * (width - len(row)) for row in taps]
    terms = x[torch.tensor([[position for position, _ in row] for row in taps])]
    weights = [[weight for _, weight in row] for row in taps]
    if any(weight != 1 for row in weights for weight in row):
        if x.dtype is torch.float64:
            raise Unsupported("the mesh interpolates and averages windows only in float32; call .float() first")
        terms = terms * torch.tensor(weights, dtype=torch.float32).reshape(len(taps), width, *[1] * (x.dim() - 1))
    return (terms.sum(1) if width > 1 else terms.squeeze(1)).movedim(0, axis)


def resample(x: Any, axes: Sequence[Taps]) -> Any:
    """Applies the taps of each of the last axes."""
    for axis, taps in enumerate(axes, x.dim() - len(axes)):
        x = _resample_axis(x, axis, taps)
    return x


def resample_backward(gradient: Any, axes: Sequence[Taps], input_shape: Sequence[int]) -> Any:
    """Returns the gradient of resample's input, by the transposed matrices."""
    transposed = []
    for taps, length in zip(axes, input_shape[-len(axes) :]):
        columns: Taps = [[] for _ in range(length)]
        for i, row in enumerate(taps):
            for position, weight in row:
                columns[position].append((i, weight))
        transposed.append(columns)
    return resample(gradient, transposed)


def _step(old: int, new: int, align_corners: bool, scale: float | None) -> np.float32:
    """Returns the distance in the input between two positions of the result. PyTorch computes it in float32."""
    if align_corners:
        return np.float32(old - 1) / np.float32(new - 1) if new > 1 else np.float32(0)
    return np.float32(1 / scale) if scale else np.float32(old) / np.float32(new)


def _nearest(shift: float, old: int, new: int, align_corners: bool, scale: float | None) -> Taps:
    sources = (np.arange(new, dtype=np.float32) + np.float32(shift)) * _step(old, new, False, scale)
    return [[(min(int(source), old - 1), 1.0)] for source in sources]


def _sources(old: int, new: int, align_corners: bool, scale: float | None) -> list[float]:
    half = np.float32(0 if align_corners else 0.5)
    return [float(x) for x in (np.arange(new, dtype=np.float32) + half) * _step(old, new, align_corners, scale) - half]


def _linear(old: int, new: int, align_corners: bool, scale: float | None) -> Taps:
    if old == new:
        return [[(i, 1.0)] for i in range(new)]
    taps = []
    for source in _sources(old, new, align_corners, scale):
        left = min(int(max(source, 0)), old - 1)
        fraction = min(max(source - left, 0), 1)
        taps.append([(left, 1 - fraction), (min(left + 1, old - 1), fraction)])
    return taps


def _cubic_weight(a: float, distance: float) -> float:
    """Evaluates the cubic convolution kernel of Keys."""
    x = abs(distance)
    if x < 1:
        return ((a + 2) * x - (a + 3)) * x * x + 1
    return a * (((x - 5) * x + 8) * x - 4) if x < 2 else 0.0


def _cubic(old: int, new: int, align_corners: bool, scale: float | None) -> Taps:
    return [
        [
            (min(max(i, 0), old - 1), _cubic_weight(-0.75, source - i))
            for i in range(math.floor(source) - 1, math.floor(source) + 3)
        ]
        for source in _sources(old, new, align_corners, scale)
    ]


def _antialiased(radius: int, old: int, new: int, align_corners: bool, scale: float | None) -> Taps:
    """Widens a linear or cubic filter by the factor of the reduction, as Pillow does."""
    if old == new:
        return [[(i, 1.0)] for i in range(new)]
    step = float(_step(old, new, align_corners, scale))
    stretch, taps = max(step, 1), []
    for i in range(new):
        centre = step * (i + 0.5)
        window = range(max(int(centre - radius * stretch + 0.5), 0), min(int(centre + radius * stretch + 0.5), old))
        distances = [(position + 0.5 - centre) / stretch for position in window]
        weights = [max(1 - abs(x), 0) if radius == 1 else _cubic_weight(-0.5, x) for x in distances]
        total = sum(weights) or 1
        taps.append([(position, weight / total) for position, weight in zip(window, weights)])
    return taps


def _register_interpolation(name: str, method: Method) -> None:
    """Registers the decompositions of an interpolation operator and of its gradient."""

    def taps(input_shape: Sequence[int], size: Sequence[int], options: Sequence[Any]) -> list[Taps]:
        align_corners, *scales = (False, *options) if "nearest" in name else options
        scales += [None] * len(size)
        return [method(old, new, align_corners, scale) for old, new, scale in zip(input_shape[2:], size, scales)]

    @decomposes(name)
    def forward(x: Any, size: Sequence[int], *options: Any) -> Any:
        if "nearest" not in name:  # PyTorch interpolates bytes in fixed point.
            require_floats(x)
        return resample(x, taps(x.shape, size, options))

    @decomposes(name + "_backward")
    def backward(gradient: Any, size: Sequence[int], input_shape: Sequence[int], *options: Any) -> Any:
        return resample_backward(gradient, taps(input_shape, size, options), input_shape)


_INTERPOLATIONS: dict[str, Method] = {
    **{f"upsample_nearest{axes}d": functools.partial(_nearest, 0) for axes in (1, 3)},
    **{f"_upsample_nearest_exact{axes}d": functools.partial(_nearest, 0.5) for axes in (1, 2, 3)},
    **dict.fromkeys(["upsample_linear1d", "upsample_bilinear2d", "upsample_trilinear3d"], _linear),
    "upsample_bicubic2d": _cubic,
    "_upsample_bilinear2d_aa": functools.partial(_antialiased, 1),
    "_upsample_bicubic2d_aa": functools.partial(_antialiased, 2),
}
for _name, _method in _INTERPOLATIONS.items():
    _register_interpolation(_name, _method)


def _register_padding(kind: str, source: Callable[[int, int], int]) -> None:
    """Registers a kind of padding, given the source of any position, and the last position of the input."""

    def taps(x: Any, padding: Sequence[int]) -> list[Taps]:
        sides = list(zip(padding[::2], padding[1::2]))[::-1]
        return [
            [[(source(i, length - 1), 1.0)] for i in range(-before, length + after)]
            for length, (before, after) in zip(x.shape[-len(sides) :], sides)
        ]

    @decomposes(*(f"{kind}_pad{axes}d" for axes in (1, 2, 3)))
    def forward(x: Any, padding: Sequence[int]) -> Any:
        return resample(x, taps(x, padding))

    @decomposes(*(f"{kind}_pad{axes}d_backward" for axes in (1, 2, 3)))
    def backward(gradient: Any, x: Any, padding: Sequence[int]) -> Any:
        for axis, rows in enumerate(taps(x, padding), -len(padding) // 2):
            sources = torch.tensor([row[0][0] for row in rows])
            shape = list(gradient.shape)
            shape[axis] = x.shape[axis]
            gradient = aten.index_add(gradient.new_zeros(shape), axis, sources, gradient)
        return gradient


_register_padding("reflection", lambda i, last: last - abs(last - abs(i)))
_register_padding("replication", lambda i, last: min(max(i, 0), last))
