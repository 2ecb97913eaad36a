"""Compiles each kind of segment once, so that a repeated step costs only a lookup."""

import itertools
import math
from collections import Counter, OrderedDict
from collections.abc import Callable, Hashable, Sequence
from contextlib import nullcontext, suppress
from dataclasses import dataclass, field
from typing import NamedTuple

import numpy as np
from torch.fx import GraphModule

from .._base.collector import collecting_rarely
from .._base.progress import say
from .._base.source import Location
from .._base.tree import Array
from .._capture.recording import Recording, schema_of
from .._capture.scalars import HostValues, Slots
from .._client.warm_up import compiling_runner
from .._compile.program import HOST_VALUES, Program
from .._compile.replay import lower, refused_call
from .._compile.updates import order_unchecked
from .._dynamic_shapes.formulas import Point
from .._dynamic_shapes.resizing import Resizer
from .._format import onnx
from .._lower.encode import SEED, Encoded, calls_of
from .lengths import MAX_EXAMPLES, Box, Example, Pattern, find_pattern
from .segment import Segment

_MAX_GRAPHS = 256
_MAX_FORMS = 256
_MAX_PATTERNS = 4  # One form may have this many patterns.
_ANNOUNCED_CALLS = 1000  # Lowering this many calls takes over a second, so the user is told.
_SEEDS = "seeds"


@dataclass(eq=False)
class Graph:
    """A model for the service. Its inputs are some of a segment's, the scalars, the seeds and then the lengths."""

    number: int
    model: bytes
    inputs: list[int]
    """The positions of the segment's inputs that it reads."""
    locations: dict[str, Location]
    """The source line of each node, by the node's name."""
    is_defined: bool = False
    """Whether the service has the graph."""


class Compiled(NamedTuple):
    """A graph, with the scalars, the seeds and the lengths for one run of it."""

    graph: Graph
    host_inputs: list[Array]


class Refused(NamedTuple):
    """Says that the device cannot run a segment."""

    position: int | None
    """The entry that is the cause, if that is known."""


@dataclass
class _FormGraphs:
    """The graphs that have been compiled for the segments of one form."""

    values: HostValues
    slots: Slots
    # These graphs each serve one set of integers, and are found by Segment.digest.
    exact: dict[bytes, Graph | Refused] = field(default_factory=dict)
    examples: list[Example] = field(default_factory=list)  # No pattern covers these segments yet. The latest is first.
    # Each pattern has a graph for some ranges of lengths, or None for a range that no single graph serves.
    patterns: dict[Pattern, list[tuple[Box, Graph | None]]] = field(default_factory=dict)


class Graphs:
    """The graphs of one script. The least recently used ones are dropped, so that memory stays bounded."""

    def __init__(self, check: Callable[[Segment, Recording, GraphModule], None]) -> None:
        """check is called with each graph that is lowered for one set of sizes and that has no varying scalars."""
        self.dropped: list[int] = []
        """The numbers of the graphs that the service can forget."""
        self.count = 0
        self._check = check
        self._forms: OrderedDict[Hashable, _FormGraphs] = OrderedDict()
        self._graphs: OrderedDict[int, Graph] = OrderedDict()

    def of(self, segment: Segment) -> Compiled | Refused:
        """Returns the graph for a segment, which is compiled if necessary, with the inputs for this run of it."""
        cached = self._graphs_of(segment)
        step = cached.values.add_scalars(np.array(segment.scalars, np.float64), ())
        slots = cached.values.slots()
        # A scalar that the graphs have as a constant has changed, so they must be compiled again.
        if slots != cached.slots:
            cached.slots = slots
            cached.exact = {}
            cached.patterns = {pattern: [] for pattern in cached.patterns}
        graph, point = self._find(cached, segment)
        if isinstance(graph, Refused):
            return graph
        self._graphs[graph.number] = graph
        self._graphs.move_to_end(graph.number)
        if len(self._graphs) > _MAX_GRAPHS:
            self._drop(self._graphs.popitem(last=False)[1])
        lengths = [np.array(length, np.int64) for length in point]
        return Compiled(graph, [cached.values.vector(step, slots), _seed_words(segment.seeds), *lengths])

    def location_of(self, graph: int, node: str) -> Location:
        return self._graphs[graph].locations.get(node, ()) if graph in self._graphs else ()

    def _drop(self, graph: Graph) -> None:
        self.dropped.append(graph.number)
        graph.is_defined = False
        for cached in self._forms.values():
            cached.exact = {key: other for key, other in cached.exact.items() if other is not graph}

    def _graphs_of(self, segment: Segment) -> _FormGraphs:
        # The service names only the graph and the node of a failure, so calls on other lines need a graph of their own.
        form = segment.form, segment.fallible_locations
        cached = self._forms.pop(form, None)
        if cached is None:
            values = HostValues(segment.recording())
            cached = _FormGraphs(values, values.slots())
        self._forms[form] = cached
        if len(self._forms) > _MAX_FORMS:
            self._forms.popitem(last=False)
        return cached

    def _find(self, cached: _FormGraphs, segment: Segment) -> tuple[Graph | Refused, Point]:
        """Returns the graph for a segment, compiling it if need be, and the lengths at which the graph must run.

        The lengths are empty for a graph that serves only this segment's sizes.
        """
        integers, key = segment.integers, segment.digest
        if key in cached.exact:
            return cached.exact[key], ()
        for pattern in cached.patterns:
            point = pattern.point_of(integers)
            graph = None if point is None else self._merged(cached, pattern, point, segment)
            if graph is not None and point is not None:
                return graph, point
        recording = segment.recording()
        if self._adds_pattern(cached, Example(integers, recording)):
            return self._find(cached, segment)
        cached.exact[key] = self._compile(segment, recording, cached.slots)
        return cached.exact[key], ()

    def _adds_pattern(self, cached: _FormGraphs, example: Example) -> bool:
        """Takes note of a segment with new sizes, and reports whether that has led to a new pattern."""
        is_known = any(np.array_equal(example.integers, other.integers) for other in cached.examples)
        is_covered = any(pattern.point_of(example.integers) is not None for pattern in cached.patterns)
        if is_known or is_covered or len(cached.patterns) == _MAX_PATTERNS:
            return False
        cached.examples = [example, *cached.examples[: MAX_EXAMPLES - 1]]
        pattern = find_pattern(cached.examples) if len(cached.examples) > 2 else None
        if pattern is None:
            return False
        cached.patterns[pattern] = []
        cached.examples = []
        return True

    def _compile(self, segment: Segment, recording: Recording, slots: Slots) -> Graph | Refused:
        """Returns a graph for exactly this segment's sizes, or Refused if the segment cannot be lowered."""
        _announce(recording)
        encoder = _Encoder(recording, slots)
        # The first quote comes next. Lowering leaves cores free to prepare it, whereas the comparison takes them all.
        is_slow_start = self.count == 0 and len(recording.calls) >= _ANNOUNCED_CALLS
        with compiling_runner() if is_slow_start else nullcontext(), collecting_rarely():
            try:
                lowered = lower(recording, slots, stacks_results=False)
            except Exception as e:  # noqa: BLE001 - PyTorch has accepted the calls, so the client can run them.
                call = refused_call(e)
                return Refused(None if call is None else segment.positions[call])
        with collecting_rarely():
            if not slots.size:
                self._check(segment, recording, lowered)
            order_unchecked(lowered.graph)
            return self._new_graph(encoder, encoder.encode(lowered), [])

    def _merged(self, cached: _FormGraphs, pattern: Pattern, point: Point, segment: Segment) -> Graph | None:
        """Returns the graph that serves a point and its neighbours, or None if their lowered graphs differ."""
        known = cached.patterns[pattern]
        for box, graph in known:
            if box.contains(point):
                return graph
        pattern.points = list(dict.fromkeys([*pattern.points, point]))
        recording = segment.recording()
        _announce(recording)
        boxes = list(pattern.boxes())
        for box in boxes:
            with suppress(Exception), collecting_rarely():  # A length beyond the known ones may be impossible.
                graph = self._merge(recording, cached.slots, pattern, box)
                known.append((box, graph))
                return graph
        known.append((boxes[0], None))
        return None

    def _merge(self, recording: Recording, slots: Slots, pattern: Pattern, box: Box) -> Graph:
        """Returns one graph for all lengths in a box, whose nodes compute their sizes from the lengths by formulas."""

        def lower_at(point: Point) -> GraphModule:
            lowered = lower(pattern.template.resize(recording, point), slots, stacks_results=False)
            order_unchecked(lowered.graph)
            return lowered

        encoder = _Encoder(recording, slots)
        between = itertools.product(*(_spread(low, high) for low, high in zip(box.low, box.high)))
        points = sorted({*pattern.points, *between}, key=lambda point: (math.prod(point), point))
        lengths = [f"length {axis}" for axis in range(len(box.low))]
        resizer = Resizer(encoder.program, lower_at, encoder.encode, pattern.points)
        return self._new_graph(encoder, resizer.merge_by_formulas(points, lengths), lengths)

    def _new_graph(self, encoder: "_Encoder", encoded: Encoded, lengths: Sequence[str]) -> Graph:
        self.count += 1
        return Graph(self.count, *encoder.model(encoded, lengths), encoder.locations)


def with_seeds(compiled: Compiled, seeds: Sequence[int]) -> Compiled:
    """Returns the same run with other seeds for its random calls."""
    scalars, _, *lengths = compiled.host_inputs
    return Compiled(compiled.graph, [scalars, _seed_words(seeds), *lengths])


def _seed_words(seeds: Sequence[int]) -> Array:
    return np.array([divmod(seed, 2**32) for seed in seeds], np.int64).reshape(-1, 2)


def _spread(low: int, high: int) -> set[int]:
    """Returns enough lengths within a range to fit and to check a polynomial."""
    return {low, (2 * low + high) // 3, (low + 2 * high) // 3, high}


def _announce(recording: Recording) -> None:
    if len(recording.calls) >= _ANNOUNCED_CALLS:
        say(f"idlemesh: compiling a graph of {len(recording.calls):,} operations")


class _Encoder:
    """Writes the lowered graphs of one recording, which may differ in their sizes, as one model."""

    def __init__(self, recording: Recording, slots: Slots) -> None:
        self.program = Program(None, {})
        self.locations: dict[str, Location] = {}
        self._recording = recording
        self._slots = slots
        self._names = [f"input {i}" for i in range(len(recording.inputs))]
        random_calls = (i for i, call in enumerate(recording.calls) if schema_of(call.op).is_random)
        self._seed_rows = {call: row for row, call in enumerate(random_calls)}

    def encode(self, lowered: GraphModule) -> Encoded:
        """Encodes a lowered graph as ONNX nodes.

        Each random call gets a seed of its own, so that its numbers do not depend on the rest of the graph.
        """
        calls = {self.program.prefix + node.name: call for node, call in calls_of(lowered)}
        self.locations = {name: self._recording.locations[call] for name, call in calls.items()}

        encoded = self.program.encode(lowered, self._recording, self._slots, self._names)
        streams: Counter[int] = Counter()
        nodes = []
        for node in encoded.nodes:
            if node.inputs[-1:] == (SEED,):
                row = self._seed_rows[calls[node.name]]
                seed = f"seed {row}"
                if not streams[row]:
                    nodes.append(onnx.node("Gather", [_SEEDS, self.program.constants.number(row)], [seed]))
                attributes = {**node.attributes, "stream": streams[row]}
                node = node._replace(inputs=(*node.inputs[:-1], seed), attributes=attributes)
                streams[row] += 1
            nodes.append(node)
        return Encoded(nodes, encoded.results)

    def model(self, encoded: Encoded, lengths: Sequence[str]) -> tuple[bytes, list[int]]:
        """Returns the model, and the positions of the recording's inputs that it reads."""
        read = {name for node in encoded.nodes for name in node.inputs}.union(encoded.results)
        positions = [i for i, name in enumerate(self._names) if name in read]
        types: dict[str, object] = {self._names[i]: self._recording.inputs[i].layout.dtype for i in positions}
        types[HOST_VALUES] = np.dtype(np.float32)
        types |= dict.fromkeys([_SEEDS, *lengths], np.dtype(np.int64))
        constants = list(self.program.constants.tensors.values())
        return onnx.model(onnx.graph(encoded.nodes, encoded.results, types, constants)), positions
