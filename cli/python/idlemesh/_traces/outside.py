"""Notices when a call consults the world outside Python's objects, such as a file, the clock or a socket.

Python code can reach that world only through a function that is written in C. A call therefore counts as depending on it
unless all such functions that it uses belong to modules which only compute.
"""

import functools
import io
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from types import CodeType, FrameType, FunctionType, MethodType, NoneType
from typing import Any, NamedTuple

from .._base.source import PACKAGE, Location, callers, is_library, is_users, located
from .libraries import LibraryVariables

# The generators of random, NumPy and PyTorch are among these, because a recording compares their states.
_COMPUTING = frozenset(
    (
        *("builtins", "sys", "gc", "types", "typing", "abc", "weakref", "contextvars", "thread", "warnings"),
        *("operator", "itertools", "functools", "collections", "bisect", "heapq", "array", "struct", "string"),
        *("math", "cmath", "decimal", "random", "re", "sre", "json", "unicodedata", "codecs", "hashlib", "zlib"),
        *("numpy", "torch", "optree"),
    )
)
_READERS = frozenset(("open", "input", "fromfile", "from_file"))  # Those modules have these exceptions.
_PATH_FUNCTIONS = ("fspath", "_path_normpath", "_path_splitroot_ex")  # These only handle the text of a path.
_ABSENT_OR_PYTHON = (NoneType, FunctionType, classmethod)
_TOOLS = (4, 3)  # Python reserves the other IDs of sys.monitoring for debuggers, profilers and the like.


class Access(NamedTuple):
    """A call of a function whose result may change although all of Python's objects stay as they are."""

    function: str
    location: Location


class _Monitor:
    """Receives the calls of all threads for as long as any thread is watched."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._watched: dict[int, tuple[list[Access], LibraryVariables]] = {}
        self._tool: int | None = None

    @contextmanager
    def watching(self, variables: LibraryVariables) -> Iterator[list[Access]]:
        """Yields a list that gets this thread's first access within the context, and adds to the variables."""
        accesses: list[Access] = []
        thread = threading.get_ident()
        with self._lock:
            if not self._watched:
                self._start()
            if self._tool is None:
                accesses.append(Access("functions that cannot be watched while sys.monitoring is taken", ()))
            self._watched[thread] = accesses, variables
        try:
            yield accesses
            counter = variables.counter()
            if counter is not None:
                accesses.append(Access(f"code that changes the variable {counter}", ()))
        finally:
            with self._lock:
                self._watched.pop(thread, None)
                if not self._watched and self._tool is not None:
                    sys.monitoring.free_tool_id(self._tool)

    def _start(self) -> None:
        monitoring = sys.monitoring
        self._tool = next((tool for tool in _TOOLS if monitoring.get_tool(tool) is None), None)
        if self._tool is not None:
            monitoring.use_tool_id(self._tool, "idlemesh")
            monitoring.register_callback(self._tool, monitoring.events.CALL, self._note_call)
            monitoring.register_callback(self._tool, monitoring.events.PY_START, self._note_start)
            monitoring.set_events(self._tool, monitoring.events.CALL | monitoring.events.PY_START)

    def _note_start(self, code: CodeType, _: int) -> Any:
        if not is_users(code.co_filename) and not is_library(code.co_filename):
            return sys.monitoring.DISABLE
        watched = self._watched.get(threading.get_ident())
        if watched is not None and code.co_name != "<module>":
            watched[1].note(sys._getframe(1))
        return None

    def _note_call(self, code: CodeType, _: int, function: Any, first_argument: Any) -> Any:
        if code.co_filename.startswith(PACKAGE):
            return sys.monitoring.DISABLE
        if type(function) is FunctionType:
            return None
        accesses, _variables = self._watched.get(threading.get_ident(), (None, None))
        if accesses is None or accesses:
            return None
        name = _name_if_outside(function, first_argument)
        if name is not None and _is_part_of_call(sys._getframe(1)):
            accesses.append(Access(name, located(callers(sys._getframe(1)))))
        return None


watching = _Monitor().watching


def _name_if_outside(function: Any, first_argument: Any) -> str | None:
    """Returns the name of a function that is written in C and may do more than compute."""
    while type(function) in (MethodType, functools.partial):
        function = function.__func__ if type(function) is MethodType else function.func
    module = _native_module(function)
    if module is None:
        return None
    name = str(getattr(function, "__name__", type(function).__name__))
    package = module.partition(".")[0].lstrip("_")
    reads_file = package == "builtins" and issubclass(type(first_argument), io.TextIOWrapper | io.BufferedReader)
    is_computing = package in _COMPUTING and name not in _READERS and not reads_file
    return None if is_computing or name in _PATH_FUNCTIONS else f"{package}.{name}"


def _native_module(function: Any) -> str | None:
    """Returns the module that has implemented a callable in C, or None if it is Python code, whose calls are seen."""
    if issubclass(type(function), type):
        creator = next(base for base in function.__mro__ if "__new__" in vars(base))
        return None if type(creator.__new__) is FunctionType else str(creator.__module__)
    if type(function) is FunctionType or type(type(function).__call__) is FunctionType:
        return None
    if hasattr(function, "__wrapped__"):  # A cache calls its Python function where no event shows it.
        return None
    owner = getattr(function, "__objclass__", None) or getattr(function, "__self__", None)
    module = getattr(function, "__module__", None)
    if isinstance(module, str) or owner is None:
        return module if isinstance(module, str) else type(function).__module__
    bases = (owner if issubclass(type(owner), type) else type(owner)).__mro__
    # A method that super() has found is hidden by one in Python.
    definers = (base for base in bases if not isinstance(vars(base).get(function.__name__), _ABSENT_OR_PYTHON))
    return str(next(definers, type).__module__)


def _is_part_of_call(frame: FrameType) -> bool:
    """Reports whether a frame works for the watched call, and not for an import or for this package's recorder."""
    has_library = False
    for caller in callers(frame):
        file = caller.f_code.co_filename
        if file.startswith("<frozen importlib"):
            return False
        if is_users(file):
            return True
        if file.startswith(PACKAGE):
            break
        has_library |= is_library(file) and not caller.f_globals.get("__name__", "").startswith(("torch.", "sympy."))
    return has_library
