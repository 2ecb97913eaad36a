"""Convolutions over three axes. The filter's positions along the depth become channels of a 2-D convolution."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

import torch

from ..._ops.aten import aten
from ._registry import decomposes, require_floats
from .resampling import per_axis


@dataclass
class _Convolution:
    """A convolution that is not transposed, with the shapes of its input and its filters."""

    shape: Sequence[int]
    filter_shape: Sequence[int]
    stride: list[int]
    padding: list[int]
    dilation: list[int]
    groups: int

    def _planes(self, depth: int) -> Any:
        """Returns the planes of the padded input that each of depth windows reads."""
        starts = torch.arange(depth)[:, None] * self.stride[0]
        return (starts + torch.arange(self.filter_shape[2]) * self.dilation[0]).flatten()

    def _unfold(self, x: Any, depth: int) -> Any:
        """Returns an image for each window along the depth."""
        images, channels, _, height, width = self.shape
        padded = aten.constant_pad_nd(x, [0, 0, 0, 0, self.padding[0], self.padding[0]])
        windows = padded.index_select(2, self._planes(depth)).reshape(images, channels, depth, -1)
        return windows.transpose(1, 2).reshape(images * depth, -1, height, width)

    def _options(self) -> tuple[Any, ...]:
        return self.stride[1:], self.padding[1:], self.dilation[1:], False, [0, 0], self.groups

    def forward(self, x: Any, filters: Any, bias: Any, depth: int) -> Any:
        y = aten.convolution(self._unfold(x, depth), filters.flatten(1, 2), bias, *self._options())
        return y.unflatten(0, (self.shape[0], depth)).transpose(1, 2)

    def backward(self, gradient: Any, x: Any, filters: Any) -> tuple[Any, Any]:
        """Returns the gradients of the input and of the filters. The runner computes only those that are used."""
        images, channels, planes, height, width = self.shape
        depth, margin = gradient.shape[2], self.padding[0]
        operands = gradient.transpose(1, 2).flatten(0, 1), self._unfold(x, depth), filters.flatten(1, 2)
        of_windows = aten.convolution_backward(*operands, None, *self._options(), [True, False, False])[0]
        of_filters = aten.convolution_backward(*operands, None, *self._options(), [False, True, False])[1]
        of_windows = of_windows.reshape(images, depth, channels, -1).transpose(1, 2)
        padded = gradient.new_zeros(images, channels, planes + 2 * margin, height, width)
        padded = padded.index_add(2, self._planes(depth), of_windows.reshape(images, channels, -1, height, width))
        return padded.narrow(2, margin, planes), of_filters.reshape(self.filter_shape)


def _describe(shape: Sequence[int], filters: Any, groups: int, *options: Sequence[int]) -> _Convolution:
    stride, padding, dilation = (per_axis(option, 3) for option in options)
    return _Convolution(shape, filters.shape, stride, padding, dilation, groups)


@decomposes("convolution")
def convolution(
    x: Any,
    filters: Any,
    bias: Any,
    stride: Sequence[int],
    padding: Sequence[int],
    dilation: Sequence[int],
    transposed: bool,
    output_padding: Sequence[int],
    groups: int,
) -> Any:
    require_floats(x)
    if filters.dim() != 5:
        return NotImplemented
    # Only the shape of this call's result is used.
    y = aten.convolution(x, filters, bias, stride, padding, dilation, transposed, output_padding, groups)
    if not transposed:
        return _describe(x.shape, filters, groups, stride, padding, dilation).forward(x, filters, bias, y.shape[2])
    # A transposed convolution is the gradient of one whose input and output are exchanged.
    exchanged = _describe(y.shape, filters, groups, stride, padding, dilation)
    y = exchanged.backward(x, x.new_zeros(y.shape), filters)[0]
    return y if bias is None else y + bias.reshape(-1, 1, 1, 1)


@decomposes("convolution_backward")
def convolution_backward(
    gradient: Any,
    x: Any,
    filters: Any,
    bias_shape: Sequence[int] | None,
    stride: Sequence[int],
    padding: Sequence[int],
    dilation: Sequence[int],
    transposed: bool,
    output_padding: Sequence[int],
    groups: int,
    wanted: Sequence[bool],
) -> Any:
    if filters.dim() != 5:
        return NotImplemented
    if transposed:
        exchanged = _describe(gradient.shape, filters, groups, stride, padding, dilation)
        of_input = exchanged.forward(gradient, filters, None, x.shape[2])
        of_input = of_input[..., : x.shape[3], : x.shape[4]]  # Output padding can make room for further windows.
        of_filters = exchanged.backward(x, gradient, filters)[1]
    else:
        plain = _describe(x.shape, filters, groups, stride, padding, dilation)
        of_input, of_filters = plain.backward(gradient, x, filters)
    return of_input, of_filters, gradient.sum((0, 2, 3, 4))
