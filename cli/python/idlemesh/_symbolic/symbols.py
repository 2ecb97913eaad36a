"""Stands in for Python values, and writes what code does with them to a tape.

A symbol is no subclass of its value's type, so C code cannot read the value unnoticed. Any use that a tape cannot repeat
pins the symbol: it adds a guard that the value is the same, and goes on with the value itself.
"""

import functools
import math
import operator
import sys
import weakref
from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass
from enum import Enum
from pathlib import PurePath
from typing import Any

import numpy as np

from .._base.source import Location, here, is_plumbing
from .tape import INPUTS, Inputs, Instruction, Literal, given, require

NUMBERS = (int, float, np.integer, np.floating)
_VALUES = (*NUMBERS, str, bytes, PurePath)
_DECISIONS = (type(None), bool, np.bool_, Enum, type)  # Code tests these by their identity, which no symbol can have.
_CONTAINERS = (list, tuple, dict)
_ARITHMETIC = ("add", "sub", "mul", "truediv", "floordiv", "mod", "pow", "lshift", "rshift", "and", "or", "xor")
_COMPARISONS = ("eq", "ne", "lt", "le", "gt", "ge")
_BINARY = {name: getattr(operator, f"__{name}__") for name in (*_ARITHMETIC, *_COMPARISONS)} | {"divmod": divmod}
_TRACED = {name: getattr(operator, name) for name in ("neg", "pos", "abs", "invert", "contains", "getitem")}
_TRACED |= {"bool": bool, "round": round, "floor": math.floor, "ceil": math.ceil, "trunc": math.trunc}
# Python insists that these methods return a real number, so their results are pinned.
_CONVERSIONS: dict[str, Callable[[Any], Any]] = {"float": float, "int": int, "len": len}
_PINNING = ("index", "hash", "str", "repr", "format", "fspath", "iter", "reversed", "call", "setitem", "delitem")


class Untraceable(BaseException):
    """Code uses a value in a way that no guard covers. It is no Exception, so that the user's code does not catch it."""


class Symbol:
    """A value in a register of a tape. Its subclass has the special methods that the value's type has."""

    __slots__ = ("__weakref__", "_items", "_register", "_value", "_writer")

    def __init__(self, writer: "Writer", register: int) -> None:
        self._writer, self._register = writer, register
        self._value = writer.values[register]
        self._items: Any = None  # a container of symbols, once code has looked into the value

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        return type(self._value)

    def __getattr__(self, name: str) -> Any:
        value, writer = self._value, self._writer
        if type(value) in _CONTAINERS and hasattr(value, name):
            return getattr(writer.items_of(self), name)
        if not isinstance(value, _VALUES) and not name.startswith("__"):
            writer.guard(writer.add(hasattr, self, name))
        attribute = getattr(value, name)
        if not isinstance(value, _VALUES) or callable(attribute) and isinstance(value, PurePath):  # It may open a file.
            return getattr(pinned(self), name)
        if callable(attribute):
            return functools.partial(apply, getattr(type(value), name), self)
        return apply(getattr, self, name)

    def __copy__(self) -> Any:
        return self if isinstance(self._value, _VALUES) else pinned(self)

    def __deepcopy__(self, _: Any) -> Any:
        return self.__copy__()

    def __reduce_ex__(self, _: Any) -> Any:
        return operator.getitem, ([pinned(self)], 0)


class _Number(Symbol):
    """A symbol that NumPy and PyTorch accept as an operand."""

    __slots__ = ()

    def __array__(self, dtype: Any = None, copy: bool | None = None) -> Any:
        return np.array(pinned(self), dtype)

    def __array_ufunc__(self, ufunc: Any, method: str, *args: Any, **kwargs: Any) -> Any:
        return apply(ufunc if method == "__call__" else getattr(ufunc, method), *args, **kwargs)

    def __array_function__(self, function: Any, types: Any, args: Sequence[Any], kwargs: Any) -> Any:
        if function in (np.clip, np.interp, np.round, np.min, np.max):
            return apply(function, *args, **kwargs)
        return function(*pinned(args), **pinned(kwargs))

    @classmethod
    def __torch_function__(cls, func: Any, types: Any, args: Sequence[Any] = (), kwargs: Any = None) -> Any:
        args, kwargs = settled((args, kwargs or {}))
        symbols = symbols_in((args, kwargs))
        return symbols[0]._writer.call_torch(func, args, kwargs) if symbols else func(*args, **kwargs)


def _binary(function: Callable[[Any, Any], Any], is_reflected: bool) -> Callable[..., Any]:
    def method(symbol: Symbol, other: Any) -> Any:
        if isinstance(symbol, _Number) and isinstance(other, sys.modules["torch"].Tensor):
            return NotImplemented
        return apply(function, other, symbol) if is_reflected else apply(function, symbol, other)

    return method


def _conversion(function: Callable[[Any], Any]) -> Callable[..., Any]:
    def method(symbol: Symbol) -> Any:
        caller = sys._getframe(1)
        if not is_plumbing(caller.f_code.co_filename):
            symbol._writer.converting[id(caller.f_globals)] = caller.f_globals
        return pinned(apply(function, symbol))

    return method


def _delegated(name: str, target: Callable[[Symbol], Any]) -> Callable[..., Any]:
    return lambda symbol, *args: getattr(target(symbol), f"__{name}__")(*args)


@functools.cache
def _class_for(kind: Any) -> type[Symbol]:
    methods = {name: _delegated(name, pinned) for name in _PINNING}
    methods |= {name: lifted(function) for name, function in _TRACED.items()}
    methods |= {name: _conversion(function) for name, function in _CONVERSIONS.items()}
    methods |= {name: _binary(function, is_reflected=False) for name, function in _BINARY.items()}
    if kind in _CONTAINERS:
        for name in ("len", "iter", "reversed", "getitem", "setitem", "delitem", "contains"):
            methods[name] = _delegated(name, lambda symbol: symbol._writer.items_of(symbol))
    methods = {name: method for name, method in methods.items() if f"__{name}__" in dir(kind)}
    for name in methods.keys() & {*_ARITHMETIC, "divmod"}:
        methods["r" + name] = _binary(_BINARY[name], is_reflected=True)
    if issubclass(kind, (str, bytes)):  # Python converts a real text without such methods.
        methods |= {"bool": lifted(bool), "float": _conversion(float), "int": _conversion(int)}
    base = _Number if issubclass(kind, NUMBERS) else Symbol
    return type(kind.__name__, (base,), {"__slots__": (), **{f"__{name}__": x for name, x in methods.items()}})


def replace_symbols(x: Any, replacement: Callable[[Symbol], Any]) -> Any:
    """Returns a copy of nested lists, tuples, dicts and slices, with other values for the symbols."""
    if isinstance(x, Symbol):
        return replacement(x)
    if type(x) in (list, tuple):
        return type(x)(replace_symbols(item, replacement) for item in x)
    if type(x) is dict:
        return {key: replace_symbols(item, replacement) for key, item in x.items()}
    if type(x) is slice:
        return slice(*replace_symbols((x.start, x.stop, x.step), replacement))
    return x


def symbols_in(x: Any) -> list[Symbol]:
    found: list[Symbol] = []
    replace_symbols(x, found.append)
    return found


def pinned(x: Any) -> Any:
    """Replaces symbols by their values, which must then be the same in every step that uses the tape."""
    return replace_symbols(x, lambda symbol: symbol._writer.pin(symbol))


def settled(x: Any) -> Any:
    """Replaces the symbols that are pinned already by their values. Those that outlive their tape are among them."""
    return replace_symbols(x, lambda symbol: symbol._value if symbol._register in symbol._writer.pins else symbol)


def peek(x: Any) -> Any:
    """Is like pinned, but adds no guard. The caller must itself put its use of the values on the tape."""
    return replace_symbols(x, lambda symbol: symbol._value)


def _is_plain(x: Any) -> bool:
    """Reports whether a value can be an operand on a tape."""
    if isinstance(x, Symbol):
        return _is_plain(x._value if x._items is None else x._items)
    if type(x) in (list, tuple):
        return all(map(_is_plain, x))
    if type(x) is slice:
        return _is_plain((x.start, x.stop, x.step))
    return isinstance(x, (*_VALUES, *_DECISIONS))


@dataclass(frozen=True)
class _WithKeywords:
    function: Callable[..., Any]
    names: tuple[str, ...]

    def __call__(self, *values: Any) -> Any:
        return self.function(*values[len(self.names) :], **dict(zip(self.names, values)))


def apply(function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
    """Calls a function without side effects. The result is a symbol if it is computed from symbols."""
    if kwargs:
        return apply(_WithKeywords(function, tuple(kwargs)), *kwargs.values(), *args)
    args = settled(args)
    symbols = symbols_in(args)
    if not symbols or not _is_plain(args):
        return function(*pinned(args))
    writer = symbols[0]._writer
    try:
        register = writer.add(function, *args)
    except Exception:
        pinned(args)
        raise
    return writer.symbol(register) if _is_plain(writer.values[register]) else function(*pinned(args))


def lifted(function: Callable[..., Any]) -> Callable[..., Any]:
    return lambda *args, **kwargs: apply(function, *args, **kwargs)


def _pack(kind: type, *items: Any) -> Any:
    return kind(items)


class Writer:
    """A tape in the making. It runs each instruction as it is added, and so has the values of the current step."""

    def __init__(self, inputs: Inputs, path_of: Callable[[Any], Any] = lambda _: None) -> None:
        """The function names an object that the code can also reach in another way, and so test for its identity."""
        self._path_of = path_of
        self.pins: set[int] = set()
        self.instructions = [Instruction(given, (), dict)]
        self.values: list[Any] = [inputs]
        self.locations: list[Location] = [()]
        self.stage = 0
        self.converting: dict[int, dict[str, Any]] = {}
        """The global variables of the code that has converted a symbol to a real number, by their IDs."""
        self.symbols: list[weakref.ref[Symbol]] = []
        self._registers: dict[Hashable, int] = {}  # lets equal instructions without side effects share one

    def input(self, name: Hashable) -> Any:
        key = self._add(Literal(name, name), ())
        return self.symbol(self._add(operator.getitem, (INPUTS, key)))

    def add(self, function: Callable[..., Any], *args: Any, is_staged: bool = False) -> int:
        """Adds an instruction, and returns its register. A staged one may read and change an optimizer's settings."""
        return self._add(function, tuple(map(self.register_of, args)), is_staged)

    def _add(self, function: Callable[..., Any], arguments: tuple[int, ...], is_staged: bool = False) -> int:
        if not is_staged and (function, arguments) in self._registers:
            return self._registers[function, arguments]
        result = function(*map(self.values.__getitem__, arguments))
        register = len(self.instructions)
        if not is_staged:
            self._registers[function, arguments] = register
        is_staged = is_staged or any(self.instructions[argument].stage is not None for argument in arguments)
        self.instructions.append(Instruction(function, arguments, type(result), self.stage if is_staged else None))
        self.values.append(result)
        self.locations.append(here())
        return register

    def register_of(self, x: Any) -> int:
        if isinstance(x, Symbol):
            if x._writer is not self:
                raise Untraceable
            return x._register if x._items is None or isinstance(x, dict) else self.register_of(x._items)
        if type(x) in (list, tuple):
            return self.add(_pack, type(x), *x)
        if type(x) is slice:
            return self.add(slice, x.start, x.stop, x.step)
        if isinstance(x, int) and not isinstance(x, _DECISIONS):
            x = int.__int__(x)  # The size of a tensor may be of a subclass.
        return self._add(Literal(f"{type(x)} {x!r}" if _is_plain(x) else id(x), x), ())

    def symbol(self, register: int) -> Any:
        """Returns what the user's code gets for a register's value."""
        value = self.values[register]
        if isinstance(value, _DECISIONS):
            return self.guard(register)
        is_object = not isinstance(value, _VALUES) and type(value) not in _CONTAINERS
        if is_object and self.guard(self._add(self._path_of, (register,))) is not None:
            return value
        kind: Any = type(value)
        symbol = _class_for(kind)(self, register)
        self.symbols.append(weakref.ref(symbol))
        return symbol

    def guard(self, register: int) -> Any:
        """Requires a register to have its present value in every step, and returns that value."""
        self._add(require, (register, self.register_of(self.values[register])))
        return self.values[register]

    def pin(self, symbol: Symbol) -> Any:
        if type(symbol._value) in _CONTAINERS:
            return pinned(self.items_of(symbol))
        if not _is_plain(symbol._value):
            raise Untraceable
        self.pins.add(symbol._register)
        return self.guard(symbol._register)

    def items_of(self, container: Symbol) -> Any:
        """Returns a container's value with symbols for its items. Only its length or its keys are pinned."""
        if container._items is None:
            kind = type(container._value)
            size = self.guard(self.add(list if kind is dict else len, container))
            keys = size if kind is dict else range(size)
            items = [self.symbol(self.add(operator.getitem, container, key)) for key in keys]
            container._items = dict(zip(keys, items)) if kind is dict else kind(items)
        return container._items

    def call_torch(self, func: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
        """Calls a function of PyTorch that has symbols among its arguments."""
        return func(*pinned(args), **pinned(kwargs))
