"""Writes a traced graph as ONNX nodes, in the form that gpu/model/onnx/internal/ops/aten.go describes."""

import operator
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

import torch
from torch.fx import GraphModule, Node

from . import _onnx as onnx
from ._aten import Spec, arguments, aten, inputs_of, live_nodes, name_of
from ._tree import to_numpy

SEED = "seed"  # the input with the job's seed and the step


@dataclass
class Encoded:
    """The nodes of a graph, with the names of its results."""

    nodes: list[bytes] = field(default_factory=list)
    results: list[str] = field(default_factory=list)  # empty for None
    assigned: dict[str, str] = field(default_factory=dict)  # the new value of each input that the function changes
    captured: list[torch.Tensor] = field(default_factory=list)  # tensors that it reads without having them as inputs


def _first_result(node: Node) -> Spec:
    value = node.meta["val"]
    spec: Spec = next(v for v in value if v is not None) if isinstance(value, list) else value
    return spec


class _Encoder:
    def __init__(self, graph: GraphModule, prefix: str, constants: onnx.Initializers) -> None:
        self.graph, self.prefix, self.constants = graph, prefix, constants
        self.live = live_nodes(graph.graph)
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
        # A scalar takes the type in which the operator computes. For a comparison, that is its operands'.
        typed = map(_first_result, inputs_of(node)) if result.dtype == torch.bool else [result]
        real = any(spec.dtype.is_floating_point for spec in typed)
        inputs: list[tuple[str, str]] = []
        attributes: dict[str, Any] = {"shape": list(result.shape), "to": onnx.type_number(result.dtype)}
        for arg, kind, value in arguments(node):
            if "Tensor" in kind or "number" in kind:
                inputs += [(arg, self.operand(item, real)) for item in (value if isinstance(value, list) else [value])]
            elif isinstance(value, (int, float, str, list, tuple)):  # Types are in "to", and devices do not matter.
                attributes.setdefault(arg, float(value) if isinstance(value, int) and "float" in kind else value)
        if torch.Tag.nondeterministic_seeded in op.tags:
            inputs.append((SEED, SEED))
            attributes["stream"] = len(self.out.nodes)
        outputs = [name]
        if isinstance(node.meta["val"], (list, tuple)):
            used = {user.args[1] for user in node.users if user in self.live}
            outputs = [f"{name}.{i}" if i in used else "" for i in range(len(node.meta["val"]))]
        attributes["args"] = [arg for arg, _ in inputs]
        self.out.nodes.append(onnx.node(name_of(op), [value for _, value in inputs], outputs, node.name, **attributes))

    def operand(self, value: Any, real: bool) -> str:
        if value is None or isinstance(value, Node):
            return self.names[value]
        return self.constants.number(float(value) if real else value)


def encode(graph: GraphModule, inputs: Sequence[str], prefix: str, constants: onnx.Initializers) -> Encoded:
    """Encodes a graph whose inputs have the given names. The names of its own values start with the prefix."""
    return _Encoder(graph, prefix, constants).encode(inputs)
