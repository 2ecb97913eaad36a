"""Describes ATen operators, and the calls of them that the runner accepts."""

import functools
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import torch
from torch.fx import Node

from .._base.errors import Unsupported
from .._client import meshctl
from .._format import onnx
from .._format.contract import SCHEMAS

aten = torch.ops.aten

HALVES = (torch.float16, torch.bfloat16)

DATA_DEPENDENT = (
    "Python code or a shape depends on a tensor's value, which is not known when the model is traced; "
    "return it as a result, or use tensor operations such as torch.where instead of"
)

# These operators take only the shape and the type of their first argument.
_FACTORIES = {f"aten.{name}" for kind in ("empty", "zeros", "ones", "full") for name in (f"{kind}_like", f"new_{kind}")}


@dataclass(frozen=True)
class Spec:
    """The shape and the type of a tensor. A node's meta["val"] is one, or a list in which some may be None."""

    shape: torch.Size
    dtype: torch.dtype

    @staticmethod
    def of(tensor: torch.Tensor) -> "Spec":
        return Spec(tensor.shape, tensor.dtype)


@functools.cache
def runner_operators() -> frozenset[str]:
    return frozenset(meshctl.run("packaging", "operators")[0].split())


@functools.cache
def is_custom(op: Any) -> bool:
    """Reports whether a script or a library has defined an operator, whose code may then do anything."""
    return op.namespace not in ("aten", "prims", "idlemesh")


def name_of(op: Any) -> str:
    """Returns the runner's name for an operator. Overloads share one, except for the view that reinterprets bits."""
    return str(op) if op is aten.view.dtype else str(op.overloadpacket)


def define(name: str, *tags: torch.Tag) -> Any:
    """Registers one of the runner's own operators with PyTorch, and returns it."""
    torch.library.define(f"idlemesh::{name}", SCHEMAS[name], tags=tags)
    return getattr(torch.ops.idlemesh, name).default


CHECK = define("Check")


def is_native(op: Any) -> bool:
    """Reports whether the runner has an operator."""
    return op.namespace == "idlemesh" or name_of(op) in runner_operators()


def is_integer(dtype: torch.dtype) -> bool:
    return not dtype.is_floating_point and not dtype.is_complex and dtype is not torch.bool


def is_float32(dtype: torch.dtype) -> bool:
    """Reports whether the runner computes a type as float32, which its fused operators need."""
    return dtype.is_floating_point and dtype is not torch.float64


def is_transformed() -> bool:
    """Reports whether torch.func or forward-mode autograd is active, which this package's own operators lack."""
    return torch._C._are_functorch_transforms_active() or torch.autograd.forward_ad._current_level >= 0


@functools.cache
def _parameters(op: Any) -> tuple[dict[str, str], dict[str, Any]]:
    """Returns the type and the default of each of an operator's arguments, which PyTorch computes at every access."""
    declared = op._schema.arguments
    return {arg.name: str(arg.type) for arg in declared}, {arg.name: arg.default_value for arg in declared}


def bind(op: Any, args: Sequence[Any], kwargs: Mapping[str, Any]) -> dict[str, Any]:
    """Returns all arguments of a call by their names in the operator's schema."""
    defaults = _parameters(op)[1]
    values = {name: kwargs.get(name, default) for name, default in defaults.items()} if kwargs else defaults.copy()
    values.update(zip(defaults, args))
    return values


def tensors_in(values: Any) -> Iterator[torch.Tensor]:
    """Yields the tensors of nested lists and tuples."""
    if isinstance(values, torch.Tensor):
        yield values
    elif isinstance(values, (list, tuple)):
        for value in values:
            yield from tensors_in(value)


def check_call(op: Any, values: Sequence[Any]) -> None:
    """Raises Unsupported if the runner cannot represent one of a call's arguments or results."""
    for tensor in tensors_in(values):
        onnx.type_number(tensor.dtype)
        if tensor.layout != torch.strided:
            raise Unsupported(f"{name_of(op)} uses a sparse tensor, and the mesh has only dense ones")
    if any(isinstance(value, torch.Generator) for value in values):
        raise Unsupported(f"{name_of(op)} cannot use a torch.Generator on the mesh; pass a seed to the job")


def _is_written(arg: Any) -> bool:
    return arg.alias_info is not None and bool(arg.alias_info.is_write)


@functools.cache
def written_arguments(op: Any) -> tuple[str, ...]:
    """Returns the names of the arguments that an operator changes."""
    return tuple(arg.name for arg in op._schema.arguments if _is_written(arg))


@functools.cache
def functional_variant(op: Any) -> Any:
    """Returns the overload that computes what an in-place or out= overload stores, or None."""
    name = op.overloadpacket.__name__
    inputs = [arg for arg in op._schema.arguments if not arg.is_out]
    if len(inputs) < len(op._schema.arguments):
        names = [name]
    elif name.startswith("__i"):
        names = ["__" + name.removeprefix("__i")]
    else:
        names = [name + "functional", name.removesuffix("_")]
    # An out= overload takes these from its destination.
    options = ("dtype", "layout", "device", "pin_memory")
    given = {arg.name for arg in inputs}
    for packet in (getattr(getattr(torch.ops, op.namespace), name, None) for name in names):
        for overload in packet.overloads() if packet else ():
            candidate = getattr(packet, overload)
            own = [arg for arg in candidate._schema.arguments if arg.name in given or arg.name not in options]
            fits = [str(arg.type) for arg in own] == [str(arg.type) for arg in inputs]
            if fits and not written_arguments(candidate):
                return candidate if len(candidate._schema.returns) == len(written_arguments(op)) else None
    return None


def _layer_norm_of(backward: Node) -> Node:
    """Returns the forward node whose mean a node of native_layer_norm_backward takes."""
    source = backward.args[3]
    while isinstance(source, Node):
        if source.target is aten.native_layer_norm.default:
            return source
        source = source.args[0] if source.args else None
    raise Unsupported("the gradient of a layer norm needs its forward pass in the same step")


def check_node(node: Node) -> None:
    """Raises Unsupported if a call of one of the runner's operators cannot be encoded."""
    if node.target is aten.native_layer_norm_backward.default:
        _layer_norm_of(node)


def arguments(node: Node) -> Iterator[tuple[str, str, Any]]:
    """Yields the name, the type and the value of each argument that the runner needs."""
    op: Any = node.target
    values = bind(op, node.args, node.kwargs)
    omitted: tuple[str, ...] = ()
    if op is aten.max_pool2d_with_indices_backward.default:  # The runner finds the maxima again.
        omitted = ("indices",)
    elif op is aten._ctc_loss_backward.Tensor:  # The runner repeats the forward pass.
        omitted = ("neg_log_likelihood", "log_alpha")
    elif op is aten.copy.default or name_of(op) in _FACTORIES:  # The attributes have the shape and the type.
        omitted = ("self",)
    elif op is aten.native_layer_norm_backward.default:  # The kernel computes the statistics again.
        omitted = ("mean", "rstd")
        yield "eps", "float", _layer_norm_of(node).args[4]
    elif op is aten.native_batch_norm_backward.default:
        omitted = ("running_mean", "running_var") if values["train"] else ("save_mean", "save_invstd")
    for name, kind in _parameters(op)[0].items():
        if values[name] is not None and name not in omitted:
            yield name, kind, values[name]


def inputs_of(node: Node) -> list[Node]:
    """Returns the nodes whose values the runner needs for a node."""
    if not isinstance(node.target, torch._ops.OpOverload):
        return node.all_input_nodes
    values = (item for _, _, value in arguments(node) for item in (value if isinstance(value, list) else [value]))
    return [value for value in values if isinstance(value, Node)]


def live_nodes(graph: torch.fx.Graph) -> set[Node]:
    """Returns the nodes on which a result or a check depends."""
    live: set[Node] = set()
    for node in reversed(graph.nodes):
        if node in live or node.op == "output" or node.target is CHECK:
            live.update([node], inputs_of(node))
    return live
