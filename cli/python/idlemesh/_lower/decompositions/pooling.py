"""Pooling beyond the runner's 2-D kernels: adaptive, 3-D, and with the positions of the maxima."""

import math
from collections.abc import Sequence
from typing import Any

import torch

from ..._ops.aten import aten
from ._registry import decomposes, require_floats
from .resampling import Taps, per_axis, resample, resample_backward

Sizes = Sequence[int]
Windows = list[range]  # Each range has the positions that one window covers along an axis.


def _adaptive(shape: Sizes, size: Sizes) -> list[Windows]:
    return [
        [range(i * old // new, -(-(i + 1) * old // new)) for i in range(new)]
        for old, new in zip(shape[-len(size) :], size)
    ]


def _sliding(
    axes: int, shape: Sizes, size: Sizes, stride: Sizes, padding: Sizes, dilation: Sizes, ceil_mode: bool
) -> list[Windows]:
    """Returns windows that include the padding, but nothing beyond it."""
    options = (per_axis(option, axes) for option in (size, stride or size, padding, dilation))
    windows = []
    for length, taps, step, margin, gap in zip(shape[-axes:], *options):
        span = (taps - 1) * gap + 1
        count = (length + 2 * margin - span + (step - 1 if ceil_mode else 0)) // step + 1
        starts = [start for start in range(-margin, count * step - margin, step) if start < length]
        windows.append([range(start, min(start + span, length + margin), gap) for start in starts])
    return windows


def _inside(window: range, length: int) -> list[int]:
    return [i for i in window if 0 <= i < length]


def _means(windows: Sequence[Windows]) -> list[Taps]:
    return [[[(i, 1 / len(window)) for i in window] for window in axis] for axis in windows]


@decomposes("_adaptive_avg_pool2d", "_adaptive_avg_pool3d")
def adaptive_avg_pool(x: Any, size: Sizes) -> Any:
    return resample(x, _means(_adaptive(x.shape, size)))


def _register_average(axes: int) -> None:
    """Registers the decompositions of average pooling over this many axes."""

    def taps(
        shape: Sizes,
        size: Sizes,
        stride: Sizes = (),
        padding: Sizes = (0,),
        ceil_mode: bool = False,
        count_include_pad: bool = True,
        divisor: int | None = None,
    ) -> list[Taps] | None:
        """Returns the taps of an average pool along each axis, or None if the runner's kernel applies."""
        if axes == 2 and divisor is None and not (ceil_mode and count_include_pad and any(padding)):
            return None
        result: list[Taps] = []
        for length, windows in zip(shape[-axes:], _sliding(axes, shape, size, stride, padding, [1], ceil_mode)):
            rows = [_inside(window, length) for window in windows]
            counts = [len(window if count_include_pad else row) for window, row in zip(windows, rows)]
            if divisor is not None:  # The weights of the first axis get the whole divisor.
                counts = [1 if result else divisor] * len(rows)
            result.append([[(i, 1 / count) for i in row] for row, count in zip(rows, counts)])
        return result

    @decomposes(f"avg_pool{axes}d")
    def forward(x: Any, *options: Any) -> Any:
        require_floats(x)
        matrices = taps(x.shape, *options)
        return NotImplemented if matrices is None else resample(x, matrices)

    @decomposes(f"avg_pool{axes}d_backward")
    def backward(gradient: Any, x: Any, *options: Any) -> Any:
        matrices = taps(x.shape, *options)
        return NotImplemented if matrices is None else resample_backward(gradient, matrices, x.shape)

    @decomposes(f"_adaptive_avg_pool{axes}d_backward")
    def adaptive_backward(gradient: Any, x: Any) -> Any:
        return resample_backward(gradient, _means(_adaptive(x.shape, gradient.shape[-axes:])), x.shape)


_register_average(2)
_register_average(3)


def _first_maximum(candidates: Any, positions: Any, axis: int) -> tuple[Any, Any]:
    """Reduces an axis to its maximum, and to the position of the first maximum or of the last NaN, as PyTorch does."""
    largest = candidates.amax(axis)
    ranks = torch.where(candidates == largest.unsqueeze(axis), positions, 2**62)
    return largest, torch.where(candidates.isnan(), -positions, ranks).amin(axis).abs()


def _positions(shape: Sizes) -> Any:
    """Numbers the elements of a channel. Floats stay on the device, and are used where they are exact."""
    count = math.prod(shape)
    return torch.arange(count, dtype=torch.float32 if count <= 2**24 else torch.int64).reshape(shape)


def _max_pool(x: Any, windows: Sequence[Windows]) -> tuple[Any, Any]:
    """Returns the maxima and their positions within a channel. It pools one axis at a time, from the last."""
    positions = _positions(x.shape[-len(windows) :])
    for axis in range(-1, -len(windows) - 1, -1):
        rows = [_inside(window, x.shape[axis]) for window in windows[axis]]
        width = max(map(len, rows))
        index = torch.tensor([i for row in rows for i in row + row[-1:] * (width - len(row))])
        x, positions = (t.index_select(axis, index).unflatten(axis, (len(rows), width)) for t in (x, positions))
        x, positions = _first_maximum(x, positions, axis)
    return x, positions.long()


@decomposes("adaptive_max_pool2d", "adaptive_max_pool3d")
def adaptive_max_pool(x: Any, size: Sizes) -> Any:
    return _max_pool(x, _adaptive(x.shape, size))


@decomposes("max_pool2d_with_indices")
def max_pool2d(
    x: Any, size: Sizes, stride: Sizes = (), padding: Sizes = (0,), dilation: Sizes = (1,), ceil_mode: bool = False
) -> Any:
    """Takes the maxima from the runner's kernel. The nodes for the positions are dropped unless they are read."""
    options = size, stride, padding, dilation, ceil_mode
    largest, positions = _max_pool(x, _sliding(2, x.shape, *options))
    return aten.max_pool2d_with_indices(x, *options)[0] if x.is_floating_point() else largest, positions


def _pool_in_two_passes(x: Any, size: Sizes, stride: Sizes, padding: Sizes, dilation: Sizes, ceil_mode: bool) -> Any:
    """Returns the arguments and the results of a 2-D pool over each plane, and of one along the depth."""
    options = [per_axis(option, 3) for option in (size, stride or size, padding, dilation)]
    planes = (x.flatten(0, -3)[None], *(option[1:] for option in options), ceil_mode)
    pooled = aten.max_pool2d_with_indices(*planes)
    columns = pooled[0].reshape(1, -1, x.shape[-3], pooled[0].shape[-2:].numel())
    depth = (columns, *([option[0], unit] for option, unit in zip(options, (1, 1, 0, 1))), ceil_mode)
    return (planes, pooled), (depth, aten.max_pool2d_with_indices(*depth))


@decomposes("max_pool3d_with_indices")
def max_pool3d(
    x: Any, size: Sizes, stride: Sizes = (), padding: Sizes = (0,), dilation: Sizes = (1,), ceil_mode: bool = False
) -> Any:
    options = size, stride, padding, dilation, ceil_mode
    _, (_, (largest, _)) = _pool_in_two_passes(x, *options)
    return largest, _max_pool(x, _sliding(3, x.shape, *options))[1]


@decomposes("max_pool3d_with_indices_backward")
def max_pool3d_backward(gradient: Any, x: Any, *options: Any) -> Any:
    for arguments, (largest, positions) in reversed(_pool_in_two_passes(x, *options[:-1])):
        gradient = aten.max_pool2d_with_indices_backward(gradient.reshape(largest.shape), *arguments, positions)
    return gradient


def _register_by_positions(axes: int) -> None:
    """Registers the decompositions over this many axes that work with the positions of the maxima."""

    @decomposes(f"adaptive_max_pool{axes}d_backward", f"fractional_max_pool{axes}d_backward")
    def backward(gradient: Any, x: Any, *options: Any) -> Any:
        positions = options[-1]
        return torch.zeros_like(x).flatten(-axes).scatter_add(-1, positions.flatten(-axes), gradient.flatten(-axes))

    @decomposes(f"max_unpool{axes}d")
    def unpool(x: Any, positions: Any, size: Sizes, *options: Any) -> Any:
        zeros = x.new_zeros(*x.shape[:-axes], math.prod(size))
        return zeros.scatter(-1, positions.flatten(-axes), x.flatten(-axes))

    @decomposes(f"fractional_max_pool{axes}d")
    def fractional(x: Any, size: Sizes, output_size: Sizes, samples: Any) -> Any:
        """Computes fractional max pooling, whose windows depend on a random number for each channel and axis."""
        shape = x.shape[-axes:]
        x = x.reshape(-1, *shape)
        positions = _positions(shape).expand(x.shape)
        samples = samples.flatten(0, 1)[: len(x)]
        for axis in reversed(range(axes)):
            sample = samples[:, axis if axes == 3 else 1 - axis, None]  # In two dimensions, the width comes first.
            count, last = output_size[axis], shape[axis] - size[axis]
            step = last / max(count - 1, 1)
            starts = ((torch.arange(count - 1) + sample) * step).long() - (sample * step).long()
            starts = torch.cat([starts, starts.new_full((len(x), 1), last)], 1)
            index = (starts[..., None] + torch.arange(size[axis])).reshape(len(x), *[1] * (axes - 1), -1)
            x, positions = (t.movedim(1 + axis, -1) for t in (x, positions))
            index = index.expand(*x.shape[:-1], -1)
            x, positions = (t.gather(-1, index).unflatten(-1, (count, size[axis])) for t in (x, positions))
            x, positions = (t.movedim(-1, 1 + axis) for t in _first_maximum(x, positions, -1))
        return x, positions.long()


_register_by_positions(2)
_register_by_positions(3)
