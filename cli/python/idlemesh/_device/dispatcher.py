"""Receives every ATen call on a DeviceTensor or a StagedTensor, and queues it, or else runs it on the client."""

import functools
import itertools
import os
import sys
import threading
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from operator import attrgetter
from typing import Any

import torch
from torch.utils import _pytree as pytree
from torch.utils._python_dispatch import _disable_current_modes

from .._base.errors import Error
from .._base.source import Location, here
from .._capture import overlap
from .._capture.drawing import call_drawing_from, generator_from
from .._capture.foreach import call_for_each
from .._capture.function import dense_layout
from .._capture.placeholder import Layout
from .._capture.recording import flattened, schema_of, written_tensors
from .._capture.scalars import LARGEST_EXACT_INTEGER, POWERS, formula_of, liftable
from .._capture.signatures import CallEncoder, SignatureCache
from .._ops.aten import aten, functional_variant, name_of, tensors_in
from .._ops.checks import Failure, check_elements, has_element_check
from .buffers import Buffer, Entry, Owner, Value, Zeros
from .collector import Collector
from .executor import Executor
from .memory import have_same_bytes, is_loan_in_use, note_loan
from .names import CPU, GPU, named
from .residents import MIN_MESH_WORK, Residents, multiply_adds
from .signatures import DeviceSignature, Route, is_storable
from .staging import results_on, run_staged
from .statistics import Statistics
from .step import Phase
from .tensor import DeviceTensor, StagedTensor, with_device, wrap

_MAX_ENTRIES = 50_000
# Without no_grad, an evaluation looks like one endless forward pass, so a queue of this length is sent at the next call
# of the model.
_MAX_ENTRIES_AT_MODEL_CALL = 10_000
_MAX_LOCATIONS = 200_000
# Looking up an enum's member in every call would be slow.
_VIEW, _QUEUE, _FORWARD = Route.VIEW, Route.QUEUE, Phase.FORWARD

Handler = Callable[[Any, Sequence[Any], dict[str, Any]], Any]


class Dispatcher:
    """The backend of WrapperTensor. It is safe for concurrent use."""

    draw: Callable[..., Any]
    """The function that handles a random call. It is a Handler that also takes the named device."""

    def __init__(self, executor: Executor, statistics: Statistics, collector: Collector) -> None:
        self.handlers: dict[Any, Handler] = {
            aten.detach.default: lambda _, args, __: wrap(args[0]._value, args[0]._owner),
            aten.is_pinned.default: lambda *_: False,
            aten.zeros_like.default: functools.partial(self._on_named_device, self._zeros_like),
            aten._to_copy.default: self._to_copy,
        }
        """The function that handles each operator. An operator that has none gets one at its first call."""
        self.step = executor.step
        self.has_tensors = False
        """Whether the script may have a WrapperTensor."""
        self.names_gpu = False
        """Whether the script has put anything on the GPU, after which the CPU's tensors stay on the client."""
        self.is_generating = False
        """Whether the calls belong to a step of generate, which the device repeats with its own random numbers."""
        self.process: int | None = os.getpid()
        """The process that may use the mesh, if any."""
        self._handlers_by_identity: dict[int, Handler] = {}  # Hashing an operator would call a Python function.
        self._executor = executor
        self._statistics = statistics
        self._collector = collector
        self._lock = threading.RLock()
        self._plain_keys = torch._C._dispatch_tls_local_include_set(), torch._C._dispatch_tls_local_exclude_set()
        self._ids = itertools.count(1)
        # A larger integer stays in the signature, where it keeps its exact value at the cost of a graph of its own.
        self._encoder = CallEncoder(DeviceTensor, attrgetter("_value.key"), lift_limit=LARGEST_EXACT_INTEGER)
        self._signatures = SignatureCache(DeviceSignature)
        # This has the device's copy of each host tensor that the queue reads, by the host tensor's ID.
        self._copies: dict[int, tuple[torch.Tensor, DeviceTensor]] = {}
        self._residents = Residents(functools.partial(self.move, device=CPU))

        # Each queued call keeps its source line for error messages, but walking the stack takes as long as the rest of
        # the call. _path is a hash of the calls since the queue was last sent, and a call gets the line that was found
        # when the same hash first occurred. That may be another line, so a call that can fail always gets its own.
        self._path = 0
        self._locations: dict[int, Location] = {}

    @property
    def has_mesh(self) -> bool:
        return os.getpid() == self.process

    def take_over(self, executor: Executor) -> None:
        """Gives a child process a queue of its own, in place of any that it has inherited through a fork."""
        self._lock = threading.RLock()  # Another thread of the parent may have held it.
        with self.outside_script():
            executor.take_over(self._executor)
        self._executor = executor
        self._copies.clear()
        self._residents.clear()
        self.step = executor.step
        self.process = os.getpid()

    def finish(self) -> None:
        """Waits until the device has run everything, and raises any failure."""
        with self.outside_script():
            self._executor.finish()
            self._note_if_sent()

    def dispatch(self, op: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
        with self._lock:
            handler = self._handlers_by_identity.get(id(op))
            if handler is None:
                handler = self.handlers.setdefault(op, self._handler_of(op))
                if has_element_check(op):
                    handler = functools.partial(_call_and_check, handler)
                self._handlers_by_identity[id(op)] = handler
            return handler(op, args, kwargs)

    def dispatch_staged(self, op: Any, types: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
        self.has_tensors = self.names_gpu = True
        with torch._C.DisableTorchFunction():
            if schema_of(op).is_random:
                device = named(kwargs.get("device") or GPU)
                with self._lock:
                    return run_staged(functools.partial(self.draw, device=device), op, args, kwargs)
            is_large = multiply_adds(op, args) >= MIN_MESH_WORK
            if DeviceTensor not in types and not is_large:
                return run_staged(self._run_here, op, args, kwargs)
            with self._lock:
                for x in args:
                    if type(x) is StagedTensor:
                        self._residents.admit(x._elements)
                return run_staged(self._send_product if is_large else self.dispatch, op, args, kwargs)

    def _run_here(self, op: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
        result = op(*args, **kwargs)
        self._statistics.client_work += multiply_adds(op, args)
        return result

    def _send_product(self, op: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
        """Queues a large product of staged tensors, even if it has no operand that a graph has used."""
        hosts = [x for x in tensors_in(args) if not isinstance(x, DeviceTensor)]
        if not self.has_mesh or not all(map(can_move, hosts)):
            is_on_client = len(hosts) == len(list(tensors_in(args)))
            return (self._run_here if is_on_client else self.dispatch)(op, args, kwargs)
        operands = self._copied(args)
        first = next(tensors_in(operands))._value.buffer  # type: ignore[attr-defined]
        if not first.is_used:
            self._note_first_use(first)
        return self.dispatch(op, operands, kwargs)

    def read(self, tensor: DeviceTensor) -> torch.Tensor:
        buffer = tensor._value.buffer
        with self.outside_script():
            self._fetch([buffer])
            assert buffer.mirror is not None
            return tensor._value.within(buffer.mirror if buffer.loan is None else buffer.loan)

    def lend(self, tensor: DeviceTensor) -> torch.Tensor:
        buffer = tensor._value.buffer
        with self.outside_script():
            if buffer.loan is None:
                self._fetch([buffer])
                assert buffer.mirror is not None
                buffer.loan = buffer.layout.empty().copy_(buffer.mirror)
                note_loan(buffer.loan)
            return tensor._value.within(buffer.loan)

    def borrow(self, tensor: torch.Tensor, device: torch.device) -> DeviceTensor:
        with self.outside_script():
            loan = _as_dense(tensor)
            is_view = loan is None
            if loan is None:
                layout = Layout.of(tensor)
                loan = tensor.data.as_strided((layout.end() - layout.offset,), (1,))
            borrowed = self.move(loan.clone(), device)
            borrowed._value.buffer.loan = loan
            note_loan(loan)
            if is_view:
                borrowed = self.call(aten.as_strided.default, (borrowed, [*tensor.shape], [*tensor.stride()], 0), {})
            return borrowed

    def fetch(self, tensors: Sequence[DeviceTensor]) -> None:
        """Downloads some tensors in one round trip, so that reading them afterwards needs no wait."""
        with self.outside_script():
            self._fetch([tensor._value.buffer for tensor in tensors])

    def move(self, tensor: torch.Tensor, device: torch.device) -> DeviceTensor:
        """Returns a tensor on the mesh with a host tensor's elements. It takes over that memory if it is dense."""
        with self.outside_script():
            elements = _as_dense(tensor)
            if elements is None:
                elements = tensor.detach().clone()
            self.has_tensors = True
            moved = self._new(dense_layout(tensor), next(self._ids), device)
            buffer = moved._value.buffer
            buffer.mirror = buffer.upload = buffer.last_known = elements
            buffer.is_used = False
            return moved

    def place(self, tensor: torch.Tensor, device: torch.device) -> torch.Tensor:
        """Returns a copy of a host tensor on a named device, with its elements on the mesh if that can hold them."""
        copy = tensor.clone()
        placed: torch.Tensor = self.move(copy, device) if can_move(copy) else with_device(copy, device)
        return placed

    def zeros(self, layout: Layout, device: torch.device) -> DeviceTensor:
        """Returns zeros that the device creates outside any graph.

        An optimizer's state starts so. The first step then has the same graph as all later ones.
        """
        tensor = self._new(layout, next(self._ids), device)
        tensor._value.buffer.upload = Zeros.ZEROS
        return tensor

    def placeholder(self, layout: Layout, device: torch.device) -> DeviceTensor:
        """Returns a tensor without elements, whose buffer gets an upload for each run of a graph."""
        return self._new(layout, None, device)

    def whole(self, view: DeviceTensor) -> DeviceTensor:
        """Returns the tensor from which a view was directly made."""
        assert view._value.parent is not None
        return wrap(view._value.parent, view._owner)

    def is_only_name(self, tensor: DeviceTensor) -> bool:
        """Reports whether nothing else shares a tensor's buffer."""
        own = 2  # The argument of getrefcount is one more reference.
        return tensor._value.buffer.loan is None and sys.getrefcount(tensor._owner) <= own

    def require(self, condition: torch.Tensor, failure: Failure) -> None:
        """Raises a failure at the next wait, unless all elements of a condition are true."""
        with torch._C.DisableTorchFunction():
            outcome = aten.all.default(condition)
            if not isinstance(outcome, DeviceTensor):
                if not outcome:
                    raise failure.kind(failure.message)
                return
        checks = self._executor.checks
        checks.add(outcome._value.buffer, outcome._owner, failure)
        if checks.is_full or outcome._value.buffer.mirror is not None:
            self.read(outcome)
            with self.outside_script():
                checks.report()

    def is_stored(self, tensor: DeviceTensor) -> bool:
        """Reports whether an earlier graph has computed a tensor."""
        return self._executor.is_stored(tensor._value.buffer)

    def begin_model_call(self) -> None:
        """Sends the queue before an outermost call of a module, which is where an ordinary loop repeats itself."""
        if self.step.phase is not _FORWARD or len(self._executor.entries) > _MAX_ENTRIES_AT_MODEL_CALL:
            self.flush()

    @contextmanager
    def generating(self) -> Iterator[None]:
        """Treats the calls within the context as one step of generate, so that a nested module does not send the queue.

        Other threads cannot queue calls meanwhile.
        """
        with self._lock:
            self.step.model_depth += 1
            self.is_generating = True
            try:
                yield
            finally:
                self.is_generating = False
                self.step.model_depth -= 1

    def end_backward(self) -> None:
        self._statistics.backward_passes += 1
        self.step.end_backward()

    def end_step(self) -> None:
        with self.outside_script():
            self._require_own_process()
            self._collector.after_step(len(self._executor.entries))
            if self._executor.entries:
                self._executor.end_step()
            self.step.end_optimizer()

    def flush(self) -> None:
        if self._executor.entries:
            self._require_own_process()
            with self.outside_script():
                self._executor.flush()
                self._note_if_sent()

    @contextmanager
    def outside_script(self) -> Iterator[None]:
        """Lets this package compute with plain PyTorch, by suspending autograd and all modes that are active."""
        with (
            self._lock,
            torch._C.DisableTorchFunction(),
            torch._C._ForceDispatchKeyGuard(*self._plain_keys),
            _disable_current_modes(),
            torch.no_grad(),
        ):
            yield

    def _fetch(self, buffers: Sequence[Buffer], will_write: bool = False) -> None:
        """Gives buffers their mirrors. With will_write, it also sends the queued calls that may still read them."""
        for buffer in buffers:
            if buffer.loan is not None and not will_write:
                self._settle_loan(buffer)
        if all(buffer.mirror is not None and not (will_write and buffer.is_used) for buffer in buffers):
            return
        self._require_own_process()
        if will_write:
            self._executor.read_before_write(buffers)
        else:
            self._executor.read(buffers)
        self._note_if_sent()
        self._executor.report_checks()

    def _settle_loan(self, buffer: Buffer) -> None:
        """Copies the script's writes from a buffer's loan to its mirror.

        It also drops the loan if nothing shares it any longer.
        """
        assert buffer.loan is not None and buffer.mirror is not None
        if not have_same_bytes(buffer.loan, buffer.mirror):
            self._fetch([buffer], will_write=True)
            buffer.mirror.copy_(buffer.loan)
            self._note_write(buffer)
        if not is_loan_in_use(buffer.loan):
            buffer.loan = None

    def _writes_to_loan(self, signature: DeviceSignature, tensors: Sequence[DeviceTensor]) -> bool:
        """Takes over any writes to the operands' loans, and reports whether the call overwrites a loaned buffer."""
        with self.outside_script():
            for buffer in (tensor._value.buffer for tensor in tensors):
                if buffer.loan is not None:
                    self._settle_loan(buffer)
        return any(tensors[position]._value.buffer.loan is not None for position in signature.written)

    def _require_own_process(self) -> None:
        if not self.has_mesh:
            raise Error("a worker process cannot use a tensor on the mesh; call .cpu() first, or pass num_workers=0")

    def _note_if_sent(self) -> None:
        """Resets what the dispatcher tracks about the queue, if the queue has just been sent."""
        if not self._executor.entries:
            self._copies.clear()
            self._collector.after_queue()
            self._path = 0
            self.step.note_sent()

    def _handler_of(self, op: Any) -> Handler:
        """Returns the function that handles all calls of an operator."""
        if op.__name__.startswith("_foreach_") and op.namespace == "aten":
            return self._for_each
        if op.namespace == "c10d":  # A process group returns a handle, and works on memory.
            return functools.partial(self.run_on_client, reason="the mesh lacks it")
        if schema_of(op).is_view and op.has_kernel_for_dispatch_key(torch._C.DispatchKey.CompositeImplicitAutograd):
            # Such a view operator may have to copy, as contiguous does.
            return lambda op, args, kwargs: op.decompose(*args, **kwargs)
        if op.overloadpacket is aten.set_:
            return self._set
        if torch.Tag.inplace_view in op.tags:
            return self._change_layout
        if schema_of(op).is_random:
            return self._draw
        if op in POWERS:
            return self._power
        handler: Handler = self.call if formula_of(op) is None else functools.partial(self.call, lifts=True)
        return functools.partial(self._on_named_device, handler) if "device" in schema_of(op).names else handler

    def _on_named_device(self, handler: Handler, op: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
        """Handles an operator that may name the device of its result. The graph is the same for both devices."""
        device = named(kwargs.get("device"))
        if device is not CPU and device is not GPU:
            return handler(op, args, kwargs)
        return with_device(handler(op, args, {**kwargs, "device": CPU}), device)

    def _to_copy(self, op: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
        """Downloads a tensor that leaves the GPU, because scripts move there what they read or want to keep."""
        (tensor,) = args
        device = named(kwargs.get("device"))
        if device is CPU and tensor._value.buffer.device is GPU:
            with self.outside_script():
                return op(self.read(tensor), **kwargs)
        if str(device) == "meta":  # Forward-mode autograd infers shapes with such copies.
            shape, stride, _, dtype = tensor._value.layout
            return op(torch.empty_strided(shape, stride, dtype=dtype, device="meta"), **kwargs)
        return self._on_named_device(self.call, op, args, kwargs)

    def _power(self, op: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
        lifted = liftable(op, args)
        return self.call(op, lifted or args, kwargs, lifts=lifted is not None)

    def _draw(self, op: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
        device = named(kwargs.get("device")) or _device_among(tensors_in([args, *kwargs.values()]))
        return self.draw(op, args, kwargs, device)

    def _for_each(self, op: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
        with torch._C.DisableTorchFunction():
            return call_for_each(op, args, kwargs)

    def _zeros_like(self, op: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
        layout = args[0]._value.layout
        is_plain = kwargs.get("dtype") in (None, layout.dtype) and kwargs.get("layout") in (None, torch.strided)
        is_state = args[0]._value.buffer.is_parameter and not self.step.is_in_forward
        is_contiguous = layout == Layout.of_shape(layout.shape, layout.dtype)
        if is_plain and is_state and is_contiguous and layout.dtype.is_floating_point and 0 not in layout.shape:
            return self.zeros(layout, args[0]._value.buffer.device)
        return self.call(op, args, kwargs)

    def _set(self, op: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
        """Runs set_, after which a tensor shares the memory of another tensor or of a storage."""
        target, *source = args
        if isinstance(target, DeviceTensor) and op is aten.set_.source_Tensor and isinstance(source[0], DeviceTensor):
            target.rebind(source[0])
            return target
        with self.outside_script():
            source = [self.lend(x) if isinstance(x, DeviceTensor) else x for x in source]
            if not isinstance(target, DeviceTensor):
                return op(target, *source, **kwargs)
            host = op(torch.empty(0, dtype=target.dtype), *source, **kwargs)
            target.rebind(self.borrow(host, target._value.buffer.device))
            return target

    def _change_layout(self, op: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
        """Runs an operator such as squeeze_, which turns a tensor into a view of its former self."""
        variant = functional_variant(op)
        if variant is None or not schema_of(variant).is_view:
            return self.run_on_client(op, args, kwargs, "it changes a tensor's size or storage")
        args[0].rebind(self.dispatch(variant, args, kwargs))
        return args[0]

    def call(
        self, op: Any, args: Sequence[Any], kwargs: dict[str, Any], lifts: bool = False, seed: int | None = None
    ) -> Any:
        """Handles an ordinary operator: it queues the call, or returns a view, or runs the call on the client.

        With lifts, the call's Python numbers become inputs of the graph. A random call has a seed.
        """
        fallback: Handler | None = None
        try:
            key, tensors, scalars = self._encoder.encode(op, args, kwargs, lifts)
            signature = self._signatures.get(key)
        except AttributeError:  # A tensor is on the host, and so has no value on the device.
            fallback = functools.partial(self._call_with_host_tensors, lifts=lifts, seed=seed)
        except TypeError:  # An argument cannot be hashed.
            fallback = functools.partial(self.run_on_client, reason="the mesh cannot take one of its arguments")
        if fallback is not None:  # Within an except clause, the executor would take a read for a provisional one.
            return fallback(op, args, kwargs)
        if signature is None:
            with self.outside_script():
                signature = self._signatures.add(op, key, scalars)
        route = signature.route
        if route is _VIEW:
            return _views_of(signature, tensors[0])
        if route is _QUEUE:
            return self._enqueue(signature, tensors, scalars, seed, args, kwargs)
        if route is Route.CONSTANT:
            return signature.results
        reason = None if route is Route.READ else _reason(tensors, kwargs)
        return self.run_on_client(op, args, kwargs, reason, generator_from(seed))

    def _enqueue(
        self,
        signature: DeviceSignature,
        tensors: list[DeviceTensor],
        scalars: list[float],
        seed: int | None,
        args: Sequence[Any],
        kwargs: dict[str, Any],
    ) -> Any:
        """Appends a call to the queue, and returns its results. The call may still turn out to run on the client."""
        if self.step.phase is not _FORWARD:
            if _is_tracked(tensors):
                self._begin_forward()
            elif tensors and not tensors[0]._value.buffer.is_used and seed is None and self._is_set_up(tensors):
                return self.run_on_client(signature.op, args, kwargs, None)
        if self._executor.recovers and signature.written:
            self._settle_checks_before(tensors[position]._value.buffer for position in signature.written)
        operands = []
        device = CPU
        for tensor in tensors:
            value = tensor._value
            operands.append(value)
            buffer = value.buffer
            if buffer.loan is not None and self._writes_to_loan(signature, tensors):
                return self._write_to_loan(signature.op, args, kwargs, seed)
            if buffer.device is GPU:
                device = GPU
            if not buffer.is_used:
                self._note_first_use(buffer)
        for i, j in signature.conflicts:
            if operands[i].buffer is operands[j].buffer:
                raise RuntimeError(overlap.MESSAGE)
        for position in signature.written:
            buffer = operands[position].buffer
            buffer.mirror = None
            buffer.is_written = True

        path = self._path = hash((self._path, signature.form))
        location = here() if signature.may_fail else self._locations.get(path)
        if location is None:
            if len(self._locations) == _MAX_LOCATIONS:
                self._locations.clear()
            location = self._locations[path] = here()
        if signature.creates_one_tensor:
            returned = self._new(signature.results, next(self._ids), device)
            created = [returned._value]
        elif signature.returned_operand is not None:
            returned = tensors[signature.returned_operand]
            created = []
        else:
            results = [None if x is None else self._new(x, next(self._ids), device) for x in signature.created]
            created = [result._value for result in results if result is not None]
            returned = signature.nest(results, tensors)
        self._statistics.mesh_work += multiply_adds(signature.op, args)
        entries = self._executor.entries
        entries.append(Entry(signature, operands, created, scalars, seed, location))
        if len(entries) >= _MAX_ENTRIES:
            self.flush()
        return returned

    def _settle_checks_before(self, written: Iterable[Buffer]) -> None:
        """Raises a failed check before a call changes a tensor that a notebook would still have after the exception."""
        checks = self._executor.checks
        if any(map(checks.guards, written)) and not self.is_generating:
            with self.outside_script():
                self._fetch(checks.unknown())
                checks.report()

    def _write_to_loan(self, op: Any, args: Sequence[Any], kwargs: dict[str, Any], seed: int | None) -> Any:
        """Runs a call that overwrites a lent buffer on the client. Only the runner can draw the numbers of a seed."""
        if seed is not None:
            drawn = self.call(op, (self.call(aten.clone.default, args[:1], {}), *args[1:]), kwargs, seed=seed)
            op, args, kwargs = aten.copy_.default, (args[0], drawn), {}
        return self.run_on_client(op, args, kwargs, "an array or a tensor on this machine shares its memory")

    def _begin_forward(self) -> None:
        if self.step.is_ready_to_send:
            self.flush()
        self.step.begin_forward()

    def _is_set_up(self, tensors: Any) -> bool:
        """Reports whether a call is part of setting a model up, such as initialising a weight that no graph has used.

        Such a call is cheaper to run on the client than to compile.
        """
        if self.step.is_in_forward:
            return False
        own = [tensor for tensor in tensors if isinstance(tensor, DeviceTensor)]
        return not any(tensor._value.buffer.is_used for tensor in own) and not _is_tracked(own)

    def _note_first_use(self, buffer: Buffer) -> None:
        buffer.is_used = True
        assert buffer.mirror is not None
        with torch._C.DisableTorchFunction(), torch._C._ForceDispatchKeyGuard(*self._plain_keys):
            self._executor.note_data(buffer.mirror)

    def _new(self, layout: Layout, id: int | None, device: torch.device) -> DeviceTensor:
        owner = Owner()
        return wrap(Value(Buffer(id, layout, owner, device), layout), owner)

    def _call_with_host_tensors(
        self, op: Any, args: Sequence[Any], kwargs: dict[str, Any], lifts: bool, seed: int | None
    ) -> Any:
        """Handles a call that mixes host tensors with the device's, by copying the former or by running it here."""
        with torch._C.DisableTorchFunction():
            tensors = list(tensors_in([args, *kwargs.values()]))
            written = written_tensors(op, args, kwargs)
            if any(not isinstance(tensor, DeviceTensor) for tensor in written):
                # The call writes to a host tensor, which the script can read at any time without a wait.
                return self.run_on_client(op, args, kwargs, None)
            if self._is_set_up(tensors) and not _is_tracked(tensors):
                return self.run_on_client(op, args, kwargs, None)
            if not all(isinstance(tensor, DeviceTensor) or can_move(tensor) for tensor in tensors):
                return self.run_on_client(op, args, kwargs, _reason(tensors, kwargs))
            own_args = self._copied(args)
            own_kwargs = {name: self._copied(x) for name, x in kwargs.items()}
        return self.call(op, own_args, own_kwargs, lifts, seed)

    def _copied(self, x: Any) -> Any:
        if isinstance(x, (list, tuple)):
            return [self._copied(item) for item in x]
        return self.copy_of(x) if isinstance(x, torch.Tensor) and not isinstance(x, DeviceTensor) else x

    def copy_of(self, tensor: torch.Tensor) -> DeviceTensor:
        """Returns a device tensor with a host tensor's present elements, which the script may change later."""
        elements = tensor.detach()
        resident = self._residents.copy_of(elements)
        if resident is not None:
            return self._arranged(*resident)
        for axis, stride in enumerate(tensor.stride()):
            if stride == 0 and tensor.shape[axis] > 1:
                elements = elements.narrow(axis, 0, 1)
        _, copy = self._copies.get(id(tensor), (None, None))
        mirror = None if copy is None else copy._value.buffer.mirror
        if copy is None or mirror is None or not have_same_bytes(mirror, elements):
            layout = dense_layout(elements)
            copy = self._new(layout, None, CPU)
            buffer = copy._value.buffer
            buffer.mirror = buffer.upload = layout.empty().copy_(elements)
            buffer.is_used = False
            self._copies[id(tensor)] = tensor, copy
        if elements.shape == tensor.shape:
            return copy
        expanded: DeviceTensor = self.call(aten.expand.default, (copy, list(tensor.shape)), {})
        return expanded

    def _arranged(self, tensor: DeviceTensor, shape: list[int], axes: list[int]) -> DeviceTensor:
        if list(tensor.shape) != shape:
            tensor = self.call(aten.view.default, (tensor, shape), {})
        if axes != sorted(axes):
            tensor = self.call(aten.permute.default, (tensor, axes), {})
        return tensor

    def run_on_client(
        self,
        op: Any,
        args: Sequence[Any],
        kwargs: dict[str, Any],
        reason: str | None,
        generator: torch.Generator | None = None,
    ) -> Any:
        """Waits for a call's operands, and runs it with PyTorch. A reason is shown in a notice about that cost."""
        with self.outside_script():
            own = [x for x in tensors_in([args, *kwargs.values()]) if isinstance(x, DeviceTensor)]
            written = [x for x in written_tensors(op, args, kwargs) if isinstance(x, DeviceTensor)]
            is_set_up = not any(x._value.buffer.is_used for x in own)
            self._fetch([x._value.buffer for x in own])
            self._fetch([x._value.buffer for x in written], will_write=True)
            hosts = {id(x): x._value.within(x._value.buffer.mirror) for x in own}  # type: ignore[arg-type]
            before = [_place(hosts[id(x)]) for x in written]
            host_args, host_kwargs = pytree.tree_map_only(DeviceTensor, lambda x: hosts[id(x)], (list(args), kwargs))
            result = call_drawing_from(generator, op, host_args, host_kwargs)
            self._statistics.client_work += multiply_adds(op, host_args)

            for tensor, place in zip(written, before):
                self._store(tensor, hosts[id(tensor)], place)
            if reason is not None and not is_set_up:
                size = sum(host.nbytes for host in hosts.values())
                self._statistics.note_client_call(name_of(op), reason, size, here())
            returned: dict[int, torch.Tensor] = {id(hosts[id(x)]): x for x in written}
            device = _device_among(own)
            mirrors = {host.untyped_storage()._cdata for host in hosts.values()}
            stays = is_set_up and not self.step.is_in_forward and not schema_of(op).is_view

            def for_script(x: torch.Tensor) -> torch.Tensor:
                if id(x) in returned:
                    return returned[id(x)]
                if x.layout is torch.strided and not x.is_nested and x.untyped_storage()._cdata in mirrors:
                    x = x.clone()
                is_given = any(x is other for other in flattened([list(args), *kwargs.values()]))
                if is_given:
                    returned[id(x)] = x
                return self.move(x, device) if stays and can_move(x) and not is_given else x

            results = pytree.tree_map_only(torch.Tensor, for_script, result)
            return results_on(op, results, device, returned)

    def _store(self, tensor: DeviceTensor, host: torch.Tensor, place: tuple[int, Layout]) -> None:
        """Takes note that a call on the client has overwritten a tensor's mirror.

        place is the mirror's address and layout before the call. If those differ now, the tensor gets a new buffer.
        """
        self._note_write(tensor._value.buffer)
        if _place(host) != place:
            tensor.rebind(self.move(host.clone(), tensor._value.buffer.device))

    def _note_write(self, buffer: Buffer) -> None:
        """Passes a change of a buffer's mirror on to the device, to the checksum and to its loan."""
        assert buffer.mirror is not None
        buffer.upload = buffer.mirror
        if buffer.is_used:
            self._executor.note_data(buffer.mirror)
        if buffer.loan is not None:
            buffer.loan.copy_(buffer.mirror)


def can_move(tensor: torch.Tensor) -> bool:
    """Reports whether the device can hold a host tensor exactly."""
    is_plain = type(tensor) in (torch.Tensor, torch.nn.Parameter) and tensor.device.type == "cpu"
    return is_plain and tensor.layout is torch.strided and not tensor.is_nested and _is_storable(tensor.dtype)


_is_storable = functools.cache(is_storable)


def _as_dense(tensor: torch.Tensor) -> torch.Tensor | None:
    """Returns another tensor on the same memory with the layout of a clone, or None if that memory has gaps."""
    layout = dense_layout(tensor)
    if not all(a == b or size == 1 for size, a, b in zip(layout.shape, layout.stride, tensor.stride())):
        return None
    return tensor.data.as_strided(layout.shape, layout.stride).data  # A view would also keep its base alive.


def _device_among(tensors: Any) -> torch.device:
    """Returns the named device of a call's results, which is the GPU if any of its operands on the mesh is there."""
    return GPU if any(isinstance(x, DeviceTensor) and x._value.buffer.device is GPU for x in tensors) else CPU


def _call_and_check(handler: Handler, op: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
    result = handler(op, args, kwargs)
    with torch._C.DisableTorchFunction():
        check_elements(op, args, kwargs)
    return result


def _views_of(signature: DeviceSignature, tensor: DeviceTensor) -> Any:
    """Returns the results of a call that only describes parts of its operand."""
    parent, owner = tensor._value, tensor._owner
    if type(signature.results) is Layout:
        return wrap(Value(parent.buffer, signature.results, parent, (signature, 0, parent.path)), owner)
    layouts = enumerate(signature.results)
    return [wrap(Value(parent.buffer, layout, parent, (signature, i, parent.path)), owner) for i, layout in layouts]


def _place(host: torch.Tensor) -> tuple[int, Layout]:
    return host.untyped_storage().data_ptr(), Layout.of(host)


def _is_tracked(tensors: Sequence[torch.Tensor]) -> bool:
    return torch.is_grad_enabled() and any(tensor.requires_grad for tensor in tensors)


def _reason(tensors: Sequence[torch.Tensor], kwargs: dict[str, Any]) -> str:
    """Says why the device cannot run a call."""
    dtypes = [tensor.dtype for tensor in tensors] + [x for x in kwargs.values() if isinstance(x, torch.dtype)]
    lacking = next((dtype for dtype in dtypes if not _is_storable(dtype)), None)
    return "the mesh lacks it" if lacking is None else f"the mesh has no {str(lacking).removeprefix('torch.')}"
