"""Lowers ATen calls to the operators that the runner has, in one pass over fake tensors."""

import functools
import operator
from collections.abc import Callable, Mapping, Sequence
from typing import Any

import torch
from torch._subclasses.fake_tensor import (
    DataDependentOutputException,
    DynamicOutputShapeException,
    FakeTensor,
    UnsupportedOperatorException,
)
from torch.fx import Node
from torch.utils._python_dispatch import TorchDispatchMode

from .._base.errors import Unsupported
from .._ops.aten import (
    DATA_DEPENDENT,
    Spec,
    aten,
    bind,
    check_call,
    check_node,
    functional_variant,
    is_native,
    name_of,
    tensors_in,
    written_arguments,
)
from .._ops.checks import ASSERTIONS, failure_of_assertion, is_checked_by_runner
from .._ops.fake_results import FakeResults
from .._ops.float64 import name_in_float64
from . import decompositions
from .assertions import Assertion
from .functional import VIEWS, Builder, Memory, Value, root, view

REFUSAL = "refusal"  # Under this key, a node's meta has the number of the call that the runner cannot run.
_VALUE = "_idlemesh_value"  # This attribute of a fake tensor holds its Value.
_MAX_RECURSION = 6

Kwargs = Mapping[str, Any]


def _specs(results: Any) -> Any:
    if isinstance(results, torch.Tensor):
        return Spec.of(results)
    return [None if result is None else Spec.of(result) for result in results]


def _is_composite(op: Any) -> bool:
    return bool(op.has_kernel_for_dispatch_key(torch.DispatchKey.CompositeImplicitAutograd))


class Lowering(TorchDispatchMode):
    """Records each call as nodes without side effects. It must be entered inside a FakeTensorMode.

    A call that the mesh cannot run does no harm if no result depends on it, so it only gives nodes with the mark
    REFUSAL. If one of those turns out to be needed, the caller lowers again with that call's number as refused_call,
    and the call then raises Unsupported. A call whose results have no known shape always raises.
    """

    def __init__(self, refused_call: int | None, keeps_float64: bool) -> None:
        super().__init__()  # type: ignore[no-untyped-call, unused-ignore]
        self.builder = Builder()
        self.constants: dict[str, torch.Tensor] = {}  # The keys are the targets of the constants' nodes.
        self.assertions: list[Assertion] = []
        self.fallible: list[Node] = []  # These are the results of the calls whose operands the runner checks.
        self._refused_call = refused_call
        self._keeps_float64 = keeps_float64
        self._captured: dict[int, torch.Tensor] = {}  # This maps the ID of each constant to its fake tensor.
        self._known: dict[Memory, list[FakeTensor]] = {}  # The fake mode lets Python read the values of these tensors.
        self._calls = 0  # This counts the calls that the traced function has made.
        # This has the operator that the function is calling, and the calls that are open within that.
        self._stack: list[Any] = []
        self._decomposing: list[Any] = []
        self._results = FakeResults()

    @classmethod
    def _should_skip_dynamo(cls) -> bool:
        """Keeps PyTorch from importing its compiler, and from wrapping every call."""
        return False

    def placeholder(self, example: torch.Tensor) -> torch.Tensor:
        """Returns the graph's next input, which has the layout of the example."""
        node = self.builder.graph.placeholder(f"input_{len(self.builder.graph.nodes)}")
        return self._source(example, node)

    def value(self, tensor: torch.Tensor) -> Value:
        """Returns what a tensor holds. A real tensor becomes a constant."""
        value: Value | None = getattr(self._fake(tensor), _VALUE, None)
        if value is None:
            raise Unsupported("a tensor from another trace is used; a module may have kept it in an attribute")
        return value

    def _source(self, example: torch.Tensor, node: Node) -> torch.Tensor:
        if example.layout != torch.strided or example.is_nested:
            raise Unsupported("a tensor is sparse or nested, and the mesh has only dense ones")
        shape, strides, offset = example.shape, example.stride(), example.storage_offset()
        fake = torch.empty_strided(shape, strides, dtype=example.dtype, device="cpu")
        if offset and fake.numel():
            length = offset + fake.untyped_storage().nbytes() // fake.element_size()
            fake = fake.new_empty([length]).as_strided(shape, strides, offset).detach()
        node.meta["val"] = Spec.of(fake)
        setattr(fake, _VALUE, root(fake, node))
        return fake

    def _fake(self, x: Any) -> Any:
        """Replaces the real tensors in an argument."""
        if isinstance(x, (list, tuple)):
            return [self._fake(item) for item in x]
        if not isinstance(x, torch.Tensor) or isinstance(x, FakeTensor):
            return x
        if id(x) not in self._captured:
            self._captured[id(x)] = self._source(x, self._constant(x))
            self.value(x).memory.is_captured = True
        return self._captured[id(x)]

    def _constant(self, tensor: torch.Tensor) -> Node:
        name = f"constant_{len(self.constants)}"
        self.constants[name] = tensor
        node = self.builder.graph.create_node("get_attr", name)
        node.meta["val"] = Spec.of(tensor)
        return node

    def _nodes(self, x: Any) -> Any:
        if isinstance(x, (list, tuple)):
            return [self._nodes(item) for item in x]
        return self.builder.read(self.value(x)) if isinstance(x, torch.Tensor) else x

    def _define(self, tensor: torch.Tensor, node: Node) -> Any:
        """Makes a new tensor hold a node's value."""
        if hasattr(tensor, _VALUE):  # Some meta functions return an argument, or one tensor twice.
            tensor = tensor.detach()
        return self._attach(tensor, root(tensor, node))

    def _attach(self, tensor: Any, value: Value) -> Any:
        setattr(tensor, _VALUE, value)
        if tensor.constant is not None:
            self._known.setdefault(value.memory, []).append(tensor)
        return tensor

    def _define_all(self, results: Any, node: Node) -> Any:
        if isinstance(results, torch.Tensor):
            return self._define(results, node)

        def item(i: int, result: torch.Tensor) -> Any:
            spec = Spec.of(result)
            own = self.builder.add(spec, operator.getitem, node, i) if result.numel() else self.builder.empty(spec)
            return self._define(result, own)

        return type(results)(None if result is None else item(i, result) for i, result in enumerate(results))

    def __torch_dispatch__(self, func: Any, types: Any, args: Sequence[Any] = (), kwargs: Kwargs | None = None) -> Any:
        kwargs = kwargs or {}
        if func.namespace in ("prim", "profiler"):  # These read metadata, or have no tensors.
            return func(*args, **kwargs)
        if name_of(func) in ("aten.lift_fresh", "aten.lift_fresh_copy") and not isinstance(args[0], FakeTensor):
            return self._define(func(*args), self._constant(args[0]))
        self._calls += not self._stack
        self._stack.append(func)
        try:
            results = self._lower(func, self._fake(args), {name: self._fake(x) for name, x in kwargs.items()})
            first = next(iter(tensors_in(results)), None) if len(self._stack) == 1 else None
            if first is not None and first.numel() and is_checked_by_runner(func, first.dtype):
                self.fallible.append(self._nodes(first))
            return results
        except (DataDependentOutputException, DynamicOutputShapeException):
            raise Unsupported(DATA_DEPENDENT) from None
        finally:
            self._stack.pop()

    def _lower(self, op: Any, args: Sequence[Any], kwargs: Kwargs) -> Any:
        """Lowers one call on fake tensors as a view, a decomposition, a change in place or a computation."""
        name = name_of(op)
        if name in VIEWS:
            result = op(*args, **kwargs)
            return self._attach(result, view(self.value(args[0]), op, args, kwargs, result))
        if op in ASSERTIONS:
            message = failure_of_assertion(args).message
            self.assertions.append(Assertion(self._nodes(args[0]), message, self.builder.call))
            return None
        if rewrite := decompositions.rewrite(op):
            results = self._decompose(op, rewrite, args, kwargs)
            if results is not NotImplemented:
                return results
        if torch.Tag.inplace_view in op.tags or name in ("aten.set_", "aten.resize_"):
            return self._change_layout(op, args, kwargs)
        if _is_composite(op) and not is_native(op) and not decompositions.own(op):
            with self:
                return op.decompose(*args, **kwargs)
        if written_arguments(op) and op.namespace != "idlemesh":
            return self._change_elements(op, args, kwargs)
        return self._compute(op, args, kwargs)

    def _decompose(self, op: Any, function: Callable[..., Any], args: Sequence[Any], kwargs: Kwargs) -> Any:
        self._decomposing.append(op)
        try:
            with self:
                return function(*args, **kwargs)
        finally:
            self._decomposing.pop()

    def _lacks(self) -> Unsupported:
        return Unsupported(f"the mesh lacks the operator {name_of(self._stack[0])}, which is used")

    def _change_layout(self, op: Any, args: Sequence[Any], kwargs: Kwargs) -> Any:
        """Lowers an operator such as unsqueeze_, which turns a tensor into a view of its former self."""
        tensor, variant = args[0], functional_variant(op)
        if op is aten.set_.source_Tensor:
            value = self.value(args[1])
        elif variant is not None and name_of(variant) in VIEWS:
            value = view(self.value(tensor), variant, args, kwargs, variant(*args, **kwargs))
        elif op is aten.resize_.default and tensor.numel() == 0:
            value = root(op(*args, **kwargs), self.builder.empty(Spec.of(tensor)))
        elif op is aten.resize_.default and list(tensor.shape) == args[1]:
            value = self.value(tensor)
        else:
            raise self._lacks()
        op(*args, **kwargs)
        return self._attach(tensor, value)

    def _change_elements(self, op: Any, args: Sequence[Any], kwargs: Kwargs) -> Any:
        """Lowers an in-place or out= operator."""
        variant, values = functional_variant(op), bind(op, args, kwargs)
        targets = [values[name] for name in written_arguments(op)]
        if variant is None or not all(isinstance(target, torch.Tensor) for target in targets):
            for function in decompositions.find(op):
                return self._decompose(op, function, args, kwargs)
            raise self._lacks()
        outs = {arg.name for arg in op._schema.arguments if arg.is_out}
        options = {name: x for name, x in kwargs.items() if name not in outs}
        if outs and "dtype" not in values and any(arg.name == "dtype" for arg in variant._schema.arguments):
            options["dtype"] = targets[0].dtype
        positional = [values[arg.name] for arg in op._schema.arguments if not arg.kwarg_only]
        results = list(tensors_in(self._lower(variant, positional, options)))
        for target, result in zip(targets, results, strict=True):
            if outs and target.shape != result.shape:
                self._change_layout(aten.resize_.default, [target, list(result.shape)], {})
            self.builder.write(self.value(target), self._conformed(result, target))
            self._forget_constants(self.value(target))
        return targets[0] if len(targets) == 1 else tuple(targets)

    def _forget_constants(self, changed: Value) -> None:
        """Makes the fake mode forget the values that it knows of small tensors in the changed memory."""
        for tensor in self._known.pop(changed.memory, ()):
            tensor.constant = None

    def _conformed(self, tensor: torch.Tensor, like: torch.Tensor) -> Node:
        """Returns a tensor's node, with the shape and the type of another tensor."""
        if like.numel() == 0:
            return self.builder.empty(Spec.of(like))
        node: Node = self._nodes(tensor)
        if tensor.numel() != like.numel():
            raise RuntimeError(f"a result of shape {list(tensor.shape)} does not fit shape {list(like.shape)}")
        if tensor.shape != like.shape:
            node = self.builder.add(Spec(like.shape, tensor.dtype), aten.view.default, node, list(like.shape))
        if tensor.dtype != like.dtype:
            node = self.builder.add(Spec.of(like), aten._to_copy.default, node, dtype=like.dtype)
        return node

    def _compute(self, op: Any, args: Sequence[Any], kwargs: Kwargs) -> Any:
        """Lowers an operator that changes nothing.

        Its results get their strides from PyTorch's meta function, whatever a decomposition gives, because the views
        that follow were made for those.
        """
        try:
            results = self._results.of(op, args, kwargs)
        except (UnsupportedOperatorException, NotImplementedError):
            results = self._decomposed(op, args, kwargs)
            if results is NotImplemented:
                raise self._lacks() from None
            return results
        if not any(True for _ in tensors_in(results)):
            return results
        if op.is_view:  # A write to the result would have to reach the argument.
            raise self._lacks()
        try:
            return self._record(op, args, kwargs, results)
        except Unsupported as e:
            return self._refuse(results, e)

    def _refuse(self, results: Any, error: Unsupported) -> Any:
        """Defines results that the runner cannot compute."""
        if self._calls == self._refused_call:
            raise error
        if not isinstance(results, torch.Tensor):
            return type(results)(None if result is None else self._refuse(result, error) for result in results)
        node = self.builder.empty(Spec.of(results))
        node.meta[REFUSAL] = self._calls
        return self._define(results, node)

    def _record(self, op: Any, args: Sequence[Any], kwargs: Kwargs, results: Any) -> Any:
        """Adds the nodes that compute a call's fake results, from a decomposition or as an operator of the runner."""
        check_call(op, [*args, *kwargs.values(), results])
        is_empty = op.namespace != "idlemesh" and not any(result.numel() for result in tensors_in(results))
        parts = results if is_empty else self._decomposed(op, args, kwargs)
        if parts is NotImplemented and not is_native(op):
            raise self._lacks()
        if parts is NotImplemented and self._keeps_float64:
            parts = self._with_float64(op, args, kwargs, results)
        if parts is NotImplemented:
            options = {name: self._nodes(x) for name, x in kwargs.items()}
            node = self.builder.add(_specs(results), op, *self._nodes(args), **options)
            check_node(node)
            return self._define_all(results, node)
        if isinstance(results, torch.Tensor):
            return self._adopt(results, parts)
        return type(results)(self._adopt(result, part) for result, part in zip(results, parts, strict=True))

    def _with_float64(self, op: Any, args: Sequence[Any], kwargs: Kwargs, results: Any) -> Any:
        """Returns the results of one of the runner's operators, or NotImplemented if the runner can take the call."""
        dtype = decompositions.float64.computing_type(op, args, kwargs, results)
        if dtype is None:
            return NotImplemented
        if dtype is not torch.float64:
            return self._decompose(op, functools.partial(decompositions.float64.converted, op, dtype), args, kwargs)
        if not any(x.dtype is dtype for x in tensors_in([*args, *kwargs.values(), results])):
            return self._decompose(op, lambda x, *others: op(x.double(), *others), args, kwargs)
        if name_in_float64(op):
            return NotImplemented
        function = decompositions.float64.find(op)
        is_open = function is not None and self._decomposing.count(op) < _MAX_RECURSION
        parts = self._decompose(op, function, args, kwargs) if function and is_open else NotImplemented
        if parts is NotImplemented:
            raise Unsupported(f"the mesh has {name_of(self._stack[0])} only in float32; call .float() first")
        return parts

    def _adopt(self, result: Any, part: Any) -> Any:
        """Gives a result of the meta function the value that a decomposition has computed for it."""
        if result is None or part is None:
            return None
        if result.numel() not in (0, part.numel()):  # Some decompositions are right only for the first result.
            return self._refuse(result, self._lacks())
        return self._define(result, self._conformed(part, result))

    def _decomposed(self, op: Any, args: Sequence[Any], kwargs: Kwargs) -> Any:
        """Returns the results of the first decomposition that applies, or NotImplemented.

        One of this package that calls its own operator gets the runner's. Those of PyTorch may recur, as that
        of roll does for each axis, but some only lead back to where they started.
        """
        depth = self._decomposing.count(op)
        for function in decompositions.find(op):
            if depth >= (1 if function is decompositions.own(op) else _MAX_RECURSION):
                continue
            try:
                results = self._decompose(op, function, args, kwargs)
            except Unsupported:
                raise
            except Exception as e:  # The meta function has accepted the arguments, so this is no error of the caller.
                raise Unsupported(f"the mesh cannot run {name_of(self._stack[0])} with these arguments") from e
            if results is not NotImplemented:
                return results
        return NotImplemented
