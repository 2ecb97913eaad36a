"""Records the calls of a traced step that belong on this machine, and makes them once the mesh has run the step.

Such calls log a value, update a metric or append to a list. Together they are the step's epilogue. Their tensors and
numbers become results of the step, and the name of one more result says which epilogue a batch has taken.
"""

import functools
import numbers
import operator
import zlib
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from enum import Enum
from typing import Any, Literal, NoReturn

import numpy as np
import torch

from .._base.errors import VerificationFailed
from .._base.tree import Structure, flatten
from .._capture.masked import is_selection
from .._capture.objects import kind_name
from .._capture.operands import as_metric
from .._capture.placeholder import is_number, refuse
from .._capture.scalars import LARGEST_EXACT_INTEGER
from .._compile.replay import WHOLE
from .._symbolic.symbols import Symbol, pinned

_CONSTANTS = (type(None), type(...), int, str, bytes, Enum, torch.dtype, torch.device, np.dtype)
_CONVERSIONS = ("detach", "clone", "cpu", "to", "float", "long", "int", "argmax", "softmax", "sigmoid")
_BINARY = ("add", "sub", "mul", "truediv", "floordiv", "mod", "pow", "and", "or")
_OTHER_OPERATORS = ("neg", "abs", "invert", "eq", "ne", "lt", "le", "gt", "ge", "getitem", "setitem")


@dataclass(frozen=True)
class _Source:
    """Where an epilogue finds a value."""

    table: Literal["constant", "object", "batch", "result", "call"]
    key: Any
    kind: Any = None
    """The type that a result had before the mesh made it float32."""
    attributes: tuple[str, ...] = ()


_Value = tuple[Structure, tuple[_Source, ...]]


def unavailable() -> NoReturn:
    refuse("the step needs a value that this machine computes only after the step; use it in a hook at the epoch's end")


def _operator(function: Callable[..., Any], is_reflected: bool = False) -> Callable[..., Any]:
    return lambda *args: args[0]._epilogue.call(function, *(args[::-1] if is_reflected else args))


def _conversion(function: Callable[..., Any]) -> Callable[..., Any]:
    return lambda pending, *args, **kwargs: function(pending._force(), *args, **kwargs)


def _with_operators(kind: Any) -> Any:
    for name in (*_BINARY, *_OTHER_OPERATORS):
        setattr(kind, f"__{name}__", _operator(getattr(operator, f"__{name}__")))
    for name in _BINARY:
        setattr(kind, f"__r{name}__", _operator(getattr(operator, f"__{name}__"), is_reflected=True))
    for function in (bool, int, float, str, len, iter, format, operator.index, np.array):
        setattr(kind, f"__{function.__name__}__", _conversion(function))
    kind.__round__, kind.__iadd__ = _operator(round), _operator(operator.iadd)
    return kind


@_with_operators
class Pending:
    """A value of the epilogue. Operations on it join the epilogue, unless the step itself needs their result."""

    __slots__ = ("_epilogue", "_force", "_kind", "_source")

    def __init__(self, epilogue: "Epilogue", source: _Source, force: Callable[[], Any], kind: Any = None) -> None:
        """The function force computes the value within the step, or refuses. The kind is what isinstance sees."""
        self._epilogue, self._source, self._force, self._kind = epilogue, source, force, kind

    __class__ = property(lambda self: self._kind or Pending)

    @property
    def __dict__(self) -> NoReturn:  # type: ignore[override]
        """The tracer asks for this if the step has left the value in the model's state."""
        refuse("the step stores a metric's result in an object; log it, or add it to a list that starts empty")

    def __getattr__(self, name: str) -> "Pending":
        if name.startswith("_"):
            raise AttributeError(name)
        source = replace(self._source, attributes=(*self._source.attributes, name))
        return Pending(self._epilogue, source, lambda: getattr(self._force(), name))

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        return self._epilogue.call(self, *args, **kwargs)

    def __array_function__(self, func: Any, types: Any, args: Sequence[Any], kwargs: Any) -> Any:
        return self._epilogue.call(func, *args, **kwargs)

    @classmethod
    def __torch_function__(cls, *_: Any, **__: Any) -> NoReturn:
        """Lets PyTorch's functions accept the value, so that the step's mode gets to see the call."""
        unavailable()


def _is_leaf(x: Any) -> bool:
    return issubclass(type(x), (Pending, Symbol)) or not isinstance(x, (Mapping, list, tuple))


def leaves_of(x: Any) -> list[Any]:
    return flatten(x, _is_leaf)[0]


def forced(x: Any) -> Any:
    """Computes the pending values in x within the step, as a metric that serves as a loss must be."""
    leaves, structure = flatten(x, _is_leaf)
    if Pending not in map(type, leaves):
        return x
    return structure.fill([leaf._force() if type(leaf) is Pending else leaf for leaf in leaves])


def _parts_of(batch: Any) -> list[Any]:
    """Returns a batch's tensors, and its largest parts without any."""
    return flatten(batch, lambda x: _is_leaf(x) or not any(map(torch.is_tensor, leaves_of(x))))[0]


def _identity(x: Any) -> tuple[int, int]:
    with torch._C.DisableTorchFunction():  # The tracer would give a selection its real shape.
        return id(x), x._version if issubclass(type(x), torch.Tensor) else 0


class Epilogues:
    """The epilogues that a model's steps have recorded."""

    def __init__(self) -> None:
        self._names: dict[tuple[_Value, ...], str] = {}
        self.objects: dict[int, Any] = {}
        """The functions and the metrics that they refer to, by their IDs."""

    def name_of(self, values: tuple[_Value, ...]) -> str:
        """Names an epilogue after its content, because a process that continues a run may trace in another order."""
        if values not in self._names:
            sources = [x for _, own in values for x in own]
            stable = [replace(x, key=kind_name(self.objects[x.key])) if x.table == "object" else x for x in sources]
            name = f"epilogue {zlib.crc32(repr(([structure for structure, _ in values], stable)).encode()):x}"
            while name in self._names.values():
                name += "'"
            self._names[values] = name
        return self._names[values]

    def replay(self, batch: Any, results: Mapping[str, Any]) -> Any:
        """Makes the calls of a step that the mesh has run, and returns what the step has returned."""
        known = [values for values, name in self._names.items() if name in results]
        needed = {x.key for values in known for _, sources in values for x in sources if x.table == "result"}
        if len(known) != 1 or not needed <= results.keys():
            raise VerificationFailed("a job has not returned the results of a step; run `meshctl job check` on it")
        tables: dict[str, Any] = {"object": self.objects, "batch": _parts_of(batch), "result": results, "call": []}

        def find(source: _Source) -> Any:
            x = source.key if source.table == "constant" else tables[source.table][source.key]
            if isinstance(source.kind, torch.dtype):
                x = torch.as_tensor(x).to(source.kind)
            elif source.kind is not None:
                x = source.kind(float(str(np.float32(float(x)))))  # A literal such as 0.3 comes back as it was written.
            return functools.reduce(getattr, source.attributes, x)

        def build(value: _Value) -> Any:
            return value[0].fill(list(map(find, value[1])))

        *calls, returned = known[0]
        for function, args, kwargs in map(build, calls):
            tables["call"].append(function(*args, **kwargs))
        return build(returned)


class Epilogue:
    """Records the epilogue of one call of a step."""

    def __init__(self, epilogues: Epilogues, batch: Any) -> None:
        self._epilogues = epilogues
        self._calls: list[_Value] = []
        self._results: dict[str, torch.Tensor] = {}
        self._is_forcing = False
        self._selections: dict[tuple[int, int], tuple[Any, ...]] = {}  # each with the call that has made it
        # This machine has the batch, so labels and file names need not come back. Each entry keeps its ID in use.
        parts = ((i, x) for i, x in enumerate(_parts_of(batch)) if isinstance(x, (torch.Tensor, list, tuple)))
        self._known = {_identity(x): (_Source("batch", i), x) for i, x in parts}

    def refer(self, x: Any, *attributes: str, force: Callable[[], Any] = unavailable, kind: Any = None) -> Pending:
        """Returns a stand-in for an object, or for the attribute that it will have during the epilogue."""
        self._epilogues.objects[id(x)] = x
        return Pending(self, _Source("object", id(x), attributes=attributes), force, kind)

    def call(self, function: Any, /, *args: Any, **kwargs: Any) -> Any:
        """Adds a call, and returns a stand-in for its result."""
        if self._is_forcing:
            return forced(function)(*forced(args), **forced(kwargs))
        identities = list(map(_identity, leaves_of((args, kwargs))))

        @functools.cache
        def force() -> Any:
            if identities != list(map(_identity, leaves_of((args, kwargs)))):
                unavailable()  # The step has since changed an argument in place.
            was_forcing, self._is_forcing = self._is_forcing, True
            try:
                return self.call(function, *args, **kwargs)
            finally:
                self._is_forcing = was_forcing

        self._calls.append(self._encode((function, args, kwargs)))
        return Pending(self, _Source("call", len(self._calls) - 1), force)

    def note_selection(self, result: Any, function: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> None:
        """Notes how x[mask] and its conversions are made. The mesh cannot return them, so the epilogue repeats that."""
        selects = function is torch.Tensor.__getitem__ and is_selection(*args)
        converts = getattr(function, "__name__", "") in _CONVERSIONS and args and _identity(args[0]) in self._selections
        if selects or converts and result is not args[0]:
            self._selections[_identity(result)] = result, function, args, kwargs, list(map(_identity, args))

    def uses(self, pending: Pending) -> bool:
        """Reports whether a call involves an object's attribute, or a method of that."""
        sources = (source for _, sources in self._calls for source in sources)
        return any(replace(x, attributes=x.attributes[:1]) == pending._source for x in sources)

    def finish(self, returned: Any) -> dict[str, torch.Tensor]:
        """Returns the results that the mesh must compute."""
        value = self._encode(returned)
        self._known.clear()  # No symbol may outlive the step.
        self._selections.clear()
        return {self._epilogues.name_of((*self._calls, value)): torch.zeros(()), **self._results}

    def _encode(self, x: Any) -> _Value:
        leaves, structure = flatten(x, lambda x: _is_leaf(x) or _identity(x) in self._known)
        return structure, tuple(map(self._source_of, leaves))

    def _source_of(self, x: Any) -> _Source:
        if type(x) is Pending:
            return x._source
        if _identity(x) in self._known:
            return self._known[_identity(x)][0]
        if _identity(x) in self._selections:
            _, function, args, kwargs, identities = self._selections[_identity(x)]
            if identities == list(map(_identity, args)):
                return self._source_of(self.call(function, *args, **kwargs))
        if is_number(x):
            return self._result(x.clone(), float if x.is_floating_point() else int)
        if isinstance(x, torch.Tensor):
            return self._tensor(x)
        if isinstance(x, numbers.Real) and not isinstance(x, (bool, Enum)):
            if not isinstance(x, numbers.Integral):
                return self._result(as_metric(x), float)
            if x <= LARGEST_EXACT_INTEGER and not x < -LARGEST_EXACT_INTEGER:
                return self._result(as_metric(x), int)
        x = pinned(x)
        if isinstance(x, _CONSTANTS):
            return _Source("constant", x)
        if isinstance(x, slice):
            return self._source_of(self.call(slice, x.start, x.stop, x.step))
        if isinstance(x, np.ndarray) and x.dtype.kind in "biuf":
            return self._source_of(self.call(torch.Tensor.numpy, torch.tensor(x)))
        if not callable(x):
            refuse(f"a step can log, collect and return tensors, numbers and texts, but no {type(x).__name__}")
        return self.refer(x)._source

    def _tensor(self, x: torch.Tensor) -> _Source:
        if 0 in x.shape:  # A job returns no empty tensors.
            return self._source_of(self.call(torch.zeros, tuple(x.shape), dtype=x.dtype))
        source = self._result(x.detach().to(torch.float32, copy=True), x.dtype)
        self._known[_identity(x)] = source, x
        return source

    def _result(self, x: torch.Tensor, kind: Any) -> _Source:
        name = f"{WHOLE if x.dim() else ''}value {len(self._results)}"
        self._results[name] = x.float()
        return _Source("result", name, kind)
