"""Writes the files of a training job from its steps."""

import base64
import json
import tempfile
from array import array as packed
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from pathlib import Path

import numpy as np
import torch
from torch.fx import GraphModule

from .._base.errors import Unsupported
from .._base.progress import progress_bar
from .._base.tree import Array, to_numpy
from .._capture.function import Batch
from .._capture.fused_optimizers import ROW_LENGTH
from .._capture.scalars import Slots, digest
from .._capture.state import Variable
from .._checkpoint.checkpoint import StateFile
from .._checkpoint.journal import JOURNAL, JOURNAL_LABEL, hash_of
from .._compile.program import (
    HOST_VALUES,
    HYPERPARAMETERS,
    MAX_VARIANTS,
    Program,
    batch_input,
    selection,
    too_many_shapes,
    value_name,
)
from .._compile.replay import NO_SLOTS, WHOLE, lower
from .._compile.updates import order_updates
from .._compile.weight_files import WeightFiles
from .._dynamic_shapes.formulas import Point
from .._dynamic_shapes.resizing import Resizer
from .._format import onnx
from .._format.contract import DIVISION_FILE, METRIC_NAMES_OUTPUT, METRICS_OUTPUT, MODEL_FILE, Division
from .._format.locations import NodeLocations
from .._format.precision import Precision, runner_arguments
from .._format.table import SampleTable
from .._format.tensors import output_names
from .._lower.encode import Encoded
from .steps import Steps
from .uses import Use, Uses
from .variants import Step, Variant

_LARGEST_CHECKED = 1e15  # A tensor that starts with larger elements, such as a mask, is not meant to be finite.


class TrainingJob:
    """The model and the samples of a job. Batches are written as they come, and everything else at the end.

    The files are in a temporary directory until the job is closed.
    """

    def __init__(self, devices: int, precision: Precision, autocasts: bool, checks_gradients: bool) -> None:
        """With checks_gradients, a batch fails as soon as it makes a sum of gradients NaN, and not at its update."""
        self._checks_gradients = checks_gradients
        self.locations = NodeLocations()
        self._temporary = tempfile.TemporaryDirectory(prefix="idlemesh-", ignore_cleanup_errors=True)
        directory = Path(self._temporary.name)
        self.samples = SampleTable(directory)
        self.model = directory / MODEL_FILE
        self.inputs = dict(self.samples.inputs)
        self.labels: dict[str, str] = {}
        """The labels with which to submit the job. The method save sets them."""
        self._devices = devices
        self._kept: list[str] = []  # These variables are saved even if no step uses them.
        self._precision = precision
        self.arguments = runner_arguments(precision, autocasts)
        self._uses = Uses(directory)
        self._ranks = bytearray()  # This has the rank of each sample.
        self._streams = packed("q")  # This has the random stream of each sample.
        # For a variant at some lengths, this has the number of its graph and the row in that graph's table of sizes.
        self._selections: dict[tuple[Variant, Point], tuple[int, int]] = {}
        # The ranks must exchange these variables, because single ranks change them.
        self._exchanged: dict[str, Variable] = {}
        # add_graphs sets these fields.
        self._program: Program
        self._tensors: list[str]
        self._variables: Mapping[str, Variable]
        self._changing: dict[str, bool]  # This says for each variable that changes whether it must stay finite.
        self.read: set[str]
        """The variables that the steps read."""
        self._pending: Collection[str]  # A further job may read these gradients.

    def close(self) -> None:
        self.samples.close()
        self._uses.close()
        self._temporary.cleanup()

    def add(self, step: Step, batch: Batch, rank: int, stream: int) -> None:
        tensors = {batch_input(i, tensor.dtype): tensor for i, tensor in enumerate(batch.tensors)}
        rows = np.array(step.rows, np.float32).reshape(-1, ROW_LENGTH)
        self.samples.add(tensors, {HYPERPARAMETERS: rows} if step.rows else {})
        self._uses.add(step)
        self._ranks.append(rank)
        self._streams.append(stream)

    def add_graphs(self, steps: Steps, seed: int, tensors: Sequence[str], is_last: bool) -> None:
        """Lowers the steps and completes the samples, given the names of the tensors that validations return."""
        self._tensors = [WHOLE + name for name in tensors]
        self._variables = steps.state.variables
        self._program = Program(self.model.parent, self._variables, self._precision, types=self.samples.types)
        self._program.locations = self.locations
        self._program.files = WeightFiles.of(steps.state)
        gradients = {name for name in steps.state.view.tensors if self._variables[name].is_gradient}
        self._pending = gradients - steps.checks.discarded if is_last else gradients
        uses, lowered = self._joined_uses()
        points: dict[Variant, set[Point]] = {}
        for use in uses.values():
            points.setdefault(use.variant, set()).add(use.point)
        slots = {variant: variant.host_values.slots() for variant in points}
        self._find_changing(list(points))
        with progress_bar(True, desc="tracing", total=len(points), unit="graph", leave=False) as bar:
            for variant, own in points.items():
                self._add_variant(variant, sorted(own), slots[variant], self._changing, lowered)
                bar.update()
        for use in self._uses.distinct:
            # The graph was rewritten in place for this job, so a further job must lower it again.
            use.variant.graph = None
        self.samples.finish(self._remaining_inputs(uses, slots, seed))
        if self._devices > 1:
            self._write_division()

    def declare_variables(
        self, kept: Sequence[str], elements_of: Callable[[Variable], StateFile | torch.Tensor | None]
    ) -> list[Variable]:
        """Declares the variables that the steps change, with their first values, and returns them.

        Those in kept are declared even if no step changes them, so that the job's checkpoints have them.
        """
        self._kept = list(filter(self._is_kept, kept))
        variables = [self._variables[name] for name in dict.fromkeys([*self._changing, *self._kept])]
        for variable in variables:
            self._declare(variable, elements_of(variable))
        return variables

    def save(self, journal: bytes) -> None:
        """Writes the model, once its variables are declared."""
        self.labels[JOURNAL_LABEL] = hash_of(journal)
        self._program.declare(JOURNAL, JOURNAL, np.frombuffer(journal, np.uint8))
        self._program.pin_small_parameters()
        outputs = [METRICS_OUTPUT, METRIC_NAMES_OUTPUT, *output_names(len(self._tensors))]
        self._program.save(outputs, kept=[JOURNAL, *self._kept])
        self.inputs |= onnx.sources_in(self.model.parent)

    def _find_changing(self, variants: Sequence[Variant]) -> None:
        self.read = {x.key for variant in variants for x in variant.part.inputs if x.source == "variable"}
        assigned = dict.fromkeys(name for variant in variants for name in variant.part.assigned)
        self._changing = {name: self._is_checked(self._variables[name]) for name in assigned if self._is_kept(name)}
        if self._devices > 1:
            own = (name for x in variants if x.phase in ("train", "validation") for name in x.part.assigned)
            self._exchanged = {name: self._variables[name] for name in own if name in self._changing}

    def _is_checked(self, variable: Variable) -> bool:
        return self._checks_gradients if variable.is_gradient else _must_be_finite(variable)

    def _is_kept(self, name: str) -> bool:
        """Reports whether a variable's new values must be stored. A gradient counts only if a later step reads it."""
        variable = self._variables[name]
        return 0 not in variable.shape and (not variable.is_gradient or name in self.read or name in self._pending)

    def _saved_name(self, variable: Variable) -> str:
        """Returns the runner's name for a variable, which starts with a dot if checkpoints should leave it out.

        A run on several devices takes checkpoints only after an update, so they need none of the summed gradients.
        """
        is_scratch = variable.is_gradient and variable.name in self._exchanged and variable.name not in self._pending
        return "." * is_scratch + variable.name

    def _write_division(self) -> None:
        exchanged = self._exchanged.values()
        for variable in exchanged:
            if variable.is_gradient and variable.dtype is torch.float64:
                raise Unsupported(f"several devices add gradients in float32, but {variable.name} is float64; use one")
        division: Division = {
            "ranks": self._devices,
            "owners": base64.b64encode(self._ranks).decode(),
            "summed": [self._saved_name(v) for v in exchanged if v.is_gradient],
            "from_first": [self._saved_name(v) for v in exchanged if not v.is_gradient],
        }
        self.inputs[DIVISION_FILE] = self.model.with_name(DIVISION_FILE)
        self.inputs[DIVISION_FILE].write_text(json.dumps(division))

    def _joined_uses(self) -> tuple[dict[Use, Use], dict[tuple[Variant, Point], GraphModule]]:
        """Maps each use of a variant to the use that should stand for it in the job.

        The first steps of a run with many lengths are recorded before their pattern is known, and get variants of their
        own. They are moved to the pattern's variant, so that the job needs fewer graphs. The second result has the
        graphs that have been lowered already.
        """
        variants = dict.fromkeys(use.variant for use in self._uses.distinct)
        with_pattern = [variant for variant in variants if variant.pattern is not None]
        places = {variant: _place_among(variant, with_pattern) for variant in variants if variant.pattern is None}
        uses = {}
        lowered: dict[tuple[Variant, Point], GraphModule] = {}
        for use in self._uses.distinct:
            graph, place = use.variant.graph, None if use.has_constants else places.get(use.variant)
            moved = uses[use] = use if place is None else Use(*place, has_constants=False)
            if graph is not None and all(graph is not other for other in lowered.values()):
                lowered[moved.variant, moved.point] = graph
        for use, values in self._uses if with_pattern else ():
            if uses[use] != use:
                uses[use].variant.host_values.add_scalars(values.scalars(), ())
        return uses, lowered

    def _add_variant(
        self,
        variant: Variant,
        points: Sequence[Point],
        slots: Slots,
        changing: Mapping[str, bool],
        lowered: Mapping[tuple[Variant, Point], GraphModule],
    ) -> None:
        """Adds a variant to the model. That takes one graph, unless its lengths cannot share one."""
        assigned = variant.part.assigned
        whole = sum(name in self._tensors for name in variant.part.results)

        def lower_at(point: Point) -> GraphModule:
            graph = lowered.get((variant, point)) if slots == NO_SLOTS else None
            graph = graph or lower(variant.part_of(variant.recording_at(point)), slots, stacks_results=True)
            kept = [True] * whole + [name in changing for name in assigned]
            order_updates(graph.graph, kept, [False] * whole + [changing.get(name, False) for name in assigned])
            return graph

        def encode(graph: GraphModule) -> Encoded:
            return self._program.encode(graph, variant.part, slots)

        cheap = [point for point in points if (variant, point) in lowered]
        for own, encoded in Resizer(self._program, lower_at, encode, cheap).merge(points):
            number = len(self._program.variants)
            if number == MAX_VARIANTS:
                raise too_many_shapes()
            self._selections.update(((variant, point), (number, row)) for row, point in enumerate(own))
            self._program.variants.append(self._with_assignment(encoded, variant, changing))

    def _with_assignment(self, encoded: Encoded, variant: Variant, changing: Mapping[str, bool]) -> Encoded:
        """Returns a graph that stores its results in the variables, and returns the metrics with their names."""
        prefix, recording = self._program.prefix, variant.part
        metrics, *values = encoded.results
        tensors = {name: values.pop(0) for name in recording.results if name in self._tensors}
        numbers = [name for name in recording.results if name not in tensors]
        variables = [value_name(name) for name in recording.assigned if name in changing]
        names = np.frombuffer("\n".join([variant.phase, *numbers]).encode(), np.uint8)
        assignment = onnx.node("idlemesh.Assign", [metrics, *variables, *values], [prefix + "assigned"])
        results = [prefix + "assigned", self._program.constants.add(prefix + "metric names", names)]
        for name in self._tensors:
            results.append(tensors.get(name) or self._program.constants.add("no tensor", np.zeros(0, np.float32)))
        return Encoded([*encoded.nodes, assignment], results)

    def _remaining_inputs(
        self, uses: Mapping[Use, Use], slots: Mapping[Variant, Slots], seed: int
    ) -> Iterator[dict[str, Array]]:
        """Yields each sample's inputs besides its batch: the choice of its graph and seed, and its varying numbers."""
        has_values = any(own.size for own in slots.values())
        with progress_bar(True, desc="writing", total=len(self.samples), unit="step", leave=False) as bar:
            for stream, (use, values) in zip(self._streams, self._uses):
                variant, point, _ = uses[use]
                graph, row = self._selections[variant, point]
                inputs = selection(graph, seed, stream, row)
                if has_values:
                    inputs[HOST_VALUES] = variant.host_values.vector(values, slots[variant])
                yield inputs
                bar.update()

    def _declare(self, variable: Variable, initial: StateFile | torch.Tensor | None) -> None:
        """Declares a variable whose initial value is in an earlier job's file, is a tensor, or else is zero."""
        saved_as = self._saved_name(variable)
        first: Array | torch.Tensor | onnx.StoredTensor | Sequence[int]
        if isinstance(initial, StateFile):
            first = initial.locate(variable.name, variable.shape, to_numpy(torch.empty(0, dtype=variable.dtype)).dtype)
        elif initial is not None and not _is_zero(initial):
            first = initial
        elif variable.dtype.is_floating_point:
            first = variable.shape
        else:
            first = to_numpy(torch.zeros(variable.shape, dtype=variable.dtype))
        self._program.declare(variable.name, saved_as, first, variable.dtype)


def _place_among(variant: Variant, others: Sequence[Variant]) -> tuple[Variant, Point] | None:
    """Returns one of the other variants whose pattern describes a variant's recording, and that recording's point."""
    recording = variant.recording
    sizes = tuple(size for x in recording.inputs if x.source == "batch" for size in x.layout.shape)
    for other in others:
        if (other.split, other.is_first_rank) != (variant.split, variant.is_first_rank):
            continue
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
    if not variable.dtype.is_floating_point:
        return False
    if variable.originals is None:
        return variable.in_optimizer
    extremes = (extreme for tensor in variable.originals for extreme in tensor.detach().aminmax())
    return isinstance(variable.originals[0], torch.nn.Parameter) or all(abs(x) < _LARGEST_CHECKED for x in extremes)
