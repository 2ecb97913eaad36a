"""Writes the files of a training job from its steps."""

from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

import numpy as np
import torch
from torch.fx import GraphModule

from . import _onnx as onnx
from ._encode import Encoded
from ._errors import Unsupported
from ._formulas import Point
from ._jobs import progress_bar
from ._journal import JOURNAL, JOURNAL_LABEL, hash_of
from ._optim import ROW_LENGTH
from ._program import (
    HOST_VALUES,
    HYPERPARAMETERS,
    MAX_VARIANTS,
    Program,
    batch_input,
    selection,
    too_many_shapes,
    value_name,
)
from ._recording import Recording
from ._replay import NO_SLOTS, lower
from ._resizing import Resizer
from ._resume import Remote
from ._scalars import LARGEST_EXACT_INTEGER, Slots, StepValues, digest
from ._state import Variable
from ._steps import Step, Steps, Variant
from ._table import SampleTable
from ._tracer import Batch
from ._tree import Array, to_numpy
from ._updates import order_updates

_OUTPUTS = ("idlemesh.metrics", "idlemesh.metric_names")  # see wasm-examples/onnx/metrics.go
_LARGEST_CHECKED = 1e15  # A tensor that starts with larger elements, such as a mask, is not meant to be finite.


class _Use(NamedTuple):
    """A variant at some lengths, with the host values of a step."""

    variant: Variant
    point: Point
    values: StepValues


class TrainingJob:
    """The model and the samples of a run. Batches are written as they come, and everything else at the end."""

    def __init__(self, steps: Steps, samples: SampleTable, directory: Path, keeps_gradients: bool) -> None:
        """With keeps_gradients, gradients that are being accumulated are part of the state that comes back."""
        self.samples = samples
        self.labels: dict[str, str] = {}
        """The labels that the job must have, once it is saved."""
        self._steps, self._variables = steps, steps.state.variables
        self._program = Program(directory, self._variables, types=samples.types)
        self._keeps_gradients = keeps_gradients
        self._uses: dict[_Use, int] = {}  # numbers the distinct ones, since most steps repeat an earlier one
        self._taken: list[int] = []  # the use of each sample
        self._selections: dict[tuple[Variant, Point], tuple[int, int]] = {}  # a graph, and a row of its sizes

    def add(self, step: Step, batch: Batch) -> None:
        tensors = {batch_input(i, tensor.dtype): tensor for i, tensor in enumerate(batch.tensors)}
        rows = np.array(step.rows, np.float32).reshape(-1, ROW_LENGTH)
        self.samples.add(tensors, {HYPERPARAMETERS: rows} if step.rows else {})
        self._taken.append(self._uses.setdefault(_Use(step.variant, step.point, step.values), len(self._uses)))

    def save(self, seed: int, remote: Remote) -> Path:
        """Writes the remaining inputs and the model, and returns the model's path."""
        uses, lowered = self._joined_uses()
        points: dict[Variant, set[Point]] = {}
        for use in uses:
            points.setdefault(use.variant, set()).add(use.point)
        slots = {variant: variant.host_values.slots() for variant in points}
        changing = self._changing(list(points))
        with progress_bar(True, desc="tracing", total=len(points), unit="graph", leave=False) as bar:
            for variant, own in points.items():
                self._add_variant(variant, sorted(own), slots[variant], changing, lowered)
                bar.update()
        self.samples.finish(self._remaining_inputs(uses, slots, seed))
        for name in changing:
            self._declare(self._variables[name], remote)
        remote.require_all_taken()

        originals = {v.name: v.paths[0] for v in self._variables.values() if v.originals and not v.is_stacked}
        shapes = {v.name: v.shape for v in map(self._variables.__getitem__, changing) if v.dtype.is_floating_point}
        journal = self._steps.journal.encode(originals, [name for name in changing if name in originals], shapes)
        self.labels[JOURNAL_LABEL] = hash_of(journal)
        self._program.declare(JOURNAL, JOURNAL, np.frombuffer(journal, np.uint8))
        return self._program.save(_OUTPUTS, kept=[JOURNAL])

    def _changing(self, variants: Sequence[Variant]) -> dict[str, bool]:
        """Returns the variables that steps change, and for each whether it must stay finite.

        A gradient counts only if a later step reads it.
        """
        read = {x.key for variant in variants for x in variant.recording.inputs if x.source == "variable"}
        assigned = (self._variables[name] for variant in variants for name in variant.recording.assigned)
        kept = (v for v in dict.fromkeys(assigned) if 0 not in v.shape and (not v.is_gradient or v.name in read))
        return {variable.name: _must_be_finite(variable) for variable in kept}

    def _joined_uses(self) -> tuple[list[_Use], dict[tuple[Variant, Point], GraphModule]]:
        """Moves the steps that were recorded before their family was known into its variant, which saves their graphs.

        It also returns the graphs that have been lowered already.
        """
        variants = dict.fromkeys(use.variant for use in self._uses)
        with_pattern = [variant for variant in variants if variant.pattern is not None]
        places = {variant: _place_among(variant, with_pattern) for variant in variants if variant.pattern is None}
        uses = []
        lowered: dict[tuple[Variant, Point], GraphModule] = {}
        for variant, point, values in self._uses:
            graph, place = variant.graph, None if values.constants else places.get(variant)
            if place is not None:
                variant, point = place
                values = variant.host_values.add_scalars(values.scalars(), ())
            if graph is not None and all(graph is not other for other in lowered.values()):
                lowered[variant, point] = graph
            uses.append(_Use(variant, point, values))
        return uses, lowered

    def _add_variant(
        self,
        variant: Variant,
        points: Sequence[Point],
        slots: Slots,
        changing: Mapping[str, bool],
        lowered: Mapping[tuple[Variant, Point], GraphModule],
    ) -> None:
        """Adds the graphs of a variant, which is one unless its lengths need several."""
        assigned = variant.recording.assigned

        def recording_at(point: Point) -> Recording:
            return variant.pattern.resize(variant.recording, point) if variant.pattern else variant.recording

        def lower_at(point: Point) -> GraphModule:
            graph = lowered.get((variant, point)) if slots == NO_SLOTS else None
            graph = graph or lower(recording_at(point), slots, stacks_results=True)
            kept = [name in changing for name in assigned]
            order_updates(graph.graph, kept, [changing.get(name, False) for name in assigned])
            return graph

        def encode(graph: GraphModule) -> Encoded:
            return self._program.encode(graph, variant.recording, slots)

        cheap = [point for point in points if (variant, point) in lowered]
        for own, encoded in Resizer(self._program, lower_at, encode, cheap).merge(points):
            number = len(self._program.variants)
            if number == MAX_VARIANTS:
                raise too_many_shapes()
            self._selections.update(((variant, point), (number, row)) for row, point in enumerate(own))
            self._program.variants.append(self._with_assignment(encoded, variant, changing))

    def _with_assignment(self, encoded: Encoded, variant: Variant, changing: Mapping[str, bool]) -> Encoded:
        """Returns a graph that stores its results in the variables, and returns the metrics with their names."""
        prefix, recording = self._program.prefix, variant.recording
        metrics, *values = encoded.results
        variables = [value_name(name) for name in recording.assigned if name in changing]
        names = np.frombuffer("\n".join([variant.phase, *recording.results]).encode(), np.uint8)
        assignment = onnx.node("idlemesh.Assign", [metrics, *variables, *values], [prefix + "assigned"])
        results = [prefix + "assigned", self._program.constants.add(prefix + "metric names", names)]
        return Encoded([*encoded.nodes, assignment], results)

    def _remaining_inputs(
        self, uses: Sequence[_Use], slots: Mapping[Variant, Slots], seed: int
    ) -> Iterator[dict[str, Array]]:
        has_values = any(own.size for own in slots.values())
        with progress_bar(True, desc="writing", total=len(self._taken), unit="step", leave=False) as bar:
            for sample, number in enumerate(self._taken):
                variant, point, values = uses[number]
                graph, row = self._selections[variant, point]
                inputs = selection(graph, seed, sample, row)
                if has_values:
                    inputs[HOST_VALUES] = variant.host_values.vector(values, slots[variant])
                yield inputs
                bar.update()

    def _declare(self, variable: Variable, remote: Remote) -> None:
        stored = remote.take(variable.originals)
        initial = None if stored else variable.initial()
        if (
            initial is not None
            and not initial.is_floating_point()
            and initial.long().abs().max() > LARGEST_EXACT_INTEGER
        ):
            raise Unsupported(
                f"{variable.name} changes and holds an integer above {LARGEST_EXACT_INTEGER}, which would be rounded"
            )
        is_scratch = variable.is_gradient and not self._keeps_gradients
        saved_as = "." * is_scratch + variable.name  # The runner does not save a variable whose name starts with a dot.
        if stored:
            self._program.declare(variable.name, saved_as, stored)
        elif initial is not None and not _is_zero(initial):
            self._program.declare(variable.name, saved_as, to_numpy(initial))
        elif variable.dtype.is_floating_point:
            self._program.declare(variable.name, saved_as, variable.shape)
        else:
            self._program.declare(variable.name, saved_as, to_numpy(torch.zeros(variable.shape, dtype=variable.dtype)))


def _place_among(variant: Variant, others: Sequence[Variant]) -> tuple[Variant, Point] | None:
    """Returns a variant with a pattern that gives another's recording, and the point at which it does."""
    recording = variant.recording
    sizes = tuple(size for x in recording.inputs if x.source == "batch" for size in x.layout.shape)
    for other in others:
        pattern = other.pattern
        point = pattern.axes.point_of(sizes) if pattern and other.phase == variant.phase else None
        if pattern is None or point is None or not pattern.matches(recording, point):
            continue
        if list(map(digest, recording.constants)) == list(map(digest, other.recording.constants)):
            return other, point
    return None


def _is_zero(tensor: torch.Tensor) -> bool:
    """Reports whether all of a tensor's bits are zero, as in half of a new LoRA adapter, which saves its upload."""
    return not tensor.count_nonzero() and not (tensor.is_floating_point() and tensor.signbit().any())


def _must_be_finite(variable: Variable) -> bool:
    if not variable.dtype.is_floating_point or variable.is_gradient:
        return False
    if variable.originals is None:
        return variable.in_optimizer
    extremes = (extreme for tensor in variable.originals for extreme in tensor.detach().aminmax())
    return isinstance(variable.originals[0], torch.nn.Parameter) or all(abs(x) < _LARGEST_CHECKED for x in extremes)
