"""Merges the graphs of a pattern's lengths into one, whose nodes take their sizes from a table or from formulas.

A lowered graph has its sizes in the attributes of its nodes. Graphs that are lowered at a few points show which
attributes vary, and the merged graph gets those at run time. See gpu/internal/runner/ops/resized.go for the runner's
side.
"""

import functools
import math
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

import numpy as np
from torch.fx import GraphModule, Node

from .._compile.program import ROW, Program
from .._format import onnx
from .._lower.encode import Encoded
from .._lower.fusion import FUSES, is_worth_fusing
from .formulas import Basis, Fit, Formula, NoFit, Point, full_basis, items_of, linear_basis, multilinear_basis


@dataclass
class Resizer:
    """Encodes the graphs of one recording at many points."""

    program: Program
    lower: Callable[[Point], GraphModule]
    encode: Callable[[GraphModule], Encoded]
    cheap: Sequence[Point]
    """The points whose graphs the caller has lowered already."""
    _graphs: dict[Point, GraphModule] = field(default_factory=dict)

    def merge(self, points: Sequence[Point]) -> Iterator[tuple[Sequence[Point], Encoded]]:
        """Yields as few graphs as it can, each with the points that are the rows of its table.

        The caller must add a graph to the program before it takes the next one.
        """
        points = sorted(points, key=math.prod)
        encoded = self._merge_all(points)
        if encoded is None:
            yield from self.merge(points[: len(points) // 2])
            yield from self.merge(points[len(points) // 2 :])
            return
        for point in points:
            self._graphs.pop(point, None)
        yield points, encoded

    def merge_by_formulas(self, points: Sequence[Point], lengths: Sequence[str]) -> Encoded:
        """Returns one graph that computes its sizes from the named values, which are the lengths, or raises NoFit.

        The points must be sorted by their size, and include the extremes.
        """
        for basis in (multilinear_basis(len(lengths)), full_basis(len(lengths))):
            with suppress(NoFit):
                fit = self._fit(basis, points)
                source = functools.partial(_evaluate, self.program, lengths)
                return _Merger(self.program, fit, source).merge(self._encode_alike(fit.points))
        raise NoFit

    def _merge_all(self, points: Sequence[Point]) -> Encoded | None:
        if len(points) == 1:
            return self._encode_alike(points)[0]
        lengths = len(points[0])
        source = functools.partial(_look_up, self.program, points)
        for basis in (linear_basis(lengths), full_basis(lengths)):
            with suppress(NoFit):
                fit = self._fit(basis, points)
                return _Merger(self.program, fit, source).merge(self._encode_alike(fit.points))
        return None

    def _fit(self, basis: Basis, points: Sequence[Point]) -> Fit:
        """Chooses the points to lower: the largest first, the other extremes, and then any that are lowered."""
        extremes = [points[-1], points[0]]
        for axis in range(len(points[0])):
            extremes += [extreme(points, key=lambda point: point[axis]) for extreme in (min, max)]
        lowered = [point for point in points if point in self._graphs or point in self.cheap]
        candidates = dict.fromkeys([*extremes, *lowered, *points[len(points) // 2 :], *points])
        return Fit(basis, candidates, required=len(set(extremes)))

    def _encode_alike(self, points: Sequence[Point]) -> list[Encoded]:
        """Encodes the graph at each point. All get the fusions that suit the first, so that their nodes correspond."""
        for point in points:
            if point not in self._graphs:
                self._graphs[point] = self.lower(point)
        nodes = [list(self._graphs[point].graph.nodes) for point in points]
        if len(set(map(len, nodes))) > 1:
            raise NoFit
        for alike in zip(*nodes):
            # The numbers of fused elementwise operators are part of the kernel's program, which cannot be resized.
            # Operators whose numbers vary must therefore stay unfused.
            fuses = is_worth_fusing(alike[0]) and all(_numbers(node) == _numbers(alike[0]) for node in alike[1:])
            for node in alike:
                node.meta[FUSES] = fuses
        return [self.encode(self._graphs[point]) for point in points]


def _numbers(node: Node) -> list[str]:
    return [repr(x) for x in (*node.args, *node.kwargs.values()) if isinstance(x, (int, float))]


_Source = Callable[[str, Formula | Sequence[Formula], Any], list[onnx.Node]]
"""Is given a name, one formula or several, and a NumPy type.

It returns the nodes that compute the formulas at the current lengths, as a value with that name and type.
"""


def _each(formulas: Formula | Sequence[Formula], value: Callable[[Formula], Any]) -> Any:
    return value(formulas) if isinstance(formulas, Formula) else [value(formula) for formula in formulas]


def _look_up(
    program: Program, points: Sequence[Point], name: str, formulas: Formula | Sequence[Formula], dtype: Any
) -> list[onnx.Node]:
    """Implements _Source with a table that has a row for each point."""
    table = np.array([_each(formulas, functools.partial(Formula.at, point=point)) for point in points], dtype)
    return [onnx.node("Gather", [program.constants.add(name + " table", table), ROW], [name])]


def _evaluate(
    program: Program, lengths: Sequence[str], name: str, formulas: Formula | Sequence[Formula], dtype: Any
) -> list[onnx.Node]:
    """Implements _Source with nodes that evaluate the polynomials."""
    nodes: list[onnx.Node] = []

    def add(op: str, *inputs: str, **attributes: Any) -> str:
        nodes.append(onnx.node(op, inputs, [f"{name} {len(nodes)}"], **attributes))
        return nodes[-1].outputs[0]

    first = formulas if isinstance(formulas, Formula) else formulas[0]
    values = [add("Cast", length, to=onnx.type_number(np.dtype(dtype))) for length in lengths]
    terms = []
    by_term = np.array(_each(formulas, lambda formula: formula.coefficients), dtype).T
    for powers, coefficients in zip(first.basis, map(np.array, by_term)):
        term = program.constants.add(f"coefficients {coefficients.dtype} {coefficients.tolist()}", coefficients)
        for value, power in zip(values, powers):
            for _ in range(power):
                term = add("Mul", term, value)
        terms.append(term)
    total = functools.reduce(functools.partial(add, "Add"), terms)
    return [*nodes, onnx.node("Reciprocal" if first.is_reciprocal else "Identity", [total], [name])]


class _Merger:
    """Makes one graph from those at the points of a fit, or raises NoFit."""

    def __init__(self, program: Program, fit: Fit, source: _Source) -> None:
        self._constants, self._prefix, self._fit, self._source = program.constants, program.prefix, fit, source
        self._sizes: dict[Formula, int] = {}  # This has each formula's position in the graph's vector of sizes.
        self._operands: dict[tuple[type, Formula], str] = {}

    def merge(self, graphs: Sequence[Encoded]) -> Encoded:
        if any(len(x.nodes) != len(graphs[0].nodes) or x.results != graphs[0].results for x in graphs):
            raise NoFit
        nodes = [self._merge_node(alike) for alike in zip(*(x.nodes for x in graphs))]
        first = self._source(self._prefix + "sizes", list(self._sizes), np.int64) if self._sizes else []
        for (kind, formula), name in self._operands.items():
            first += self._source(name, formula, np.int64 if kind is int else np.float32)
        return Encoded(first + nodes, graphs[0].results)

    def _merge_node(self, alike: Sequence[onnx.Node]) -> onnx.Node:
        """Merges the versions of one node at all points. Its integers that differ are read from the tensor of sizes."""
        first = alike[0]
        if all(node == first for node in alike[1:]):
            return first
        if len({(node.op, len(node.inputs), node.outputs, *node.attributes) for node in alike}) > 1:
            raise NoFit
        inputs = tuple(self._merge_input(names) for names in zip(*(node.inputs for node in alike)))
        triples = []
        for position, name in enumerate(first.attributes):
            values = [node.attributes[name] for node in alike]
            lists = [list(value) if isinstance(value, (list, tuple)) else [value] for value in values]
            for element, item in enumerate(items_of(self._fit.template(lists))):
                if isinstance(item, Formula):
                    if type(lists[0][element]) is not int:
                        raise NoFit
                    triples += [position, element, self._sizes.setdefault(item, len(self._sizes))]
        if not triples:
            return first._replace(inputs=inputs)
        attributes = {**first.attributes, "resized": triples}
        return first._replace(inputs=(*inputs, self._prefix + "sizes"), attributes=attributes)

    def _merge_input(self, names: Sequence[str]) -> str:
        if len(set(names)) == 1:
            return names[0]
        numbers = [self._constants.numbers.get(name, name) for name in names]
        formula = self._fit.template(numbers)
        if not isinstance(formula, Formula):
            raise NoFit
        return self._operands.setdefault((type(numbers[0]), formula), f"{self._prefix}operand {len(self._operands)}")
