"""Applies the type rules of PyTorch's autocast for GPUs, as far as they keep or raise precision.

Only PyTorch's dispatcher knows those rules, and it applies them only to a GPU's tensors. A function is therefore tried
once for each combination of types, on tensors that claim to be on a GPU and have no elements.
"""

import functools
import warnings
from collections.abc import Callable, Sequence
from typing import Any, Self

import torch
from torch import Tensor
from torch.utils._python_dispatch import _disable_current_modes
from torch.utils._pytree import tree_leaves, tree_map_only

from .._ops.aten import HALVES, tensors_in
from .autocast import autocast_state

_PYTHON_MODULES = ("torch.nn.functional", "torch.functional")
_OPERATOR_NAMES = {"__matmul__": "matmul", "__rmatmul__": "matmul", "__pow__": "pow", "__rpow__": "pow"}
_OPERATOR_NAMES |= {"__rdiv__": "reciprocal", "__rtruediv__": "reciprocal"}
_MOVES = ("to", "pin_memory")
# PyTorch registers one set of rules for XPU and CUDA. Some operators on CUDA tensors would start a local GPU's driver.
_GPU = torch.device("xpu", 0)

_widens: dict[tuple[Any, ...], bool] = {}


def with_autocast_types(
    func: Any, args: Sequence[Any], kwargs: dict[str, Any], widen: Callable[[Tensor], Tensor] = Tensor.float
) -> tuple[Sequence[Any], dict[str, Any]]:
    """Returns the arguments for a call within autocast.

    The 16-bit tensors become float32 if autocast would give that type, or would convert mixed types to a common one.
    """
    if not _may_have_rule(func) or kwargs.get("out") is not None:
        return args, kwargs
    values = (*args, *kwargs.values())
    dtypes = [x.dtype for x in tensors_in(values)]
    if not any(dtype in HALVES for dtype in dtypes):
        return args, kwargs
    key = (func, *dtypes, *(x for x in values if isinstance(x, (torch.dtype, str))))
    if key not in _widens:
        is_mixed = len({dtype for dtype in dtypes if dtype.is_floating_point}) > 1
        calls, results = _try(func, args, kwargs, autocasts=True)
        has_rule = calls != _try(func, args, kwargs, autocasts=False)[0]
        if is_mixed:  # A trial without results has needed a kernel that only a real GPU has.
            _widens[key] = has_rule or not results
        else:
            _widens[key] = has_rule and results.isdisjoint(HALVES)
    if not _widens[key]:
        return args, kwargs
    args, kwargs = tree_map_only(Tensor, lambda x: widen(x) if x.dtype in HALVES else x, (args, kwargs))
    return args, kwargs


@functools.lru_cache(maxsize=4096)
def _may_have_rule(func: Any) -> bool:
    """Reports whether a function is an operator with a rule, or is composed of other operators."""
    if getattr(func, "__module__", None) in _PYTHON_MODULES:
        return True
    name = getattr(func, "__name__", "").partition(".")[0]
    name = _OPERATOR_NAMES.get(name, name)
    if name.startswith("__") or name in _MOVES:
        return False
    return any(
        torch._C._dispatch_has_kernel(operator) and torch._C._dispatch_has_kernel_for_dispatch_key(operator, key)
        for schema in torch._C._jit_get_schemas_for_operator(f"aten::{name}")
        for operator in [f"{schema.name}.{schema.overload_name}".rstrip(".")]
        for key in ("AutocastXPU", "CompositeImplicitAutograd")
    )


def _try(func: Any, args: Sequence[Any], kwargs: dict[str, Any], autocasts: bool) -> tuple[list[Any], set[torch.dtype]]:
    """Returns the operators that a call would run on a GPU with their types, and the types of its results."""
    calls: list[Any] = []
    dtype = torch.float16 if torch.float16 in _dtypes_in((args, kwargs)) else torch.bfloat16

    def probe(x: Tensor) -> _Probe:
        return _Probe(torch.empty(x.shape, dtype=x.dtype, device="meta"), calls)

    with torch._C.DisableTorchFunction(), _disable_current_modes(), warnings.catch_warnings():
        warnings.simplefilter("ignore")
        args, kwargs = tree_map_only(Tensor, probe, (args, kwargs))
        try:
            with autocast_state(_GPU.type, autocasts, dtype):
                return calls, _dtypes_in(func(*args, **kwargs))
        except Exception:  # noqa: BLE001 - The call itself raises any error that matters.
            return calls, set()


def _dtypes_in(values: Any) -> set[torch.dtype]:
    return {x.dtype for x in tree_leaves(values) if isinstance(x, Tensor)}


class _Probe(Tensor):
    """A GPU's tensor that stands for one on the meta device, and notes the operators that get it."""

    meta: Tensor
    calls: list[Any]

    __torch_function__ = torch._C._disabled_torch_function_impl  # type: ignore[assignment]

    def __new__(cls, meta: Tensor, calls: list[Any]) -> Self:
        probe = Tensor._make_wrapper_subclass(cls, meta.shape, meta.stride(), dtype=meta.dtype, device=_GPU)
        probe.meta, probe.calls = meta, calls
        return probe

    @classmethod
    def __torch_dispatch__(cls, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:  # type: ignore[override]
        calls = next(x.calls for x in tree_leaves((args, kwargs)) if isinstance(x, _Probe))
        args, kwargs = tree_map_only(_Probe, lambda x: x.meta, (args, kwargs or {}))
        if "device" in kwargs:
            kwargs["device"] = "meta"
        result = func(*args, **kwargs)
        calls.append((func, _dtypes_in(result)))
        return tree_map_only(Tensor, lambda x: _Probe(x, calls), result)
