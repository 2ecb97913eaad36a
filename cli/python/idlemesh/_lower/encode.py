"""Writes a traced graph as ONNX nodes, in the form that gpu/internal/runner/ops/aten.go describes."""

import itertools
import operator
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any

import torch
from torch.fx import GraphModule, Node

from .._base.errors import Unsupported
from .._base.tree import to_numpy
from .._capture.scalars import digest
from .._format import onnx
from .._ops.aten import Spec, arguments, inputs_of, live_nodes, name_of
from .._ops.float64 import is_move, name_in_float64, touches_float64
from .functional import CALL, HALF
from .fusion import Program, fuse, operands_of

SEED = "seed"  # This input has the job's seed and the step.


@dataclass
class Encoded:
    """The nodes of a graph, with the names of its results."""

    nodes: list[onnx.Node] = field(default_factory=list)
    results: list[str] = field(default_factory=list)  # A result that is None has an empty name.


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
        self.streams = itertools.count()  # Only random operators count, so their numbers do not depend on fusion.

    def encode(self, inputs: Sequence[str]) -> Encoded:
        """Encodes the graph's live nodes, given the names of its inputs. Chains of elementwise nodes are fused."""
        self.names.update(zip(self.graph.graph.find_nodes(op="placeholder"), inputs, strict=True))
        nodes = [node for node in self.graph.graph.nodes if node in self.live]
        programs, absorbed = fuse(nodes)
        for node in nodes:
            if node in absorbed or node in self.names:
                continue
            if node.op == "get_attr":
                tensor = operator.attrgetter(node.target)(self.graph)
                self.names[node] = self.constants.add("constant " + digest(tensor), to_numpy(tensor))
            elif node.op == "output":
                self.out.results = [self.names[result] for result in node.args[0]]
            elif node.target is operator.getitem:
                self.names[node] = f"{self.names[node.args[0]]}.{node.args[1]}"
            elif node in programs:
                self.expression(node, programs[node])
            else:
                self.call(node)
        return self.out

    def call(self, node: Node) -> None:
        """Appends the ONNX node for one ATen call, with tensors and scalars as inputs and the rest as attributes."""
        op: Any = node.target
        result = _first_result(node)
        name = self.names[node] = self.prefix + node.name
        # A scalar takes the type in which the operator computes. For a comparison, that is its operands'.
        typed = map(_first_result, inputs_of(node)) if result.dtype == torch.bool else [result]
        real = any(spec.dtype.is_floating_point for spec in typed)
        op_name = name_in_float64(op) if touches_float64(node) else name_of(op)
        if op_name is None:
            raise Unsupported(f"the mesh has {name_of(op)} only in float32; call .float() first")
        # An operator with a result of int64 may take a float too, as the value of padding is.
        is_double = result.dtype in (torch.float64, torch.int64) or touches_float64(node) and not is_move(op)
        inputs: list[tuple[str, str]] = []
        attributes: dict[str, Any] = {"shape": list(result.shape), "to": onnx.type_number(result.dtype)}
        for arg, kind, value in arguments(node):
            if "Tensor" in kind or "number" in kind:
                items = value if isinstance(value, list) else [value]
                inputs += [(arg, self.operand(item, real, is_double)) for item in items]
            elif isinstance(value, (int, float, str, list, tuple)):  # Types are in "to", and devices do not matter.
                attributes.setdefault(arg, float(value) if isinstance(value, int) and "float" in kind else value)
        if node.meta.get(HALF):
            attributes[HALF] = 1
        if torch.Tag.nondeterministic_seeded in op.tags:
            inputs.append((SEED, SEED))
            attributes["stream"] = next(self.streams)
        outputs = [name]
        if isinstance(node.meta["val"], (list, tuple)):
            used = {user.args[1] for user in node.users if user in self.live}
            outputs = [f"{name}.{i}" if i in used else "" for i in range(len(node.meta["val"]))]
        attributes["args"] = [arg for arg, _ in inputs]
        self.out.nodes.append(onnx.node(op_name, [value for _, value in inputs], outputs, name, **attributes))

    def expression(self, node: Node, program: Program) -> None:
        operands = operands_of(program)
        words = [f"x{operands.index(x)}" if isinstance(x, Node) else str(x) for x in program]
        inputs = [self.names[operand] for operand in operands]
        name = self.names[node] = self.prefix + node.name
        self.out.nodes.append(onnx.node("idlemesh.Expression", inputs, [name], name, program=words))

    def operand(self, value: Any, real: bool, is_double: bool) -> str:
        if value is None or isinstance(value, Node):
            return self.names[value]
        if is_double:
            is_int64 = isinstance(value, int) and -(2**63) <= value < 2**63
            return self.constants.number(value) if is_int64 else self.constants.double(float(value))
        return self.constants.number(float(value) if real else value)


def calls_of(graph: GraphModule) -> Iterator[tuple[Node, int]]:
    """Yields each node with the index of its recorded call. One that a rewrite has added belongs to the call before."""
    call = 0
    for node in graph.graph.nodes:
        if node.meta.get(CALL) is not None:
            call = node.meta[CALL]
        yield node, call


def encode(graph: GraphModule, inputs: Sequence[str], prefix: str, constants: onnx.Initializers) -> Encoded:
    """Encodes a graph whose inputs have the given names. The names of its nodes and values start with the prefix."""
    return _Encoder(graph, prefix, constants).encode(inputs)
