"""Runs a function without computing it, and records its ATen calls, forwards and backwards.

A tensor is known if Python may read it: it is small, and does not depend on the batch or on anything that changes on
the mesh. Calls on known tensors are recorded and also run, so that masks and step counters have their values. All other
calls return a Placeholder, and a change in place is only recorded, which leaves the user's tensors as they were. Python
may also read what depends only on known tensors and on the batch; see queries.py.
"""

import functools
import math
import weakref
from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from typing import Any, NamedTuple, NoReturn, Protocol

import torch
from torch._subclasses import fake_tensor
from torch.utils._python_dispatch import TorchDispatchMode

from .._base.errors import Unsupported
from .._base.source import Location, describe, here
from .._ops.aten import DATA_DEPENDENT, aten, functional_variant
from .._ops.checks import check_elements, failure_of_test, has_element_check
from . import overlap
from .dataflow import Dataflow, sliced
from .foreach import call_for_each
from .placeholder import (
    Layout,
    Placeholder,
    Selection,
    is_stale,
    layouts_of,
    mark_stale,
    new_placeholder,
    refuse,
    storage_id,
)
from .recording import (
    TENSOR,
    Call,
    Input,
    Query,
    Recording,
    arguments,
    flattened,
    schema_of,
)
from .scalars import POWERS, digest, formula_of, liftable
from .signatures import CallEncoder, Signature, SignatureCache, draw_seed

_MAX_KNOWN_ELEMENTS = 1 << 22
_MAX_DRAWN_ELEMENTS = 16  # A larger random tensor is taken for noise, which Python code does not read.
_DATA_DEPENDENT_ERRORS = (fake_tensor.DataDependentOutputException, fake_tensor.DynamicOutputShapeException)
_DETACH = aten.detach.default
_SPECIAL = (_DETACH, aten.lift_fresh.default, aten._is_all_true.default)
_NOISE = {"rand", "randn", "randint", "rand_like", "randn_like", "randint_like", "bernoulli_", "uniform_", "normal_"}


class Variables(Protocol):
    """Tells a recorder about the tensors that exist before the function runs."""

    def name_of(self, tensor: torch.Tensor) -> str | None:
        """Returns the name of a tensor that is kept on the device."""

    def is_known(self, name: str) -> bool:
        """Reports whether a named tensor still has the elements that it has here."""

    def is_on_host(self, tensor: torch.Tensor) -> bool:
        """Reports whether a tensor is a counter or a setting of an optimizer, which changes here."""


class RandomCall(NamedTuple):
    """A recorded call of a random operator."""

    position: int
    """Its index in Recording.calls."""
    signature: Signature


class TracedSignature(Signature):
    """The signature of a call that a traced function makes."""

    def __init__(
        self, call: Call, operands: Sequence[Layout], scalars: Sequence[float], mode: fake_tensor.FakeTensorMode
    ) -> None:
        """If PyTorch rejects the call, as it does for shapes that do not fit, this raises PyTorch's error."""
        super().__init__(call, operands, scalars)
        self.needs_elements = self.returns_elements
        """Whether the call's results or their shapes depend on the elements of its operands."""
        self.is_unsupported = False
        """Whether PyTorch cannot infer the layouts of the operator's results for another reason."""
        if self.needs_elements:
            return
        try:
            self.results = layouts_of(self.infer(mode))
        except _DATA_DEPENDENT_ERRORS:
            self.needs_elements = True
        except (fake_tensor.UnsupportedOperatorException, NotImplementedError):
            self.needs_elements = self.may_need_elements
            self.is_unsupported = not self.may_need_elements
        else:
            self.needs_elements = any(not isinstance(x, Layout) and x is not None for x in flattened(self.results))

    @functools.cached_property
    def is_ordinary(self) -> bool:
        """Whether the call only makes one tensor, without random numbers and without a change to any operand."""
        is_special = self.needs_elements or self.is_unsupported or self.is_random or self.written
        return not is_special and type(self.results) is Layout

    @functools.cached_property
    def result_bytes(self) -> int:
        return sum(math.prod(x.shape) * x.dtype.itemsize for x in self.created if x is not None)


class _Route(NamedTuple):
    """What a recorder must know about an operator."""

    is_plain: bool
    """Whether each of its calls is recorded as it is."""
    lifts: bool
    is_composite: bool


def _route_of(op: Any) -> _Route:
    is_special = op in _SPECIAL or op.namespace == "profiler" or op.__name__.startswith("_foreach_")
    is_special = is_special or torch.Tag.inplace_view in op.tags
    has_kernel = torch._C._dispatch_has_kernel_for_dispatch_key
    is_composite = not is_special and has_kernel(op.name(), "CompositeImplicitAutograd")
    is_plain = not is_special and op not in POWERS and not has_element_check(op)
    return _Route(is_plain, formula_of(op) is not None, is_composite)


class _KnownCall(NamedTuple):
    place: tuple[TracedSignature, list[int], int, tuple[int | None, ...]]
    """The call's signature and operands, and the numbers of its first scalar and of its results."""
    call: Call
    location: Location


class History:
    """What the recorders of one function share, because working it out takes most of a first recording."""

    def __init__(self) -> None:
        self.signatures = SignatureCache(TracedSignature)
        self.routes: dict[int, _Route] = {}
        """The route of each operator, by its ID, since hashing an operator would call a Python function."""
        self.calls: dict[int, _KnownCall] = {}
        """The latest call on unknown tensors at each position of a recording."""


class Recorder(TorchDispatchMode):
    """Records the calls of one run. It affects only the thread that enters it."""

    def __init__(self, variables: Variables, history: History) -> None:
        super().__init__()  # type: ignore[no-untyped-call, unused-ignore]
        self.recording = Recording()
        self.random_calls: dict[int, RandomCall] = {}
        """The first random call for each seed of draw_seed. A seed repeats if PyTorch's generator is set back."""
        self.around_backward: Callable[[], AbstractContextManager[None]] = nullcontext
        """A function that returns the context in which each call of backward runs."""
        self.answer: Callable[[Recording, Query], torch.Tensor | None] = lambda *_: None
        """A function that returns the elements for a query, or None if Python must not read the batch."""
        self._dataflow = Dataflow(self.recording)
        self._variables = variables
        self._history = history
        self._signatures = history.signatures
        self._operands: list[int] = []
        # Integers of any size are lifted. HostValues refuses one that varies and that float64 would round. The encoder
        # has only a weak reference to the recorder, because a cycle would keep the recorder's tensors alive.
        note_operand = functools.partial(Recorder._note_operand, weakref.proxy(self))
        self._encoder = CallEncoder(Placeholder, note_operand, lift_limit=math.inf)
        self._identity = object()

        # These lists are indexed by a tensor's number.
        self._storages: list[Hashable] = []
        self._bases: list[int] = []  # This is the number of the tensor's base.
        self._values: list[torch.Tensor | None] = []  # This has its elements, if it was known when it was made.

        # This gives the number of each tensor that is no Placeholder of this recorder, by the tensor's ID.
        self._numbers: dict[int, tuple[torch.Tensor, int]] = {}
        self._inputs: dict[str, int] = {}  # This maps a variable's name to its number.
        self._names: dict[int, str] = {}  # This maps a variable's number to its name.
        # These constants are tensors that no root leads to, so a change to them could not be carried to the next step.
        self._foreign: set[int] = set()
        self._unused_empties: set[int] = set()  # These known results of aten.empty have not been used yet.
        self._inference: set[int] = set()  # These bases were made in inference mode, which their views inherit.
        self._stale: set[int] = set()  # A call that was recorded but not run has overwritten these bases.
        self._random: set[int] = set()  # These known bases depend on a random number.
        # For each random call that has also run on the client, this has its index in Recording.draws and its result.
        self._draws: dict[int, tuple[int, torch.Tensor]] = {}
        self._reads_draws = False
        # This has the source line of each forward call, by the sequence number of its autograd node.
        self._forward_locations: dict[int, Location] = {}

    @classmethod
    def _should_skip_dynamo(cls) -> bool:
        """Keeps PyTorch from importing its compiler, and from wrapping every call."""
        return False

    def add_input(self, source: Any, key: Hashable, layout: Layout) -> Placeholder:
        """Adds an input to the recording, such as a tensor of the batch, and returns its placeholder."""
        tensor = Placeholder(layout, object())
        number = self._new(layout, tensor.storage_id)
        self.recording.inputs.append(Input(number, source, key, layout))
        self._bind(tensor, number)
        return tensor

    def has_seen(self, tensor: torch.Tensor) -> bool:
        """Reports whether the function has used or made a tensor."""
        return self.find(tensor) is not None

    def has_made(self, tensor: torch.Tensor) -> bool:
        """Reports whether the recording, and not the tensor's own memory, says what a tensor's elements are.

        That holds for all tensors that the function has used or made, except for unchanged constants from outside.
        """
        number = self.find(tensor)
        if number is None:
            return False
        return self._bases[number] in self._stale or self._bases[number] not in self._foreign

    def is_known(self, tensor: torch.Tensor) -> bool:
        return self._is_known(self.number(tensor))

    def is_unchanged(self, tensor: torch.Tensor, name: str | None = None) -> bool:
        """Reports whether a tensor is a variable, with the name if one is given, that has not been overwritten."""
        number = self.number(tensor)
        is_variable = number in self._names if name is None else self._names.get(number) == name
        return is_variable and number not in self.recording.overwritten

    def overwritten_variables(self) -> dict[str, int]:
        return {name: number for name, number in self._inputs.items() if number in self.recording.overwritten}

    def read(self, tensor: torch.Tensor) -> torch.Tensor:
        """Returns the elements of a tensor for Python to use, or refuses if this machine cannot know them."""
        return self._read(self.number(tensor))

    def rebind(self, tensor: torch.Tensor, data: torch.Tensor) -> None:
        """Records tensor.data = data."""
        old, new = self.recording.layouts[self.number(tensor)], self.recording.layouts[self.number(data)]
        if (old.shape, old.dtype) != (new.shape, new.dtype):
            refuse("an assignment to .data changes a tensor's shape or type")
        self._bind(tensor, self.number(data))

    def number(self, tensor: torch.Tensor) -> int:
        """Returns a tensor's number. A tensor that the function has not created becomes an input at its first use."""
        number = self.find(tensor)
        if number in self._unused_empties:
            self._unused_empties.remove(number)
            with torch._C._DisableTorchDispatch():
                if tensor.any():  # C++ code has filled it without an operator, as at::tensor does.
                    number = self._constant(tensor, is_fresh=True)
                    self._bind(tensor, number)
        if number is None:
            if isinstance(tensor, Selection):
                raise Unsupported(DATA_DEPENDENT + describe(tensor.location))
            name = self._variables.name_of(tensor)
            number = self._constant(tensor) if name is None else self._variable(name, tensor)
            self._bind(tensor, number)
        return number

    @contextmanager
    def checking(self) -> Iterator[None]:
        """Marks the calls within the context as a check, which is no part of what the user's code does."""
        first = len(self.recording.calls)
        yield
        self.recording.checks.update(range(first, len(self.recording.calls)))

    def finish(self) -> Recording:
        """Ends the recording, and returns it.

        If Python has read a random number, the mesh must compute with the very numbers that Python has seen. The random
        calls that have run on the client are then replaced by their results, as constants.
        """
        for index, (position, value) in self._draws.items() if self._reads_draws else ():
            call, constant = self.recording.calls[index], (TENSOR, self._constant(value))
            if schema_of(call.op).written:
                self.recording.calls[index] = Call(aten.copy_.default, (call.args[0], constant), (), call.results)
            else:
                self.recording.calls[index] = Call(aten.clone.default, (constant,), (), call.results)
            self.recording.draws[position] = value
        return self.recording

    def find(self, tensor: torch.Tensor) -> int | None:
        """Returns a tensor's number, or None before its first use."""
        if type(tensor) is Placeholder and tensor.origin and tensor.origin[0] is self._identity:
            return tensor.origin[1]
        found = self._numbers.get(id(tensor))
        return found[1] if found else None

    def _bind(self, tensor: Any, number: int) -> Any:
        """Makes a number stand for a tensor from now on, and returns the tensor."""
        if type(tensor) is Placeholder:
            tensor.origin = self._identity, number
        else:
            self._numbers[id(tensor)] = tensor, number
        return tensor

    def _new(
        self, layout: Layout, storage: Hashable, value: torch.Tensor | None = None, base: int | None = None
    ) -> int:
        """Assigns the next number to a tensor with a layout, and returns that number."""
        number = len(self.recording.layouts)
        self.recording.layouts.append(layout)
        self._storages.append(storage)
        self._values.append(value)
        self._bases.append(number if base is None else base)
        if base is None and torch.is_inference_mode_enabled():
            self._inference.add(number)
        return number

    def _variable(self, name: str, tensor: torch.Tensor) -> int:
        if name not in self._inputs:
            layout = Layout.of(tensor)
            number = self._new(layout, storage_id(tensor), tensor if self._variables.is_known(name) else None)
            self._note_mode(number, tensor)
            self._inputs[name], self._names[number] = number, name
            self.recording.inputs.append(Input(number, "variable", name, layout))
        return self._inputs[name]

    def _constant(self, tensor: torch.Tensor, is_fresh: bool = False) -> int:
        """Adds an input with the elements that a tensor has now."""
        if is_stale(tensor):
            refuse("a tensor that an earlier step has computed is used, but state does not lead to it; add its owner")
        layout, recording = Layout.of(tensor), self.recording
        number = self._new(layout, storage_id(tensor), tensor)
        self._note_mode(number, tensor)
        with torch._C._DisableTorchDispatch():
            if tensor.numel() == 1 and tensor.is_floating_point():
                recording.inputs.append(Input(number, "scalar", len(recording.scalars), layout))
                recording.scalars.append(float(tensor.detach()))
            else:
                recording.inputs.append(Input(number, "constant", len(recording.constants), layout))
                recording.constants.append(tensor.detach().to("cpu", copy=True))
        if not is_fresh and not self._variables.is_on_host(tensor):
            self._foreign.add(number)
        return number

    def _note_mode(self, number: int, tensor: torch.Tensor) -> None:
        """Notes whether a tensor from outside was made in inference mode, whatever mode is active now."""
        with torch._C.DisableTorchFunction():
            (self._inference.add if tensor.is_inference() else self._inference.discard)(number)

    def _is_known(self, number: int) -> bool:
        return self._values[number] is not None and self._bases[number] not in self._stale

    def _read(self, number: int) -> torch.Tensor:
        value = self._values[number]
        if value is None or not self._is_known(number):
            return self._query(number)
        if self._bases[number] in self._random:
            self._note_read_of_draw()
        with torch._C._DisableTorchDispatch(), torch._C.DisableTorchFunction():
            self.recording.reads.append(digest(value))
        return value

    def _query(self, number: int) -> torch.Tensor:
        """Computes an unknown tensor from the batch so that Python can read it, or refuses if it depends on more."""
        recording = self.recording
        self._dataflow.update(recording)
        calls = self._dataflow.calls_for([number])
        part = sliced(recording, calls, {"answer": number}, {})
        sources = {x.source for x in part.inputs}
        buffers: dict[str, Any] = {x.key: self._values[x.number] for x in part.inputs if x.source == "variable"}
        is_computable = (
            "batch" in sources
            and "hyperparameters" not in sources
            and all(buffer is not None for buffer in buffers.values())
            and not any(schema_of(call.op).is_random for call in part.calls)
        )
        query = Query(number, calls, buffers, self._location())
        answer = self.answer(recording, query) if is_computable else None
        if answer is None:
            self._refuse(DATA_DEPENDENT)
        recording.queries.append(query)
        recording.answers.append(answer)
        return answer

    def _note_read_of_draw(self) -> None:
        self._reads_draws = True
        self.recording.draw_location = self.recording.draw_location or here()

    def _location(self, known: Location | None = None) -> Location:
        """Returns the running source line, or in the backward pass that of the forward call.

        A known location saves the walk through the stack.
        """
        node = torch._C._current_autograd_node()
        if node is not None:
            location = self._forward_locations.get(node._sequence_nr())
            if location is not None:
                return location
        location = here() if known is None else known
        self._forward_locations.setdefault(torch._C._autograd._get_sequence_nr() - 1, location)
        return location

    def _refuse(self, message: str) -> NoReturn:
        raise Unsupported(message + describe(self._location())) from None

    def __torch_dispatch__(self, op: Any, types: Any, args: Sequence[Any] = (), kwargs: Any = None) -> Any:
        kwargs = kwargs or {}
        route = self._history.routes.get(id(op))
        if route is None:
            route = self._history.routes[id(op)] = _route_of(op)
        # Autograd usually decomposes composite operators, but inference mode skips autograd.
        if route.is_composite and torch.is_inference_mode_enabled() and not torch.is_grad_enabled():
            with self:
                return op.decompose(*args, **kwargs)
        if route.is_plain:
            return self._call(op, args, kwargs, route.lifts)
        return self._dispatch_special(op, args, kwargs)

    def _dispatch_special(self, op: Any, args: Sequence[Any], kwargs: Mapping[str, Any]) -> Any:
        """Handles an operator whose route is not plain."""
        if op is _DETACH:
            found = self.find(args[0])  # PyTorch detaches a new tensor before it has been filled.
            number = self.number(args[0]) if found is None else found
            return self._bind(self._view_of(number, self.recording.layouts[number]), number)
        if op is aten.lift_fresh.default:  # torch.tensor has just made the argument.
            return self._bind(args[0], self._constant(args[0], is_fresh=True))
        if op.namespace == "profiler":
            return op(*args, **kwargs)
        if op.__name__.startswith("_foreach_"):
            with self:
                return call_for_each(op, args, kwargs)
        if op is aten._is_all_true.default and not self.is_known(args[0]):
            with self, self.checking():
                aten._assert_async.msg(args[0].all(), failure_of_test().message)
                return torch.ones((), dtype=torch.bool)
        if torch.Tag.inplace_view in op.tags:
            return self._restride(op, args, kwargs)
        lifted = liftable(op, args)
        result = self._call(op, lifted or args, kwargs, lifts=lifted is not None)
        if has_element_check(op):
            with self, self.checking():
                check_elements(op, args, kwargs)
        return result

    def _view_of(self, number: int, layout: Layout) -> torch.Tensor:
        """Returns a view of a numbered tensor, which has elements only if that tensor is known."""
        value, is_inference = self._values[number], self._bases[number] in self._inference
        if value is None and is_inference == torch.is_inference_mode_enabled():
            return new_placeholder(layout, self._storages[number])
        with torch.inference_mode(is_inference), torch._C._AutoDispatchBelowADInplaceOrView():
            if value is not None and self._is_known(number):
                return value.detach().as_strided(layout.shape, layout.stride, layout.offset).detach()
            return new_placeholder(layout, self._storages[number])

    def _restride(self, op: Any, args: Sequence[Any], kwargs: Mapping[str, Any]) -> Any:
        """Records a change of a tensor's shape in place, such as squeeze_, as a view."""
        tensor, name = args[0], op.overloadpacket.__name__.removesuffix("_")
        if name == "detach":
            return tensor
        if name in ("resize", "resize_as", "set") or self._variables.name_of(tensor) is not None:
            self._refuse(f"the mesh cannot change a tensor's size or storage in place with aten.{name}_, which is used")
        view = self._call(functional_variant(op), args, kwargs, lifts=False)
        number = self.number(view)
        if isinstance(tensor, Placeholder):
            tensor.restride(self.recording.layouts[number])
        else:
            self._values[self.number(tensor)] = tensor.detach()
            op(*args, **kwargs)
        return self._bind(tensor, number)

    def _call(self, op: Any, args: Sequence[Any], kwargs: Mapping[str, Any], lifts: bool) -> Any:
        """Records one call, and returns its results. With lifts, its Python numbers become scalars of the recording."""
        operands = self._operands = []
        key, tensors, scalars = self._encoder.encode(op, args, kwargs, lifts)
        signature = self._signatures.get(key) or self._signatures.add(op, key, scalars)
        if signature.is_ordinary and operands and self._values[operands[0]] is None:
            return self._call_on_unknown(signature, operands, scalars)
        return self._call_in_general(signature, operands, tensors, scalars)

    def _call_on_unknown(self, signature: TracedSignature, operands: list[int], scalars: list[float]) -> Any:
        """Records an ordinary call that cannot run here. Nearly all calls take this path, so it does the least."""
        recording = self.recording
        layout, number = signature.results, len(recording.layouts)
        if signature.is_view:
            viewed = operands[0]
            result = self._view_of(viewed, layout)
            self._new(layout, self._storages[viewed], None, self._bases[viewed])
        else:
            storage = object()
            result = new_placeholder(layout, storage)
            self._new(layout, storage)
            recording.bytes += signature.result_bytes
        result.origin = self._identity, number  # type: ignore[attr-defined]

        self._append(signature, operands, len(recording.scalars), (number,))
        recording.scalars += scalars
        return result

    def _append(
        self, signature: TracedSignature, operands: list[int], first_scalar: int, results: tuple[int | None, ...]
    ) -> None:
        """Adds a call to the recording. A step mostly repeats the one before it, whose call then serves again."""
        recording, earlier = self.recording, self._history.calls
        position = len(recording.calls)
        place = signature, operands, first_scalar, results
        known = earlier.get(position)
        if known is not None and known.place == place:
            location = self._location(None if signature.may_fail else known.location)
        else:
            location = self._location()
            call = signature.call_on(operands, first_scalar)._replace(results=results)
            known = earlier[position] = _KnownCall(place, call, location)
        recording.calls.append(known.call)
        recording.locations.append(location)

    def _call_in_general(
        self, signature: TracedSignature, operands: list[int], tensors: list[Any], scalars: list[float]
    ) -> Any:
        """Records any call. It also runs if its operands are known and it is small."""
        op = signature.op
        if signature.is_unsupported:
            self._refuse(f"the mesh lacks the operator {op.overloadpacket}, which is used")
        for i, j in signature.conflicts:
            if self._bases[operands[i]] == self._bases[operands[j]]:
                raise RuntimeError(overlap.MESSAGE)
        if signature.needs_elements and signature.written:
            self._refuse("the mesh cannot store a result of unknown size in the argument out; use the result instead")
        first_scalar = len(self.recording.scalars)
        self.recording.scalars += scalars
        if signature.needs_elements:
            return self._evaluate(signature.call_on(operands, first_scalar))

        written = [self._bases[operands[position]] for position in signature.written]
        runs = all(map(self._is_known, operands)) and not any(base in self._names for base in written)
        runs = runs and (signature.is_view or signature.result_elements <= _MAX_KNOWN_ELEMENTS)
        if self._foreign.intersection(written):
            self._refuse("a tensor is changed in place, but state does not lead to it; add its owner")
        call = signature.call_on(operands, first_scalar) if runs or signature.is_random else None
        if call is not None and signature.is_random:
            call, runs = self._draw(call, signature, runs)
        result = self._run(call) if call is not None and runs else None
        self.recording.overwritten.update(written)
        if not runs:
            self._make_stale(written)
        if signature.resizes_operand:
            self._refuse("the tensor that is passed as out has another shape than the result; use the result instead")

        viewed = operands[0] if signature.is_view else None
        values = signature.flatten(result) if runs else [None] * len(signature.created)
        results: list[Any] = []
        numbers: list[int | None] = []
        for layout, value in zip(signature.created, values):
            numbers.append(None if layout is None else len(self.recording.layouts))
            results.append(None if layout is None else self._result(layout, value, viewed))
        if call is not None and runs:
            changed = [*written, *(self._bases[number] for number in numbers if number is not None)]
            self._note_randomness(call, operands, changed, result)
        if runs and op is aten.empty.memory_format:
            self._unused_empties.add(self.number(results[0].zero_()))
        if call is None:
            self._append(signature, operands, first_scalar, tuple(numbers))
        else:
            self.recording.calls.append(call._replace(results=tuple(numbers)))
            self.recording.locations.append(self._location())
        return signature.nest(results, tensors)

    def _note_operand(self, tensor: Any) -> Layout:
        """Adds a tensor's number to the operands of the call that is being encoded, and returns its layout."""
        origin = tensor.origin if type(tensor) is Placeholder else None
        number = origin[1] if origin is not None and origin[0] is self._identity else self.number(tensor)
        self._operands.append(number)
        return self.recording.layouts[number]

    def _run(self, call: Call) -> Any:
        args, kwargs = arguments(call, self._values.__getitem__, self.recording.scalars.__getitem__)
        return call.op(*args, **kwargs)

    def _evaluate(self, call: Call) -> Any:
        """Runs a call that reads elements, such as item or nonzero. The tensors that it returns become constants."""
        args, kwargs = arguments(call, self._read, self.recording.scalars.__getitem__)
        result = call.op(*args, **kwargs)
        for leaf in flattened(result):
            if isinstance(leaf, torch.Tensor):
                self._bind(leaf, self._constant(leaf, is_fresh=True))
        return result

    def _make_stale(self, bases: Sequence[int]) -> None:
        for base in bases:
            value = self._values[base]
            if value is not None and base not in self._names:  # A later step must not take it for a constant.
                mark_stale(value)
        self._stale.update(bases)

    def _result(self, layout: Layout, value: torch.Tensor | None, viewed: int | None) -> Any:
        """Returns a new result under the next number. It has elements only if the call has run and given it a value."""
        if viewed is not None:
            tensor = self._view_of(viewed, layout) if value is None else value
            number = self._new(layout, self._storages[viewed], value, self._bases[viewed])
        else:
            tensor = new_placeholder(layout, object()) if value is None else value
            number = self._new(layout, storage_id(tensor), value)
            self.recording.bytes += math.prod(layout.shape) * layout.dtype.itemsize
        return self._bind(tensor, number)

    def _draw(self, call: Call, signature: Signature, runs: bool) -> tuple[Call, bool]:
        """Takes note of a random call.

        It returns the call to record, and whether to run it on the client too, in case Python reads its result. The
        argument runs says whether its operands would allow that.
        """
        self.recording.draws.append(None)
        if signature.generator is not None:
            if not runs:
                self._refuse("the mesh cannot use a torch.Generator; pass a seed to the run instead of")
            self._note_read_of_draw()
            return call, True

        # Activation checkpointing sets the generator back, so an equal seed means that the call is a repetition.
        seed = draw_seed()
        if seed not in self.random_calls:
            self.random_calls[seed] = RandomCall(len(self.recording.calls), signature)
            return call, runs and signature.result_elements <= _MAX_DRAWN_ELEMENTS and len(signature.returned) == 1
        earlier, earlier_signature = self.random_calls[seed]
        is_noise = call.op.overloadpacket.__name__ in _NOISE and call.op is not aten.bernoulli_.Tensor
        first = earlier_signature.call
        repeated = signature.call._replace(is_mixed=first.is_mixed, is_half=first.is_half)  # The passes differ in that.
        is_same_call = (first, earlier_signature.operands) == (repeated, signature.operands)
        if not is_same_call or not is_noise:
            self._refuse("the random generator was set back, but the mesh cannot draw the same numbers again for")
        return call._replace(repeats=earlier), runs and earlier in self._draws

    def _note_randomness(self, call: Call, operands: Sequence[int], bases: Sequence[int], result: Any) -> None:
        """Marks the bases that a call has written as random, if the call or one of its operands is random."""
        if schema_of(call.op).is_random:
            self._draws[len(self.recording.calls)] = len(self.recording.draws) - 1, result.clone()
        elif not any(self._bases[n] in self._random for n in operands) or self._is_certain(call):
            return
        self._random.update(bases)

    def _is_certain(self, call: Call) -> bool:
        """Reports whether a call compares the result of rand with a bound outside (0, 1), which has one outcome.

        LayerDrop does that at a rate of zero, and must not count as Python reading a random number.
        """
        if call.op not in (aten.lt.Scalar, aten.ge.Scalar):
            return False
        (number, bound), _ = arguments(call, lambda n: n, self.recording.scalars.__getitem__)
        uniform = (self.recording.calls[i] for i in self._draws if self.recording.calls[i].op is aten.rand.default)
        is_uniform = any(number in draw.results for draw in uniform) and number not in self.recording.overwritten
        return is_uniform and not 0 < bound < 1
