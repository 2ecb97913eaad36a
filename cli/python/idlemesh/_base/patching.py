"""Changes the members of other libraries, also of those that the script has yet to import."""

import functools
import importlib.util
import inspect
import sys
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from importlib.machinery import ModuleSpec
from typing import Any

from .collector import collecting_rarely

Patch = Callable[[Any], None]
"""Changes a module."""


def wrap(owner: Any, name: str, wrapper: Callable[..., Any], undo: ExitStack | None = None) -> None:
    """Replaces a function or a method by a wrapper, whose first argument is the original."""
    original = getattr(owner, name)

    @functools.wraps(original)
    def wrapped(*args: Any, **kwargs: Any) -> Any:
        return wrapper(original, *args, **kwargs)

    assign(owner, name, wrapped, undo)


def assign(owner: Any, name: str, value: Any, undo: ExitStack | None = None) -> None:
    """Sets an attribute, until undo is closed if there is one."""
    if undo is not None and name in vars(owner):
        undo.callback(setattr, owner, name, vars(owner)[name])
    elif undo is not None:
        undo.callback(delattr, owner, name)
    setattr(owner, name, value)


class SharedPatch:
    """A change that is in place while any thread needs it."""

    def __init__(self, apply: Callable[[ExitStack], None]) -> None:
        """apply makes the change, and leaves its undoing on the stack."""
        self._apply = apply
        self._lock = threading.Lock()
        self._users = 0
        self._undo = ExitStack()

    @contextmanager
    def applied(self) -> Iterator[None]:
        with self._lock:
            self._users += 1
            if self._users == 1:
                self._apply(self._undo)
        try:
            yield
        finally:
            with self._lock:
                self._users -= 1
                if not self._users:
                    self._undo.close()


def overriding(**settings: Any) -> Callable[..., Any]:
    """Returns a wrapper that replaces some arguments, whether the caller passes them by position or by name."""

    def call(original: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        bound = inspect.signature(original).bind(*args, **kwargs)
        bound.arguments.update(settings)
        return original(*bound.args, **bound.kwargs)

    return call


def patch_on_import(patches: Mapping[str, Patch]) -> None:
    """Patches each module as soon as it has been imported.

    The launcher imports none of them itself, because scripts set environment variables before their imports.
    """
    sys.meta_path.insert(0, _Finder(patches))
    for name in [name for name in patches if name in sys.modules]:
        patches[name](sys.modules[name])


class _Finder:
    def __init__(self, patches: Mapping[str, Patch]) -> None:
        self._patches = patches
        self._finding: set[str] = set()

    def find_spec(self, name: str, *_: Any, **__: Any) -> ModuleSpec | None:
        """Returns the usual spec of a module that has a patch, with a loader that applies it after the import."""
        if name not in self._patches or name in self._finding:
            return None
        self._finding.add(name)
        try:
            spec = importlib.util.find_spec(name)
        finally:
            self._finding.remove(name)
        if spec is None or spec.loader is None:
            return spec
        execute = spec.loader.exec_module

        def execute_and_patch(module: Any) -> None:
            with collecting_rarely():  # These imports create a million objects and little garbage.
                execute(module)
            self._patches[name](module)

        vars(spec.loader)["exec_module"] = execute_and_patch
        return spec
