"""Answers questions about the memory of tensors on the host."""

import torch


def is_shared(tensor: torch.Tensor) -> bool:
    """Reports whether another tensor or an array has the same storage."""
    own = 2  # The tensor and the storage's Python object each have a reference.
    return bool(torch._C._storage_Use_Count(tensor.untyped_storage()._cdata) > own)


def have_same_bytes(a: torch.Tensor, b: torch.Tensor) -> bool:
    """Reports whether two tensors have the same type, shape and bits, so NaN equals itself but 0.0 is not -0.0."""
    if a.dtype is not b.dtype or not a.is_floating_point():
        return a.dtype is b.dtype and torch.equal(a, b)
    integers = {1: torch.int8, 2: torch.int16, 4: torch.int32, 8: torch.int64}[a.element_size()]
    return torch.equal(a.view(integers), b.view(integers))


def overlap(a: torch.Tensor, b: torch.Tensor) -> bool:
    (a_start, a_end), (b_start, b_end) = _span(a), _span(b)
    return a_start < b_end and b_start < a_end


def lies_within(inner: torch.Tensor, outer: torch.Tensor) -> bool:
    """Reports whether outer is dense, and holds all elements of inner in the same type."""
    (inner_start, inner_end), (start, end) = _span(inner), _span(outer)
    return inner.dtype is outer.dtype and start <= inner_start and inner_end <= end == start + outer.nbytes


def _span(tensor: torch.Tensor) -> tuple[int, int]:
    """Returns the addresses of a tensor's first byte and of the byte after its last."""
    last = sum((size - 1) * stride for size, stride in zip(tensor.shape, tensor.stride()))
    return tensor.data_ptr(), tensor.data_ptr() + (last + 1) * tensor.element_size() * bool(tensor.numel())
