"""Writes a traced graph as ONNX nodes, in the form that gpu/model/onnx/internal/ops/aten.go describes."""

import operator
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any

import torch
from torch.fx import GraphModule, Node

from . import _onnx as onnx
from ._errors import Unsupported
from ._trace import aten, name_of
from ._tree import to_numpy

SEED = "seed"  # the input with the job's seed and the step


@dataclass
class Encoded:
    """The nodes of a graph, with the names of its results."""

    nodes: list[bytes] = field(default_factory=list)
    results: list[str] = field(default_factory=list)  # empty for None
    assigned: dict[str, str] = field(default_factory=dict)  # the new value of each input that the function changes
    captured: list[torch.Tensor] = field(default_factory=list)  # tensors that it reads without having them as inputs


def _arguments(node: Node) -> Iterator[tuple[str, str, Any]]:
    """Yields the name, the type and the value of each argument that the runner needs."""
    op: Any = node.target
    omitted: tuple[str, ...] = ("indices",) if op is aten.max_pool2d_with_indices_backward.default else ()
    if op is aten.native_layer_norm_backward.default:  # The kernel computes the statistics again.
        forward: Any = node.args[3]
        while forward.target is not aten.native_layer_norm.default:
            forward = forward.args[0]
        omitted = ("mean", "rstd")
        yield "eps", "float", forward.args[4]
    if op is aten.native_batch_norm_backward.default:  # The eighth argument says whether the layer trains.
        omitted = ("running_mean", "running_var") if node.args[7] else ("save_mean", "save_invstd")
    for i, arg in enumerate(op._schema.arguments):
        value = node.args[i] if i < len(node.args) else node.kwargs.get(arg.name, arg.default_value)
        if value is not None and arg.name not in omitted:
            yield arg.name, str(arg.type), value


def _inputs(node: Node) -> list[Node]:
    if not isinstance(node.target, torch._ops.OpOverload):
        return node.all_input_nodes
    values = (item for _, _, value in _arguments(node) for item in (value if isinstance(value, list) else [value]))
    return [value for value in values if isinstance(value, Node)]


def _live(graph: GraphModule) -> set[Node]:
    live: set[Node] = set()
    for node in reversed(graph.graph.nodes):
        if node in live or node.op == "output" or node.target is aten.copy_.default:
            live.update([node], _inputs(node))
    return live


def _first_result(node: Node) -> torch.Tensor:
    value = node.meta["val"]
    tensor: torch.Tensor = next(v for v in value if v is not None) if isinstance(value, (list, tuple)) else value
    return tensor


class _Encoder:
    def __init__(self, graph: GraphModule, prefix: str, constants: onnx.Initializers) -> None:
        self.graph, self.prefix, self.constants = graph, prefix, constants
        self.live = _live(graph)
        self.names: dict[Node | None, str] = {None: ""}
        self.out = Encoded()

    def encode(self, inputs: Sequence[str]) -> Encoded:
        self.names.update(zip(self.graph.graph.find_nodes(op="placeholder"), inputs, strict=True))
        for node in self.graph.graph.nodes:
            if node not in self.live or node in self.names:
                continue
            if node.op == "get_attr":
                self.out.captured.append(tensor := operator.attrgetter(node.target)(self.graph))
                self.names[node] = self.constants.add(self.prefix + node.name, to_numpy(tensor))
            elif node.op == "output":
                self.out.results = [self.names[result] for result in node.args[0]]
            elif node.target is aten.copy_.default:
                self.out.assigned[self.names[node.args[0]]] = self.names[node] = self.names[node.args[1]]
            elif node.target is operator.getitem:
                self.names[node] = f"{self.names[node.args[0]]}.{node.args[1]}"
            else:
                self.call(node)
        return self.out

    def call(self, node: Node) -> None:
        op: Any = node.target
        result = _first_result(node)
        name = self.names[node] = self.prefix + node.name
        real = any(t.is_floating_point() for t in [result, *map(_first_result, _inputs(node))])
        inputs: list[tuple[str, str]] = []
        attributes: dict[str, Any] = {"shape": list(result.shape), "to": onnx.type_number(result.dtype)}
        for arg, kind, value in _arguments(node):
            if "Tensor" in kind or "number" in kind:
                inputs += [(arg, self.operand(item, real)) for item in (value if isinstance(value, list) else [value])]
            elif "Generator" in kind:
                raise Unsupported(f"{name_of(op)} cannot use a torch.Generator on the mesh; pass a seed to the job")
            elif isinstance(value, (int, float, str, list, tuple)):  # Types are in "to", and devices do not matter.
                attributes.setdefault(arg, float(value) if isinstance(value, int) and "float" in kind else value)
        if torch.Tag.nondeterministic_seeded in op.tags:
            inputs.append((SEED, SEED))
            attributes["stream"] = len(self.out.nodes)
        if op is aten.as_strided.default:
            inputs[0] = "self", self.in_storage_order(node)
            attributes["storage_offset"] = result.storage_offset() - _first_result(_inputs(node)[0]).storage_offset()
        outputs = [name]
        if isinstance(node.meta["val"], (list, tuple)):
            used = {user.args[1] for user in node.users if user in self.live}
            outputs = [f"{name}.{i}" if i in used else "" for i in range(len(node.meta["val"]))]
        attributes["args"] = [arg for arg, _ in inputs]
        self.out.nodes.append(onnx.node(name_of(op), [value for _, value in inputs], outputs, node.name, **attributes))

    def in_storage_order(self, node: Node) -> str:
        """Returns a permutation of a node's first input whose row-major order is that of PyTorch's storage."""
        source = _inputs(node)[0]
        tensor, name = _first_result(source), self.names[node] + " storage"
        order = sorted(range(tensor.dim()), key=lambda axis: -tensor.stride()[axis])
        if not tensor.permute(order).is_contiguous():
            raise Unsupported("as_strided is supported only for tensors without gaps; call contiguous() first")
        self.out.nodes.append(onnx.node("aten.permute", [self.names[source]], [name], args=["self"], dims=order))
        return name

    def operand(self, value: Any, real: bool) -> str:
        if value is None or isinstance(value, Node):
            return self.names[value]
        return self.constants.number(float(value) if real else value)


def encode(graph: GraphModule, inputs: Sequence[str], prefix: str, constants: onnx.Initializers) -> Encoded:
    """Encodes a graph whose inputs have the given names. The names of its own values start with the prefix."""
    return _Encoder(graph, prefix, constants).encode(inputs)
