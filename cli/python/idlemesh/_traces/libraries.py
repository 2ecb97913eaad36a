"""Notices changes to the variables of libraries that a call can read, which no snapshot covers.

Only the code that has run in a watched call counts, and of a module or a class only the names that such code mentions.
"""

from collections.abc import Mapping
from types import CodeType, FrameType, FunctionType, ModuleType
from typing import Any

from .._base.source import is_users
from .._capture.objects import PRIMITIVES, is_users_class

_MISSING = object()
_MAX_DEPTH = 3  # A variable is followed through this many attributes or items.
_MAX_ITEMS = 256  # A larger container is taken for a registry or a cache, and not for a setting.
_CONTAINERS = (dict, list, set)
_IMMUTABLE_TYPE = 1 << 8  # This is the flag of a class that is written in C.


class LibraryVariables:
    """The variables that have been found, each with the value that it had when it was last compared."""

    def __init__(self) -> None:
        self._seen: set[tuple[CodeType, type | None]] = set()
        # The keys hold the identity of the module, the class or the container, which the values keep alive.
        self._names: dict[tuple[int, str], tuple[Mapping[str, Any], str, Any]] = {}
        self._containers: dict[int, tuple[Any, list[Any]]] = {}

    def note(self, frame: FrameType) -> None:
        """Adds the variables that a function can read. It must be about to start."""
        code = frame.f_code
        kind = type(frame.f_locals.get(code.co_varnames[0])) if code.co_argcount else None
        if (code, kind) in self._seen:
            return
        self._seen.add((code, kind))
        names, is_own = code.co_names, is_users(code.co_filename)
        for name in filter(frame.f_globals.__contains__, names):
            value = frame.f_globals[name]
            if not is_own:
                self._add(frame.f_globals, frame.f_globals, name, names, _MAX_DEPTH)
            elif issubclass(type(value), (ModuleType, type)):  # A snapshot has the user's other variables.
                self._follow(value, names, _MAX_DEPTH)
        if kind is not None:
            self._follow(kind, names, _MAX_DEPTH)

    def have_changed(self) -> bool:
        """Reports whether any variable has changed since the last call."""
        changed = False
        for key, (table, name, value) in self._names.items():
            current = table.get(name, _MISSING)
            if current is not value and not _is_same(current, value):
                self._names[key] = table, name, current
                changed = True
        for identity, (container, items) in self._containers.items():
            current = _items(container)
            if len(current) != len(items) or not all(map(_is_same, current, items)):
                self._containers[identity] = container, current
                changed = True
        if changed:
            self._seen.clear()  # A new value may lead to other variables.
        return changed

    def counter(self) -> str | None:
        """Names a number that has changed since the last comparison. PyTorch's own only number hooks and the like."""
        for table, name, value in self._names.values():
            if type(value) in (int, float) and not _is_same(table.get(name), value):
                module = str(table.get("__name__") or table.get("__module__"))
                if module.partition(".")[0] != "torch":
                    return f"{name} of {module}"
        return None

    def _add(self, owner: Any, table: Mapping[str, Any], name: str, names: tuple[str, ...], depth: int) -> None:
        value = table[name]
        self._names.setdefault((id(owner), name), (table, name, value))
        self._follow(value, names, depth)

    def _follow(self, x: Any, names: tuple[str, ...], depth: int) -> None:
        """Adds the members of a value. It runs none of that value's code."""
        kind = type(x)
        if not depth or kind in PRIMITIVES or kind is FunctionType:
            return
        if issubclass(kind, (ModuleType, type)):
            for owner in _libraries_among(x):
                for name in filter(vars(owner).__contains__, names):
                    self._add(owner, vars(owner), name, names, depth - 1)
            return
        container = x if issubclass(kind, _CONTAINERS) else _attributes_of(x)
        if container is not None and len(_items(container)) <= _MAX_ITEMS:
            _, items = self._containers.setdefault(id(container), (container, _items(container)))
            for item in items:
                if issubclass(type(item), _CONTAINERS):
                    self._follow(item, names, depth - 1)


def _libraries_among(x: Any) -> list[Any]:
    """Returns a module unless it is the user's, or those bases of a class whose attributes can be set."""
    if issubclass(type(x), ModuleType):
        return [] if is_users(vars(x).get("__file__")) else [x]
    return [base for base in x.__mro__ if not base.__flags__ & _IMMUTABLE_TYPE and not is_users_class(base)]


def _attributes_of(x: Any) -> dict[str, Any] | None:
    try:
        attributes = object.__getattribute__(x, "__dict__")
    except AttributeError:
        return None
    return attributes if type(attributes) is dict else None


def _items(container: Any) -> list[Any]:
    """Returns a container's items, or a dict's keys and values. It stops soon after _MAX_ITEMS."""
    kind: Any = next(base for base in _CONTAINERS if issubclass(type(container), base))
    if kind.__len__(container) > _MAX_ITEMS:
        return [None] * (_MAX_ITEMS + 1)
    return [*dict.keys(container), *dict.values(container)] if kind is dict else list(kind.__iter__(container))


def _is_same(a: Any, b: Any) -> bool:
    return a is b or type(a) is type(b) and type(a) in PRIMITIVES and repr(a) == repr(b)
