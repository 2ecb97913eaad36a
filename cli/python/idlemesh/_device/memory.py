"""Answers questions about the memory of tensors on the host."""

import sys
import weakref

import numpy as np
import torch

from .._base.tree import Array


def is_shared(tensor: torch.Tensor) -> bool:
    """Reports whether another tensor or an array has the same storage."""
    return _count_tensors(tensor) > 1


def is_held_outside(tensor: torch.Tensor) -> bool:
    """Reports whether something other than a tensor reaches a tensor's memory: an array, a storage or a process."""
    if _count_references(tensor) > _OWN_REFERENCES:
        return True
    storage = tensor.untyped_storage()
    notes = vars(storage)
    return storage.is_shared() or bool(notes.get("_arrays")) or "_source" in notes and _is_reachable(notes["_source"])


def note_array(tensor: torch.Tensor, array: Array) -> None:
    """Records that an array was made from a tensor, and shares its memory."""
    vars(tensor.untyped_storage()).setdefault("_arrays", weakref.WeakValueDictionary())[id(array)] = array


def note_source(tensor: torch.Tensor, array: Array) -> None:
    """Records that a tensor was made from an array, and shares its memory."""
    vars(tensor.untyped_storage())["_source"] = weakref.ref(array)


def note_loan(loan: torch.Tensor) -> None:
    """Records that a buffer holds a tensor as its loan. Several buffers may have theirs in one storage."""
    vars(loan.untyped_storage()).setdefault("_loans", weakref.WeakValueDictionary())[id(loan)] = loan


def is_loan_in_use(loan: torch.Tensor) -> bool:
    """Reports whether anything but its own buffer can read or write the elements of a loan."""
    if is_held_outside(loan):
        return True
    loans = vars(loan.untyped_storage())["_loans"]
    return _count_tensors(loan) > len(loans) or any(x is not loan and overlap(x, loan) for x in loans.values())


def _count_tensors(tensor: torch.Tensor) -> int:
    """Returns the number of tensors on a tensor's storage, whose Python object holds one more reference."""
    return int(torch._C._storage_Use_Count(tensor.untyped_storage()._cdata)) - 1


def _count_references(tensor: torch.Tensor) -> int:
    return sys.getrefcount(tensor.untyped_storage())


_OWN_REFERENCES = _count_references(torch.empty(1))


def _is_reachable(source: "weakref.ref[Array]") -> bool:
    """Reports whether anything but a tensor's storage refers to the array that it was made from, or to its base."""
    own = 2  # The storage or the next view has one reference, and the argument of getrefcount is another.
    owners = [source(), getattr(source(), "base", None)]
    while isinstance(owners[-1], memoryview) or isinstance(getattr(owners[-1], "base", None), (np.ndarray, memoryview)):
        owners.append(getattr(owners[-1], "obj" if isinstance(owners[-1], memoryview) else "base"))
    listed = 1  # A variable would not do, because Python may borrow its reference for a call.
    return any(owners[i] is not None and sys.getrefcount(owners[i]) > own + listed for i in range(len(owners)))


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
