"""Writes a module as a graph with named inputs and outputs, whose batch size and lengths stay variable.

Each variable size is a length of a dynamic recording, whose graph holds within a range of that length. PyTorch makes
other calls just outside that range: for an axis of one element, and for a slice that takes a whole table of positions.
Such a value is called an *edge*, and gets a graph of its own. A length that is not at an edge is *free*.
"""

import inspect
import itertools
import math
from collections.abc import Callable, Iterator, Sequence
from contextlib import nullcontext, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import numpy as np
import torch
from torch.fx import GraphModule

from .._base.errors import InvalidInput, Unsupported, warn
from .._base.progress import progress_bar
from .._base.tree import Structure, flatten
from .._capture.function import Batch, Function, Tracer
from .._capture.recorder import Recorder
from .._capture.recording import Recording
from .._capture.scalars import digest
from .._capture.state import State
from .._compile.compare import Comparison
from .._compile.program import NUMBER, Program
from .._compile.replay import NO_SLOTS, lower
from .._dynamic_shapes.formulas import Fit, NoFit, Point, full_basis
from .._dynamic_shapes.guards import Guarding
from .._dynamic_shapes.recordings import Axes, DynamicRecording, Example, Sizes, meta_batch
from .._dynamic_shapes.resizing import Resizer
from .._format import onnx
from .._format.precision import Precision
from .._lower.encode import Encoded
from .traced_model import call_module, check_inference, check_results

_MAX_BATCH, _MAX_LENGTH = 1024, 8192
# The batch size is limited so that the largest input has at most this many elements at the example's lengths.
_MAX_ELEMENTS = 1 << 26
_GRID = 4  # The formulas are fitted among this many values of each length.

Range = tuple[int, int]
"""The least and the greatest value of a length."""
Edges = tuple[int | None, ...]
"""The value of each length, or None if it is free to take any within its range."""


@dataclass
class _Variant:
    """The graph for the inputs at which some lengths are at an edge."""

    edges: Edges
    dynamic: DynamicRecording | None
    """The dynamic recording over the free lengths, or None if no length is free."""
    base: Point
    recording: Recording
    """The recording at the point base, which has a value for each free length."""

    @property
    def free(self) -> list[int]:
        return [length for length, edge in enumerate(self.edges) if edge is None]


class ModuleExport:
    """Traces a module at many sizes."""

    def __init__(self, model: Any, directory: Path, compare: bool, precision: Precision, data_file: str) -> None:
        if not isinstance(model, torch.nn.Module):
            raise InvalidInput(f"expected a torch.nn.Module or a pipeline of diffusers, not {type(model).__name__}")
        self._model, self._compares = model, compare
        self._state = State({"": model})
        self._tracer = Tracer(self._state)
        self._program = Program(directory, self._state.variables, precision, selector=[], data_file=data_file)
        self._structure = flatten(None)[1]  # This is the structure of the last call's result.
        self._bar = progress_bar(True, desc="tracing", unit="shape", leave=False)
        self._batch: Batch
        self._axes: Axes
        self._inputs: list[str]

    def write(self, examples: Sequence[Any]) -> None:
        """Traces the module at the lengths that the examples suggest, and saves the graph with its weights."""
        batches = [Batch.of(example) for example in examples]
        if not batches or not batches[0].tensors or len({batch.kind() for batch in batches}) > 1:
            raise InvalidInput("a module needs an example of its inputs, and several must differ only in their sizes")
        self._batch = batches[0]
        self._inputs = _input_names(self._model, self._batch.structure)
        with self._bar, torch.random.fork_rng(devices=[]), self._state.borrowed():
            example, structure = self._check_example()
            outputs = _output_names(structure, self._inputs)
            layouts = self._add_variants(_find_lengths(batches))
        self._program.types = {
            name: onnx.Declared(tensor.dtype, [size if length is None else -1 for length, size in axes])
            for name, tensor, axes in zip(self._inputs, self._batch.tensors, self._axes_by_input())
        }
        declared = {name: _declare([example, *layouts], i) for i, name in enumerate(outputs)}
        self._program.save(declared)

    def _call(self, batch: Any) -> dict[str, torch.Tensor]:
        results, self._structure = call_module(self._model, batch)
        return results

    def _record(self, batch: Batch, mode: Callable[[Recorder], Guarding] | None = None) -> Example:
        """Records the module's call on a batch, and undoes its changes. The mode notes the call's tests on sizes."""
        self._bar.update()
        with self._state.undoing():
            recorder = self._tracer.new_recorder()
            function: Function = self._call
            if mode:
                guarding = mode(recorder)
                guarding.ignore_len()  # Many models take their batch size from len.
                function = guarding.around(function)
            self._tracer.record(recorder, function, batch, nullcontext())
            recording = recorder.finish()
            check_inference(recording, self._state)
        recording.assigned = {}
        outcome = tuple(map(digest, recording.constants)), tuple(recording.reads), repr(self._structure)
        return Example(batch.sizes(), recording, outcome, frozenset())

    def _probe(self, batch: Batch, mode: Callable[[Recorder], Guarding] | None = None) -> Example | None:
        try:
            return self._record(batch, mode)
        except Exception:  # noqa: BLE001  # A model need not accept every length.
            return None

    def _check_example(self) -> tuple[Recording, Structure]:
        """Records the first example, and returns the recording and the structure of its result.

        It refuses a module that draws random numbers, and compares the graph with eager PyTorch if that is wanted.
        """
        state = self._state
        before, random = state.backup(), state.random_state()
        recording = self._record(self._batch).recording
        structure = self._structure
        check_results(recording, structure)
        if recording.draws or random.has_advanced():
            raise Unsupported("the module draws random numbers, as dropout does in training; call model.eval()")
        if self._compares:
            graph = lower(recording, NO_SLOTS, stacks_results=False)
            Comparison(state, before, random, self._call, self._batch, recording).run(graph, stacks_results=False)
        return recording, structure

    def _axes_by_input(self) -> list[list[tuple[int | None, int]]]:
        """Returns the length and the fixed size of each axis of each input."""
        axes = zip(self._axes.lengths, self._axes.offsets)
        return [list(itertools.islice(axes, tensor.dim())) for tensor in self._batch.tensors]

    def _add_variants(self, lengths: Sequence[int | None]) -> list[Recording]:
        """Adds the graphs with as many variable lengths as the model allows, and returns recordings at other sizes."""
        wanted, sizes = sorted(set(lengths) - {None}), self._batch.sizes()  # type: ignore[type-var]
        choices = (kept for count in range(len(wanted), -1, -1) for kept in itertools.combinations(wanted, count))
        for kept in choices:
            numbers = tuple(kept.index(length) if length in kept else None for length in lengths)
            self._axes = Axes(numbers, tuple(size if n is None else 0 for n, size in zip(numbers, sizes)))
            with suppress(NoFit):
                recordings = self._add_graphs()
                break
        for (name, axis), length, number in zip(self._axis_names(), lengths, self._axes.lengths):
            if length is not None and number is None:
                warn(f"axis {axis} of {name} keeps the size of the example, because no one graph serves all its sizes")
        return recordings

    def _axis_names(self) -> list[tuple[str, int]]:
        return [(name, axis) for name, x in zip(self._inputs, self._batch.tensors) for axis in range(x.dim())]

    def _add_graphs(self) -> list[Recording]:
        """Adds the graphs for the current axes, or raises NoFit."""
        self._program.variants.clear()
        count = self._axes.count
        own = tuple(self._batch.sizes()[self._axes.lengths.index(length)] for length in range(count))
        general, limits = self._variant((None,) * count, own), self._limits()
        ranges = self._ranges(general, limits)
        options = ([None, low - 1, high + 1][: 2 + (high < most)] for (low, high), (_, most) in zip(ranges, limits))
        variants = [general]
        for edges in itertools.islice(itertools.product(*options), 1, None):
            with suppress(NoFit):
                variant = self._variant(edges, own)
                wanted = [ranges[length] for length in variant.free]
                if self._ranges(variant, wanted) == wanted:
                    variants.append(variant)
        if not any(all(map(_admits, variant.edges, ranges, own)) for variant in variants):
            raise NoFit
        self._program.selector = self._selector([variant.edges for variant in variants], ranges)
        return [recording for variant in variants for recording in self._add_graph(variant, ranges)]

    def _limits(self) -> list[Range]:
        limits = []
        for length in range(self._axes.count):
            own = self._batch.sizes()[self._axes.lengths.index(length)]
            is_batch = all(axis == 0 for (_, axis), n in zip(self._axis_names(), self._axes.lengths) if n == length)
            per_item = max(x.numel() for x in self._batch.tensors) // max(own, 1)
            most = min(_MAX_BATCH, _MAX_ELEMENTS // max(per_item, 1)) if is_batch else _MAX_LENGTH
            limits.append((2, max(most, own, _GRID + 2)))
        return limits

    def _batch_at(self, edges: Edges, point: Point) -> Batch:
        values = iter(point)
        return meta_batch(self._batch, self._axes.sizes_at(tuple(edge or next(values) for edge in edges)))

    def _variant(self, edges: Edges, own: Point) -> _Variant:
        """Records the model with its free lengths just below those of the example. It may raise NoFit."""
        tops = [max(size - 1, _GRID + 2) for size, edge in zip(own, edges) if edge is None]
        grid = itertools.product(*(range(top, top - _GRID, -1) for top in tops))
        points = Fit(full_basis(len(tops)), grid).points if tops else [()]
        examples: list[Example] = []
        for point in points:
            example = self._probe(self._batch_at(edges, point))
            if example is None or examples and example.kind() != examples[0].kind():
                raise NoFit
            examples.append(example)
        return _Variant(edges, DynamicRecording(examples) if tops else None, points[0], examples[0].recording)

    def _ranges(self, variant: _Variant, limits: Sequence[Range]) -> list[Range]:
        """Returns the values of each free length, within some limits, at which a variant's graph is right."""
        dynamic = variant.dynamic
        if dynamic is None:
            return []

        def covers(point: Point) -> bool:
            if not dynamic.covers(point):
                dynamic.verify(point, self._batch_at(variant.edges, variant.base), self._probe)
            return dynamic.covers(point)

        if not covers(variant.base):
            raise NoFit
        ends = []
        for end in (0, 1):
            corner = list(variant.base)
            for axis, limit in enumerate(limits):
                corner[axis] = _farthest(corner, axis, limit[end], covers)
            ends.append(corner)
        # A test such as length % 8 == 0 can fail between the ends.
        lows, highs = ([_unbroken(variant.base, axis, n, dynamic.covers) for axis, n in enumerate(x)] for x in ends)
        if any(high - low < _GRID for low, high in zip(lows, highs)):
            raise NoFit
        return list(zip(lows, highs))

    def _add_graph(self, variant: _Variant, ranges: Sequence[Range]) -> list[Recording]:
        """Adds a variant's graph, and returns its recordings at the extremes."""
        program, dynamic = self._program, variant.dynamic

        def encode(graph: GraphModule) -> Encoded:
            return program.encode(graph, variant.recording, NO_SLOTS, self._inputs)

        if dynamic is None:
            program.variants.append(encode(lower(variant.recording, NO_SLOTS, stacks_results=False)))
            return [variant.recording]

        def recording_at(point: Point) -> Recording:
            recording = dynamic.pattern.resize(variant.recording, point)
            return replace(recording, scalars=dynamic.scalars_at(point, recording.scalars))

        def lower_at(point: Point) -> GraphModule:
            return lower(recording_at(point), NO_SLOTS, stacks_results=False)

        own = [ranges[length] for length in variant.free]
        grid = (dict.fromkeys([high, low, low + 1, (low + high) // 2, high - 1]) for low, high in own)
        points = sorted(itertools.product(*grid), key=math.prod)
        names = [f"length {length}" for length in variant.free]
        program.variants.append(Resizer(program, lower_at, encode, ()).merge_by_formulas(points, names))
        return [recording_at(points[0]), recording_at(points[-1])]

    def _selector(self, variants: Sequence[Edges], ranges: Sequence[Range]) -> list[onnx.Node]:
        """Returns the nodes that read the lengths, check them, and choose a variant."""
        number = self._program.constants.number
        nodes = [onnx.node("Shape", [name], ["shape of " + name]) for name in self._inputs]

        def add(op: str, *inputs: str, **attributes: Any) -> str:
            nodes.append(onnx.node(op, inputs, [f"selector {len(nodes)}"], **attributes))
            return nodes[-1].outputs[0]

        # Digit i of this number in base 3 is 1 if length i is below its range, and 2 if it is above. The number passes
        # through every check, so that none is pruned.
        digits = number(0)
        firsts: dict[int, str] = {}
        for (name, axis), length in zip(self._axis_names(), self._axes.lengths):
            if length is None:
                continue
            size, own = add("Gather", "shape of " + name, number(axis)), f"axis {axis} of {name}"
            if length in firsts:
                is_equal = add("Equal", size, f"length {length}")
                digits = add("idlemesh.Require", digits, is_equal, message=f"{own} must equal {firsts[length]}")
                continue
            firsts[length] = own
            nodes.append(onnx.node("Identity", [size], [f"length {length}"]))
            values = [*ranges[length], *filter(None, (edges[length] for edges in variants))]
            least, most = min(values), max(values)
            fits = add("And", add("GreaterOrEqual", size, number(least)), add("LessOrEqual", size, number(most)))
            digits = add("idlemesh.Require", digits, fits, message=f"{own} must have from {least} to {most} elements")
            for digit, (comparison, end) in enumerate(zip(("Less", "Greater"), ranges[length]), 1):
                is_beyond = add(comparison, size, number(end))
                digits = add("Add", digits, add("Where", is_beyond, number(digit * 3**length), number(0)))
        table = np.full(3 ** len(ranges), -1, np.int64)
        for i, edges in enumerate(variants):
            own_digits = (0 if edge is None else 1 + (edge > high) for edge, (_, high) in zip(edges, ranges))
            table[sum(digit * 3**length for length, digit in enumerate(own_digits))] = i
        chosen = add("Gather", self._program.constants.add(f"variants {table}", table), digits)
        exists = add("GreaterOrEqual", chosen, number(0))
        message = "the model cannot take this combination of sizes"
        return [*nodes, onnx.node("idlemesh.Require", [chosen, exists], [NUMBER], message=message)]


def _admits(edge: int | None, own: Range, size: int) -> bool:
    return own[0] <= size <= own[1] if edge is None else size == edge


def _with(point: Sequence[int], axis: int, value: int) -> Point:
    return (*point[:axis], value, *point[axis + 1 :])


def _farthest(start: Sequence[int], axis: int, limit: int, holds: Callable[[Point], bool]) -> int:
    """Finds by bisection how far one coordinate can move towards a limit while a condition holds."""
    if holds(_with(start, axis, limit)):
        return limit
    good, bad = start[axis], limit
    while abs(bad - good) > 1:
        middle = (good + bad) // 2
        if holds(_with(start, axis, middle)):
            good = middle
        else:
            bad = middle
    return good


def _unbroken(start: Point, axis: int, limit: int, holds: Callable[[Point], bool]) -> int:
    """Finds how far one coordinate can move towards a limit while a condition holds, by trying every value."""
    step = 1 if limit > start[axis] else -1
    failing = (n for n in range(start[axis], limit + step, step) if not holds(_with(start, axis, n)))
    return next(failing, limit + step) - step


def _find_lengths(batches: Sequence[Batch]) -> list[int | None]:
    """Returns for each axis of each input the number of its length, or None if its size is fixed."""
    tensors = batches[0].tensors
    histories: list[Sizes] = list(zip(*(batch.sizes() for batch in batches)))
    axes = [(x, axis) for x in tensors for axis in range(x.dim())]
    tokens = {history for (x, axis), history in zip(axes, histories) if axis == 1 and not x.is_floating_point()}
    numbers: dict[tuple[bool, Sizes], int] = {}
    lengths: list[int | None] = []
    for (x, axis), history in zip(axes, histories):
        is_batch = axis == 0 and history == histories[0]
        is_tokens = len(batches) == 1 and axis == 1 and x.dim() < 4 and history in tokens
        varies = is_batch or is_tokens or len(set(history)) > 1
        lengths.append(numbers.setdefault((is_batch, history), len(numbers)) if varies else None)
    return lengths


def _paths(structure: Structure, labels: Sequence[Any] | None = None) -> Iterator[tuple[str, ...]]:
    """Yields the keys that lead to each tensor. The labels replace the positions of the outermost sequence."""
    if structure.kind is None:
        yield ()
    keys = structure.keys or getattr(structure.kind, "_fields", None) or labels or itertools.count()
    for key, child in zip(keys, structure.children or ()):
        yield from ((str(key), *path) for path in _paths(child))


def _input_names(model: torch.nn.Module, structure: Structure) -> list[str]:
    """Names the inputs after the parameters of the module's forward pass."""
    parameters = inspect.signature(model.forward).parameters.values()
    labels = [p.name for p in parameters if p.kind in (p.POSITIONAL_ONLY, p.POSITIONAL_OR_KEYWORD)]
    labels += [f"input_{i}" for i in range(len(labels), len(structure.children or [None]))]
    return [".".join(path) or labels[0] for path in _paths(structure, labels)]


def _output_names(structure: Structure, inputs: Sequence[str]) -> list[str]:
    labels = [f"output_{i}" for i in range(len(structure.children or ()))]
    names = (".".join(path) or "output" for path in _paths(structure, labels))
    return [f"output_{name}" if name in inputs else name for name in names]


def _declare(recordings: Sequence[Recording], result: int) -> onnx.Declared:
    """Returns the type of a result, and the sizes that it has in all recordings."""
    layouts = [recording.layouts[list(recording.results.values())[result]] for recording in recordings]
    if len({len(layout.shape) for layout in layouts}) > 1:
        return onnx.Declared(layouts[0].dtype, None)
    by_axis = zip(*(layout.shape for layout in layouts))
    return onnx.Declared(layouts[0].dtype, [sizes[0] if len(set(sizes)) == 1 else -1 for sizes in by_axis])
