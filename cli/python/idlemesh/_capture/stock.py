"""Names PyTorch's stock functions and its layers without weights, so that any process can find them again.

A step may replace an activation by another. A checkpoint holds no code, so it can carry that change only by a name.
"""

import functools
from types import BuiltinFunctionType, FunctionType
from typing import Any

import torch
from torch.nn import functional
from torch.nn.modules import activation, dropout, flatten, loss, pooling


@functools.cache
def _by_name() -> dict[str, Any]:
    found: dict[str, Any] = {"torch.nn.Identity": torch.nn.Identity}
    for module in activation, dropout, flatten, loss, pooling:
        found |= {f"torch.nn.{name}": vars(module)[name] for name in module.__all__}
    del found["torch.nn.MultiheadAttention"], found["torch.nn.PReLU"]
    for module in torch, functional:
        for name, x in vars(module).items():
            is_layer = isinstance(x, FunctionType) and x.__module__ == functional.__name__
            if not name.startswith("_") and (is_layer or isinstance(x, BuiltinFunctionType)):
                found[f"{module.__name__}.{name}"] = x
    return found


@functools.cache
def _names() -> dict[int, str]:
    return {id(x): name for name, x in sorted(_by_name().items(), key=lambda item: item[0])}


def stock_name(x: Any) -> str | None:
    """Returns the name of one of PyTorch's functions, or of the class of a layer without weights, or else None."""
    return None if isinstance(x, type) else _names().get(id(type(x) if isinstance(x, torch.nn.Module) else x))


def from_stock(name: str) -> Any:
    """Is the inverse of stock_name, and returns None for an unknown name. The caller must set a layer's attributes."""
    found = _by_name().get(name)
    if not isinstance(found, type):
        return found
    layer: Any = object.__new__(found)
    torch.nn.Module.__init__(layer)
    return layer
