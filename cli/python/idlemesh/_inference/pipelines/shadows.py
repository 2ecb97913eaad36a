"""Copies of a pipeline's networks, which share their weights but compute nothing."""

import functools
import itertools
import operator
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

import torch

Intercept = Callable[..., Any]
"""Returns the result of a module's call, given the module and its arguments."""

_ABSENT = object()


def shallow_copy(x: Any) -> Any:
    """Returns a copy that bypasses the object's own methods, which diffusers uses to track its configuration."""
    copy = object.__new__(type(x))
    vars(copy).update(vars(x))
    return copy


class Shadow:
    """A copy of a network and of all its parts, which hands their calls to a function.

    A pipeline may call a part, as a VAE's method decode calls its decoder. The copy ignores moves to another device or
    type, since the mesh computes everything in float32.
    """

    def __init__(self, network: torch.nn.Module, intercept: Intercept) -> None:
        self._intercept = intercept
        self._originals: dict[int, torch.nn.Module] = {}  # This has each original module, by the ID of its copy.
        # Each pair has a dict of a copy's members and the same dict of its original.
        self._tables: list[tuple[dict[str, Any], dict[str, Any]]] = []
        self.module = self._copy(network)
        self._baseline: list[dict[str, Any]] = []
        self.settle()
        self._members = self._original_members()

    def _original_members(self) -> list[Any]:
        return [member for _, table in self._tables for member in (*table.values(), _ABSENT)]

    def is_current(self) -> bool:
        """Reports whether the network and its parts still have the members that were copied."""
        return all(map(operator.is_, self._original_members(), self._members))

    def _copy(self, module: torch.nn.Module) -> Any:
        copy = shallow_copy(module)
        vars(copy).update(
            _modules={name: x if x is None else self._copy(x) for name, x in module._modules.items()},
            # Module.__call__ prefers this member to the forward pass.
            _compiled_call_impl=functools.partial(self._intercept, module),
            _apply=lambda *_, **__: copy,
        )
        self._originals[id(copy)] = module
        self._tables += [(vars(copy), vars(module)), (copy._modules, module._modules)]
        return copy

    def settle(self) -> None:
        """Takes the copy's present members as its baseline, so that mirrored passes on only later changes."""
        self._baseline = [dict(table) for table, _ in self._tables]

    @contextmanager
    def mirrored(self) -> Iterator[None]:
        """Gives the network the public members that the pipeline has set on the copy, such as attention processors."""
        with ExitStack() as undo:
            for (own, original), baseline in zip(self._tables, self._baseline):
                if all(map(operator.is_, own.values(), itertools.chain(baseline.values(), [_ABSENT]))):
                    continue
                for name, value in own.items():
                    if value is not baseline.get(name, _ABSENT) and not name.startswith("_"):
                        undo.callback(_set, original, name, original.get(name, _ABSENT))
                        original[name] = self._originals.get(id(value), value)
            yield


def _set(table: dict[str, Any], name: str, value: Any) -> None:
    if value is _ABSENT:
        del table[name]
    else:
        table[name] = value
