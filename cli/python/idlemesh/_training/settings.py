"""Puts a step's uses of its optimizers' and schedulers' settings, such as a learning rate, on a tape."""

import operator
from collections.abc import Callable, Iterator, MutableMapping
from types import MethodType
from typing import Any

import torch

from .._capture.snapshot import Snapshot
from .._symbolic.symbols import NUMBERS, Symbol, Untraceable, Writer


def _get(host: Any, name: str) -> Any:
    return object.__getattribute__(host, name)


def _set(host: Any, name: str, value: Any) -> None:
    object.__setattr__(host, name, value)


def _group(optimizer: Any, number: int) -> Any:
    return _get(optimizer, "param_groups")[number]


def is_setting(x: Any) -> bool:
    return all(map(is_setting, x)) if type(x) is tuple else x is None or isinstance(x, (*NUMBERS, str))


class Settings:
    """What the user's code gets for the attributes of optimizers and schedulers while a tape is written."""

    def __init__(self, writer: Writer, is_host: Callable[[Any], bool]) -> None:
        self.writer = writer
        self.arguments: list[tuple[int, int]] = []
        """The stage of each scheduler's step that has arguments, and their register."""
        self._is_host = is_host
        self._copies: list[tuple[list[Any], list[Any]]] = []  # the lists that the code has got, with their items

    def get(self, host: Any, name: str, value: Any) -> Any:
        if self._is_host(value) or isinstance(value, MethodType) and value.__self__ is host:
            return value
        if name == "param_groups":
            return self._copy([_Group(self, host, number) for number in range(len(value))])
        return self.read(_get, host, name)

    def set(self, host: Any, name: str, value: Any) -> None:
        if isinstance(host, torch.optim.Optimizer):  # Only its groups are set back after a guard has failed.
            raise Untraceable
        self.write(_set, host, name, value)

    def read(self, function: Callable[..., Any], *args: Any) -> Any:
        return self._opened(self.writer.symbol(self.writer.add(function, *args, is_staged=True)))

    def write(self, function: Callable[..., Any], owner: Any, key: Any, value: Any) -> None:
        if not is_setting(value):
            raise Untraceable
        self.writer.add(function, owner, key, value, is_staged=True)

    def note_step(self, host: Any, args: tuple[Any, ...]) -> None:
        """Ends a stage, because an optimizer or a scheduler takes a step.

        That must not lead to a varying value, which a skipped step writes only at its end.
        """
        if Snapshot({("",): host, ("classes",): type(host).__mro__}, keeps_counters=False).has_symbols:
            raise Untraceable
        if args:
            self.arguments.append((self.writer.stage, self.writer.add(tuple, args, is_staged=True)))
        self.writer.stage += 1

    def require_unchanged_copies(self) -> None:
        for copy, items in self._copies:
            if list(map(id, copy)) != list(map(id, items)):
                raise Untraceable
        self._copies.clear()

    def _opened(self, x: Any) -> Any:
        if isinstance(x, Symbol) and x.__class__ in (list, tuple):
            items = [self._opened(item) for item in self.writer.items_of(x)]
            return self._copy(items) if x.__class__ is list else tuple(items)
        if not is_setting(x):
            raise Untraceable
        return x

    def _copy(self, items: list[Any]) -> list[Any]:
        self._copies.append((items, list(items)))
        return items


class _Group(MutableMapping[str, Any]):
    """A parameter group."""

    def __init__(self, settings: Settings, optimizer: Any, number: int) -> None:
        writer = settings.writer
        self._settings = settings
        self._group = _group(optimizer, number)
        self._symbol = writer.symbol(writer.add(_group, optimizer, number, is_staged=True))

    def __getitem__(self, key: str) -> Any:
        if key == "params":
            return self._group[key]
        if not self._settings.read(operator.contains, self._symbol, key):
            raise KeyError(key)
        return self._settings.read(operator.getitem, self._symbol, key)

    def __setitem__(self, key: str, value: Any) -> None:
        self._settings.write(operator.setitem, self._symbol, key, value)

    def __delitem__(self, key: str) -> None:
        raise Untraceable

    def __iter__(self) -> Iterator[str]:
        writer = self._settings.writer
        yield from writer.guard(writer.add(list, self._symbol, is_staged=True))

    def __len__(self) -> int:
        return sum(1 for _ in self)
