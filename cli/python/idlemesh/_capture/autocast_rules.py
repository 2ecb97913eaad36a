"""Applies the type rules of PyTorch's autocast for GPUs, as far as they keep or raise precision.

Only PyTorch's dispatcher knows those rules, and it applies them only to a GPU's tensors. A function is therefore tried
once for each combination of types, on tensors that claim to be on a GPU and have no elements.
"""

import functools
import warnings
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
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
_WITH_STATISTICS = ("batch_norm", "instance_norm")  # Their schemas do not say that they write running statistics.
_CONVERTIBLE = (torch.float32, *HALVES)
# PyTorch registers one set of rules for XPU and CUDA. Some operators on CUDA tensors would start a local GPU's driver.
_GPU = torch.device("xpu", 0)

_Key = tuple[Any, ...]
"""A function, with the types and the strings among the arguments of a call."""

_widens: dict[_Key, bool] = {}
_refuses: dict[_Key, bool] = {}


def with_autocast_types(
    func: Any, args: Sequence[Any], kwargs: dict[str, Any], convert: Callable[[Tensor, torch.dtype], Tensor] = Tensor.to
) -> tuple[Sequence[Any], dict[str, Any]]:
    """Returns the arguments for a call within autocast.

    The 16-bit tensors become float32 if autocast would give that type, or would convert mixed types to a common one.

    The mesh gives float32 for some results that have 16 bits on a GPU, so an operator without a rule can get mixed
    types too. If it refuses them, they become float32, or take the type of the tensor that it writes. That tensor is
    never converted, since the write to a copy would be lost.
    """
    if not _may_have_rule(func) and not _schemas_of(func) and func is not Tensor.__setitem__:
        return args, kwargs
    tensors = list(tensors_in((*args, *kwargs.values())))
    dtypes = [x.dtype for x in tensors]
    if not any(dtype in HALVES for dtype in dtypes):
        return args, kwargs
    name = _name_of(func)
    is_mixed = len({dtype for dtype in dtypes if dtype.is_floating_point}) > 1
    written = _written(name, args, kwargs)
    # A function that writes a list of tensors has no common type.
    common: Any = torch.float32 if written is None else getattr(written, "dtype", None)
    key = (func, common, *dtypes, *(x for x in (*args, *kwargs.values()) if isinstance(x, (torch.dtype, str))))
    if name.endswith(_WITH_STATISTICS):
        common, tensors = dtypes[-1], tensors[:1]  # The input takes the type of the parameters.
    elif written is not None or not _may_have_rule(func) or not _gives_float32(func, args, kwargs, key, is_mixed):
        if not is_mixed or common not in _CONVERTIBLE:
            return args, kwargs
        if func is not Tensor.__setitem__ and not _needs_common_type(func, args, kwargs, key, common):
            return args, kwargs
    chosen = {id(x) for x in tensors if x.dtype is not common and x.dtype in _CONVERTIBLE}
    args, kwargs = tree_map_only(Tensor, lambda x: convert(x, common) if id(x) in chosen else x, (args, kwargs))
    return args, kwargs


def _name_of(func: Any) -> str:
    name: str = getattr(func, "__name__", "").partition(".")[0]
    return _OPERATOR_NAMES.get(name, name)


def _written(name: str, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
    """Returns the argument that a function changes, or None if it has only results."""
    is_in_place = name == "__setitem__" or name.endswith("_") and not name.endswith("__")
    return next(iter((*args, *kwargs.values()))) if is_in_place else kwargs.get("out")


def _gives_float32(func: Any, args: Sequence[Any], kwargs: dict[str, Any], key: _Key, is_mixed: bool) -> bool:
    """Reports whether autocast would give float32 for a call, or would convert its mixed types to a common one."""
    dtype = torch.float16 if torch.float16 in key else torch.bfloat16
    if torch.get_autocast_dtype("cpu") is torch.float32:  # A GPU's context can have that type.
        dtype = torch.float32
    key = (*key, dtype)
    if key not in _widens:
        calls, results = _try(func, args, kwargs, True, dtype)
        has_rule = calls != _try(func, args, kwargs, False, dtype)[0]
        if is_mixed:  # A trial without results has needed a kernel that only a real GPU has.
            _widens[key] = has_rule or not results
        else:
            _widens[key] = has_rule and results.isdisjoint(HALVES)
    return _widens[key]


def _needs_common_type(func: Any, args: Sequence[Any], kwargs: dict[str, Any], key: _Key, common: torch.dtype) -> bool:
    """Reports whether an operator refuses a call's mixed types. Only real kernels check that, so it tries the CPU's."""
    if key not in _refuses:
        is_random = any(x.name == "generator" for schema in _schemas_of(func) for x in schema.arguments)
        if is_random or not _schemas_of(func) or _accepts(func, args, kwargs, None):
            _refuses[key] = False
        elif _accepts(func, args, kwargs, common):
            _refuses[key] = True
    return _refuses.get(key, False)


def _accepts(func: Any, args: Sequence[Any], kwargs: dict[str, Any], common: torch.dtype | None) -> bool:
    """Tries a call on tensors of one element, which have a common type unless that is None."""

    def element(x: Tensor) -> Tensor:
        return torch.zeros([1] * x.dim(), dtype=common if common and x.dtype in _CONVERTIBLE else x.dtype)

    with _in_plain_pytorch():
        args, kwargs = tree_map_only(Tensor, element, (args, kwargs))
        try:
            func(*args, **kwargs)
        except Exception:  # noqa: BLE001 - The call itself raises any error that matters.
            return False
    return True


@contextmanager
def _in_plain_pytorch() -> Iterator[None]:
    with torch._C.DisableTorchFunction(), _disable_current_modes(), warnings.catch_warnings():
        warnings.simplefilter("ignore")
        yield


@functools.lru_cache(maxsize=4096)
def _schemas_of(func: Any) -> list[Any]:
    """Returns the schemas of the operators that a function stands for. A move between devices has none."""
    name = _name_of(func)
    if name.startswith("__") or name in _MOVES:
        return []
    schemas = torch._C._jit_get_schemas_for_operator(f"aten::{name}")
    return [schema for schema in schemas if torch._C._dispatch_has_kernel(_operator_of(schema))]


def _operator_of(schema: Any) -> str:
    return f"{schema.name}.{schema.overload_name}".rstrip(".")


@functools.lru_cache(maxsize=4096)
def _may_have_rule(func: Any) -> bool:
    """Reports whether a function is an operator with a rule, or is composed of other operators."""
    if getattr(func, "__module__", None) in _PYTHON_MODULES:
        return True
    return any(
        torch._C._dispatch_has_kernel_for_dispatch_key(_operator_of(schema), key)
        for schema in _schemas_of(func)
        for key in ("AutocastXPU", "CompositeImplicitAutograd")
    )


def _try(
    func: Any, args: Sequence[Any], kwargs: dict[str, Any], autocasts: bool, dtype: torch.dtype
) -> tuple[list[Any], set[torch.dtype]]:
    """Returns the operators that a call would run on a GPU with their types, and the types of its results."""
    calls: list[Any] = []

    def probe(x: Tensor) -> _Probe:
        return _Probe(torch.empty(x.shape, dtype=x.dtype, device="meta"), calls)

    with _in_plain_pytorch():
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
