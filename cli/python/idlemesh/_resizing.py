"""Merges the graphs of a family's lengths into one, whose nodes take their sizes from a table.

See gpu/model/onnx/internal/ops/resized.go for the runner's side.
"""

import math
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field

import numpy as np
from torch.fx import GraphModule, Node

from . import _onnx as onnx
from ._encode import Encoded
from ._formulas import Basis, Fit, Formula, NoFit, Point, full_basis, items_of, linear_basis
from ._fusion import FUSES, is_worth_fusing
from ._program import ROW, Program


@dataclass
class Resizer:
    """Encodes the graphs of one recording at many points."""

    program: Program
    lower: Callable[[Point], GraphModule]
    encode: Callable[[GraphModule], Encoded]
    cheap: Sequence[Point]
    """The points at which lowering takes no time."""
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

    def _merge_all(self, points: Sequence[Point]) -> Encoded | None:
        if len(points) == 1:
            return self._encode_alike(points)[0]
        lengths = len(points[0])
        for basis in (linear_basis(lengths), full_basis(lengths)):
            with suppress(NoFit):
                fit = self._fit(basis, points)
                return _Merger(self.program, fit, points).merge(self._encode_alike(fit.points))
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
        """Encodes graphs with the same operators fused, as suits the first."""
        for point in points:
            if point not in self._graphs:
                self._graphs[point] = self.lower(point)
        nodes = [list(self._graphs[point].graph.nodes) for point in points]
        if len(set(map(len, nodes))) > 1:
            raise NoFit
        for alike in zip(*nodes):
            # The numbers of a fused chain are part of its text, where no table reaches.
            fuses = is_worth_fusing(alike[0]) and all(_numbers(node) == _numbers(alike[0]) for node in alike[1:])
            for node in alike:
                node.meta[FUSES] = fuses
        return [self.encode(self._graphs[point]) for point in points]


def _numbers(node: Node) -> list[str]:
    return [repr(x) for x in (*node.args, *node.kwargs.values()) if isinstance(x, (int, float))]


class _Merger:
    """Makes one graph from those at the points of a fit, or raises NoFit."""

    def __init__(self, program: Program, fit: Fit, points: Sequence[Point]) -> None:
        self._constants, self._prefix, self._fit, self._points = program.constants, program.prefix, fit, points
        self._sizes: dict[Formula, int] = {}  # the column of each in the table
        self._operands: dict[tuple[type, Formula], str] = {}

    def merge(self, graphs: Sequence[Encoded]) -> Encoded:
        if any(len(x.nodes) != len(graphs[0].nodes) or x.results != graphs[0].results for x in graphs):
            raise NoFit
        nodes = [self._merge_node(alike) for alike in zip(*(x.nodes for x in graphs))]
        sizes = [[formula.at(point) for formula in self._sizes] for point in self._points]
        tables = {self._prefix + "sizes": np.array(sizes, np.int64)}
        for (kind, formula), name in self._operands.items():
            tables[name] = np.array([formula.at(point) for point in self._points], np.int64 if kind is int else "f4")
        sources = {name: self._constants.add(name + " table", table) for name, table in tables.items()}
        rows = [onnx.node("Gather", [source, ROW], [name]) for name, source in sources.items()]
        return Encoded(rows + nodes, graphs[0].results)

    def _merge_node(self, alike: Sequence[onnx.Node]) -> onnx.Node:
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
