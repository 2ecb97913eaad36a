"""Takes the arguments of an ATen call apart, and puts its results together."""

from collections.abc import Sequence
from typing import Any

import torch

from .._capture.placeholder import Layout
from .buffers import Value
from .signatures import DeviceSignature, is_lifted
from .tensor import DeviceTensor, wrap


def describe_arguments(
    items: Any, lifts: bool, key: list[Any], tensors: list[DeviceTensor], scalars: list[float]
) -> bool:
    """Appends what decides a call's signature to a key, and collects the call's tensors and lifted numbers.

    It returns False at the first tensor that is on the host.
    """
    for x in items:
        kind = type(x)
        if kind is DeviceTensor:
            key.append(x._value.key)
            tensors.append(x)
        elif lifts and is_lifted(x):
            key.append(kind)
            scalars.append(x)
        elif kind is int or x is None:
            key.append(x)
        elif kind is list or kind is tuple or kind is torch.Size:
            key.append((list, len(x)))
            if not describe_arguments(x, False, key, tensors, scalars):
                return False
        elif isinstance(x, torch.Tensor):
            return False
        else:
            key.append((kind, x.hex() if kind is float else x))
    return True


def views_of(signature: DeviceSignature, tensor: DeviceTensor) -> Any:
    """Returns the results of a call that only describes parts of its operand."""
    parent, owner = tensor._value, tensor._owner
    if type(signature.results) is Layout:
        return wrap(Value(parent.buffer, signature.results, parent, (signature, 0, parent.path)), owner)
    layouts = enumerate(signature.results)
    return [wrap(Value(parent.buffer, layout, parent, (signature, i, parent.path)), owner) for i, layout in layouts]


def nested_results(
    signature: DeviceSignature, results: Sequence[DeviceTensor | None], tensors: Sequence[DeviceTensor]
) -> Any:
    """Nests a call's flattened results as its operator returns them."""
    returned = signature.returned
    if len(returned) == 1 and type(signature.results) is Layout:
        return results[0] if returned[0] is None else tensors[returned[0]]
    remaining = iter(results)
    nested = []
    for operand, layouts in zip(returned, signature.by_result(signature.results)):
        own = [next(remaining) for _ in layouts] if isinstance(layouts, list) else next(remaining)
        nested.append(own if operand is None else tensors[operand])
    return nested[0] if len(nested) == 1 else tuple(nested) or None
