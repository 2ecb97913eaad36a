"""Reads and changes the members of Python objects: attributes, items, and the variables of functions.

A member's label is the Python syntax that selects it, such as ".weight" or "[0]". A path is a tuple of labels.
"""

import ast
import dataclasses
import dis
import functools
import sys
import threading
import weakref
from argparse import Namespace
from collections import OrderedDict, deque
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from enum import Enum
from numbers import Number
from types import (
    BuiltinFunctionType,
    CodeType,
    FunctionType,
    MemberDescriptorType,
    MethodType,
    ModuleType,
    SimpleNamespace,
)
from typing import Any

import torch
from torch.utils.data import DataLoader, Dataset

from .._base.source import is_users
from .stock import stock_name

Path = tuple[str, ...]

PRIMITIVES = (type(None), bool, int, float, str)
WEAK_REFERENCE = "()"  # This label selects the target of a weak reference.
HOOK_TABLES = ("._forward_pre_hooks", "._forward_hooks", "._backward_hooks")
_MAX_ITEMS = 10_000  # A longer container is taken for data, and only a change of its length is noticed.
_MAX_SETTINGS = 256  # A global variable with more items than this is not taken for a setting.
_REGISTERED = (torch.nn.Module, torch.nn.Parameter)
_MODULE_TABLES = ("_modules", "_parameters", "_buffers")
# PyTorch's bookkeeping in a module or an optimizer says nothing about what a step computes.
_MODULE_INTERNALS = set(vars(torch.nn.Module())) - {"training", *(label[1:] for label in HOOK_TABLES)}
_OPTIMIZER_INTERNALS = {"param_groups", "state", "step", "_opt_called", "_zero_grad_profile_name"}


def name_of(path: Path) -> str:
    return "".join(path).removeprefix(".")


def is_below(path: Path, roots: Collection[Path]) -> bool:
    """Reports whether a path is one of the roots, or starts with one."""
    return bool(roots) and any(path[:length] in roots for length in range(1, len(path) + 1))


def is_optimizer(x: Any) -> bool:
    """Reports whether x is an optimizer that has its own parameter groups, unlike Accelerate's wrapper."""
    return isinstance(x, torch.optim.Optimizer) and "param_groups" in vars(x)


def parameters_of(optimizer: torch.optim.Optimizer) -> list[torch.Tensor]:
    return [parameter for group in optimizer.param_groups for parameter in group["params"]]


def is_compiled(x: Any) -> bool:
    return isinstance(x, FunctionType) and hasattr(x, "_torchdynamo_orig_callable")


def members(x: Any) -> dict[str, Any] | None:
    """Returns an object's members by their labels, or None if it is opaque."""
    if type(x) is OrderedDict and not x:  # Most objects of a model are empty tables of hooks.
        return {}
    if isinstance(x, torch.Tensor):
        return {".requires_grad": x.requires_grad, ".grad": x.grad} if x.is_leaf else {}
    if isinstance(x, torch.nn.Module):
        tables = {f".{name}": member for table in _MODULE_TABLES for name, member in vars(x)[table].items()}
        return tables | _attributes(x, _MODULE_INTERNALS)
    if is_optimizer(x):
        return _members_of_optimizer(x)
    if isinstance(x, (dict, list, tuple, deque)):
        if len(x) > _MAX_ITEMS:
            return None
        if isinstance(x, dict):
            return {_label(key, i): item for i, (key, item) in enumerate(x.items())}
        return {f"[{i}]": item for i, item in enumerate(x)}
    if isinstance(x, (FunctionType, MethodType, functools.partial, weakref.ref)):
        return _members_of_callable(x)
    if isinstance(x, DataLoader):
        return _members_of_loader(x)
    if isinstance(x, type):
        own = {f".{name}": value for name, value in vars(x).items() if name == "__call__" or name[:2] != "__"}
        return own | {".__base__": x.__base__} if is_users_class(x) else None
    if isinstance(x, ModuleType):
        return _members_of_module(x)
    has_attributes = hasattr(x, "__dict__") or _slots(x)
    if not _has_state(type(x)) or not has_attributes:
        return None
    return _attributes(x, ())


def kind_name(x: Any) -> str:
    """Returns a name for an object's kind, such as its class or its function, that is the same in every process."""
    name = stock_name(x)
    if name is not None:
        return name
    if isinstance(x, FunctionType) and x.__name__ == "<lambda>":
        return f"{x.__qualname__} {x.__code__.co_names} {x.__code__.co_firstlineno}"
    if isinstance(x, (FunctionType, BuiltinFunctionType, type)):
        return x.__qualname__
    return repr(x) if is_named_value(x) else type(x).__name__


def is_named_value(x: Any) -> bool:
    """Reports whether an object is immutable, and kind_name describes it completely, as for an enum or a dtype."""
    if isinstance(x, BuiltinFunctionType):
        return x.__self__ is None or isinstance(x.__self__, ModuleType)
    return isinstance(x, (Enum, Number, range, slice, torch.device, torch.dtype))


def tables_of(x: Any) -> list[dict[Any, Any]] | None:
    """Returns the dicts that hold all members of a module or a dict. It returns None for any other object."""
    if isinstance(x, torch.nn.Module):
        return [vars(x), *(vars(x)[table] for table in _MODULE_TABLES)]
    return [x] if isinstance(x, dict) else None


def set_members(x: Any, wanted: Mapping[str, Any]) -> None:
    """Changes a mutable object so that it has exactly these members."""
    if isinstance(x, (list, deque)):
        x.clear()
        x.extend(wanted.values())
        return
    current = members(x) or {}
    keys = {_label(key, i): key for i, key in enumerate(x)} if isinstance(x, dict) else {}
    for label in current.keys() - wanted.keys():
        _delete(x, keys.get(label, label))
    for label, value in wanted.items():
        if label in current and current[label] is value:
            continue
        if isinstance(x, dict):
            x[keys[label] if label in keys else ast.literal_eval(label[1:-1])] = value
        else:
            _set(x, label[1:], value)


def find(roots: Mapping[str, Any], path: Path) -> Any:
    """Returns the object at a path, or None."""
    return Finder(roots).find(path)


class Finder:
    """Finds the objects at many paths. It lists each object's members once, so they must not change meanwhile."""

    def __init__(self, roots: Mapping[str, Any]) -> None:
        self.roots = roots
        self._members: dict[Path, Mapping[str, Any]] = {(): roots}

    def find(self, path: Path, default: Any = None) -> Any:
        owner = path[:-1]
        if owner not in self._members:
            self._members[owner] = members(self.find(owner)) or {}
        return self._members[owner].get(path[-1], default)


def _label(key: Any, position: int) -> str:
    return f"[{key!r}]" if type(key) in (str, int, bool) else f"[#{position}]"


def _attributes(x: Any, omitted: Any) -> dict[str, Any]:
    own = {f".{name}": value for name, value in getattr(x, "__dict__", {}).items() if name not in omitted}
    for name, slot in _slots(x).items():
        with suppress(AttributeError):  # The slot has no value yet.
            own[f".{name}"] = slot.__get__(x)
    if is_users_class(type(x)):
        own[".__class__"] = type(x)
    return own


def _slots(x: Any) -> dict[str, MemberDescriptorType]:
    kind: Any = type(x)
    return _slots_of_class(kind)


@functools.lru_cache(maxsize=1024)
def _slots_of_class(kind: Any) -> dict[str, MemberDescriptorType]:
    tables = (vars(base) for base in kind.__mro__ if "__slots__" in vars(base))
    return {name: x for table in tables for name, x in table.items() if isinstance(x, MemberDescriptorType)}


def _is_users_module(x: Any) -> bool:
    if not isinstance(x, ModuleType):
        return False
    return is_users(vars(x).get("__file__") or next(iter(vars(x).get("__path__", ())), None))


def _members_of_module(module: ModuleType) -> dict[str, Any] | None:
    """Returns the small global values of one of the user's Python modules, or None for a library's module.

    The module's other globals may hold a whole dataset, so they count only as members of the functions that name them.
    """
    if not _is_users_module(module):
        return None
    return {f".{name}": x for name, x in vars(module).items() if not name.startswith("__") and _is_setting(x)}


def _is_setting(x: Any) -> bool:
    """Reports whether x is a primitive, or a small collection of primitives."""
    if isinstance(x, (SimpleNamespace, Namespace)) or dataclasses.is_dataclass(type(x)):
        x = getattr(x, "__dict__", {})
    if not isinstance(x, (dict, list, tuple, set)):
        return type(x) in PRIMITIVES
    items = x.values() if isinstance(x, dict) else x
    return len(x) <= _MAX_SETTINGS and all(type(item) in PRIMITIVES for item in items)


def _named_in_modules(found: Mapping[str, Any], code: CodeType) -> dict[str, Any]:
    """Returns the globals that a function's code can read as attributes of the user's modules, as in config.weight.

    found has the function's members so far. The labels of the results have two or more parts, such as ".config.weight".
    """
    named = {}
    modules = [(label, x) for label, x in found.items() if _is_users_module(x)]
    for label, module in modules:
        for name in filter(vars(module).__contains__, _names_in(code, ("_ATTR", "_METHOD"))):
            x = named[f"{label}.{name}"] = vars(module)[name]
            if _is_users_module(x) and all(x is not other for _, other in modules):
                modules.append((f"{label}.{name}", x))
    return named


def _members_of_loader(loader: DataLoader[Any]) -> dict[str, Any]:
    """Returns the members of a DataLoader that can affect a step: its boolean flags, and its sampler's epoch.

    Accelerate's loaders use such flags to tell its optimizers when an epoch ends.
    """
    found: dict[str, Any] = {f".{name}": value for name, value in vars(loader).items() if isinstance(value, bool)}
    sampler = getattr(vars(loader).get("sampler"), "__dict__", {})
    return found | {".sampler.epoch": sampler["epoch"]} if "epoch" in sampler else found


def _members_of_optimizer(optimizer: torch.optim.Optimizer) -> dict[str, Any]:
    parameters = parameters_of(optimizer)
    found: dict[str, Any] = {f".params[{i}]": parameter for i, parameter in enumerate(parameters)}
    found |= {f".param_groups[{i}]": group for i, group in enumerate(optimizer.param_groups)}
    found |= {f".state[{i}]": optimizer.state[p] for i, p in enumerate(parameters) if p in optimizer.state}
    return found | _attributes(optimizer, _OPTIMIZER_INTERNALS)


def _members_of_callable(x: Any) -> dict[str, Any]:
    """Returns the objects that a callable refers to, by their labels. Only the user's functions list their globals."""
    if isinstance(x, weakref.ref):
        return {WEAK_REFERENCE: x()}
    if isinstance(x, MethodType):
        return {".__self__": x.__self__, ".__func__": x.__func__}
    if isinstance(x, functools.partial):
        return {".func": x.func, ".args": x.args, ".keywords": x.keywords}
    if is_compiled(x):
        return {"._torchdynamo_orig_callable": x._torchdynamo_orig_callable}
    found = {}
    for name, cell in zip(x.__code__.co_freevars, x.__closure__ or ()):
        with suppress(ValueError):  # The variable has no value yet.
            found[f".{name}"] = cell.cell_contents
    if is_users(x.__code__.co_filename):
        found |= _attributes(x, ()) | {".__defaults__": x.__defaults__}
        found |= {f".{name}": x.__globals__[name] for name in _global_names(x.__code__) if name in x.__globals__}
        found |= _named_in_modules(found, x.__code__)
    return found


def _global_names(code: CodeType) -> tuple[str, ...]:
    return _names_in(code, ("_GLOBAL",))


@functools.lru_cache(maxsize=1 << 16)  # Each snapshot visits all functions in turn, so a smaller cache would never hit.
def _names_in(code: CodeType, suffixes: tuple[str, ...]) -> tuple[str, ...]:
    """Returns the names in the instructions whose opcodes end with one of the suffixes."""

    def names(code: CodeType) -> Iterator[str]:
        yield from (step.argval for step in dis.get_instructions(code) if step.opname.endswith(suffixes))
        for nested in code.co_consts:
            if isinstance(nested, CodeType):
                yield from names(nested)

    return tuple(dict.fromkeys(names(code)))


def is_users_class(kind: type) -> bool:
    return kind.__module__ == "__main__" or is_users(getattr(sys.modules.get(kind.__module__), "__file__", None))


def _has_state(kind: type) -> bool:
    """Reports whether an instance's attributes can matter to a step, unlike those of a file or a thread."""
    if issubclass(kind, (SimpleNamespace, Namespace)):
        return True
    if issubclass(kind, (Dataset, Enum, threading.Thread)) or kind.__module__.startswith(("torch._", "tqdm")):
        return False
    return kind.__module__ == "__main__" or kind.__module__.partition(".")[0] not in sys.stdlib_module_names


def _inner_table(x: Any, name: str) -> tuple[dict[str, Any], str]:
    """Returns the dict that holds a member with a dotted name, such as sampler.epoch, and the member's key there."""
    owner, _, key = name.rpartition(".")
    found = vars(x).get(owner) if isinstance(x, DataLoader) else _members_of_callable(x).get("." + owner)
    return getattr(found, "__dict__", {}), key


def _set(x: Any, name: str, value: Any) -> None:
    """Sets one member of an object, wherever that kind of object keeps it: in a dict, a slot, a cell or the globals."""
    if "." in name and isinstance(x, (FunctionType, DataLoader)):
        table, key = _inner_table(x, name)
        table[key] = value
    elif is_optimizer(x) and name.startswith("state["):
        x.state[parameters_of(x)[int(name[6:-1])]] = value
    elif isinstance(x, FunctionType) and name in x.__code__.co_freevars:
        (x.__closure__ or ())[x.__code__.co_freevars.index(name)].cell_contents = value
    elif isinstance(x, FunctionType) and name in _global_names(x.__code__):
        x.__globals__[name] = value
    elif isinstance(x, (torch.Tensor, type)) or name in ("__defaults__", "__class__"):
        setattr(x, name, value)
    elif name in _slots(x):
        _slots(x)[name].__set__(x, value)
    elif isinstance(x, torch.nn.Module) and isinstance(value, _REGISTERED) and name not in _table_of(x, name):
        torch.nn.Module.__setattr__(x, name, value)  # A deleted layer must not come back as a plain attribute.
    else:
        _table_of(x, name)[name] = value


def _delete(x: Any, key: Any) -> None:
    """Deletes a dict's item by its key, or any other member by its label."""
    if isinstance(x, dict):
        del x[key]
        return
    name = key[1:]
    # A global that the snapshot lacks may have existed with a value too large for a setting, so it is not deleted.
    if isinstance(x, ModuleType):
        return
    if "." in name and isinstance(x, (FunctionType, DataLoader)):
        table, key = _inner_table(x, name)
        table.pop(key, None)
    elif is_optimizer(x) and name.startswith("state["):
        del x.state[parameters_of(x)[int(name[6:-1])]]
    elif isinstance(x, FunctionType) and name in x.__code__.co_freevars:
        del (x.__closure__ or ())[x.__code__.co_freevars.index(name)].cell_contents
    elif isinstance(x, FunctionType) and name in _global_names(x.__code__):
        del x.__globals__[name]
    elif isinstance(x, type):
        delattr(x, name)
    elif name in _slots(x):
        _slots(x)[name].__delete__(x)
    else:
        _table_of(x, name).pop(name, None)


def _table_of(x: Any, name: str) -> dict[str, Any]:
    """Returns the dict that holds an attribute."""
    tables = (vars(x)[table] for table in _MODULE_TABLES if isinstance(x, torch.nn.Module))
    found: dict[str, Any] = next((table for table in tables if name in table), vars(x))
    return found
