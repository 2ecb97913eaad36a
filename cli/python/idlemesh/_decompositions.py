"""Decompositions of backward operators for which neither PyTorch has one nor the runner a kernel."""

import functools
from collections.abc import Callable, Sequence
from typing import Any

import torch

aten = torch.ops.aten


def _resize_backward(
    resize: Callable[..., Any],
    gradient: Any,
    output_size: Sequence[int],
    input_size: Sequence[int],
    align_corners: bool,
    scales_h: float | None = None,
    scales_w: float | None = None,
) -> Any:
    """Resizing is linear along each axis, so the resized identity is its matrix, and the transpose gives the gradient."""
    rows, columns = (
        resize(torch.eye(old, dtype=gradient.dtype)[None, None], [new, old], align_corners, scale, None)[0, 0]
        for old, new, scale in zip(input_size[2:], output_size, (scales_h, scales_w))
    )
    return (rows.T @ gradient @ columns).contiguous()


def _as_strided_scatter(
    x: Any, source: Any, size: Sequence[int], stride: Sequence[int], offset: int | None = None
) -> Any:
    if not x.is_contiguous() or x.storage_offset():
        return NotImplemented
    places = torch.arange(x.numel()).as_strided(size, stride, offset)
    return x.flatten().index_put((places.flatten(),), source.flatten()).view(x.shape)


BACKWARD: dict[Any, Callable[..., Any]] = {
    aten.as_strided_scatter.default: _as_strided_scatter,
    aten.upsample_bicubic2d_backward.default: functools.partial(_resize_backward, aten.upsample_bicubic2d),
    aten.upsample_bilinear2d_backward.default: functools.partial(_resize_backward, aten.upsample_bilinear2d),
}
