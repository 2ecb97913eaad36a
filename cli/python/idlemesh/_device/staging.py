"""Runs the calls on staged tensors, whose results are on the GPU too, and the calls that create a tensor there."""

from collections.abc import Sequence
from typing import Any

import torch
from torch.utils._python_dispatch import TorchDispatchMode

from .._capture.placeholder import Layout
from .._capture.recording import schema_of, written_tensors
from .._ops.aten import aten, tensors_in
from .names import CPU, GPU, named
from .tensor import DeviceTensor, StagedTensor, WrapperTensor, elements_of, with_device


class Creating(TorchDispatchMode):
    """Stages what the calls within it create on the GPU from ordinary tensors, or from none."""

    def __torch_dispatch__(self, op: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        kwargs = kwargs or {}
        # torch.tensor makes its result without any mode, and then passes it to lift_fresh. So does as_tensor with the
        # memory of an array, which cannot be resized, and which it has yet to copy.
        is_fresh = op is aten.lift_fresh.default and args[0].untyped_storage().resizable()
        if (is_fresh or kwargs.get("device") == GPU) and DeviceTensor not in types:
            return WrapperTensor.backend.dispatch_staged(op, types, args, kwargs)
        return op(*args, **kwargs)


def run_staged(run: Any, op: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
    """Calls run(op, args, kwargs) with the elements of the staged operands, and puts the new results on the GPU."""
    device = named(kwargs.get("device") or GPU)
    own_kwargs = {name: _unstaged(x) for name, x in kwargs.items()}
    if device is GPU and "device" in kwargs:
        own_kwargs["device"] = CPU
    result = run(op, _unstaged(args), own_kwargs)
    if not schema_of(op).written:
        return results_on(op, result, device)

    for tensor in written_tensors(op, args, kwargs):
        if type(tensor) is StagedTensor and Layout.of(tensor) != Layout.of(tensor._elements):
            tensor.rebind(tensor._elements)
    operands = {id(elements_of(x)): x for x in tensors_in([args, *kwargs.values()])}
    return results_on(op, result, device, operands)


def results_on(op: Any, result: Any, device: torch.device, operands: dict[int, torch.Tensor] | None = None) -> Any:
    """Puts a call's new results on a named device. A result whose identity is among the operands is not new."""
    if device is not GPU:
        return result
    if op is aten._pack_padded_sequence.default:  # The sizes of its batches are on the CPU for every device.
        return with_device(result[0], device), result[1]
    if type(result) in (list, tuple):
        return type(result)([results_on(op, x, device, operands) for x in result])
    if operands and id(result) in operands:
        return operands[id(result)]
    return with_device(result, device)


def _unstaged(x: Any) -> Any:
    kind = type(x)
    if kind is StagedTensor:
        return x._elements
    return [_unstaged(item) for item in x] if kind is list or kind is tuple else x
