"""Writes the files of a training job from its steps."""

from collections.abc import Sequence
from pathlib import Path

import numpy as np
import torch

from . import _onnx as onnx
from ._errors import Unsupported
from ._jobs import progress_bar
from ._journal import JOURNAL, JOURNAL_LABEL, hash_of
from ._optim import ROW_LENGTH
from ._program import HOST_VALUES, HYPERPARAMETERS, Program, batch_inputs, selection, value_name
from ._replay import NO_SLOTS, lower
from ._samples import Samples
from ._scalars import LARGEST_EXACT_INTEGER, Slots
from ._state import Variable
from ._steps import Step, Steps, Variant
from ._tracer import Batch
from ._tree import to_numpy
from ._updates import order_updates

MAX_SAMPLES = 60_000
_OUTPUTS = ("idlemesh.metrics", "idlemesh.metric_names")  # see wasm-examples/onnx/metrics.go
_LARGEST_CHECKED = 1e15  # A tensor that starts with larger elements, such as a mask, is not meant to be finite.


class TrainingJob:
    """The model and the samples of a run. Batches are written as they come, and everything else at the end."""

    def __init__(self, steps: Steps, directory: Path, keeps_gradients: bool) -> None:
        """With keeps_gradients, gradients that are being accumulated are part of the state that comes back."""
        self.samples = Samples(directory / "in")
        self.labels: dict[str, str] = {}
        """The labels that the job must have, once it is saved."""
        self._steps, self._variables = steps, steps.state.variables
        self._program = Program(directory, self._variables)
        self._keeps_gradients = keeps_gradients
        self._taken: list[Step] = []

    def add(self, step: Step, batch: Batch) -> None:
        if len(self._taken) == MAX_SAMPLES:
            raise Unsupported(f"a run has at most {MAX_SAMPLES:,} batches; start another run to continue")
        inputs = batch_inputs(batch.tensors)
        self._program.note_types(inputs)
        self.samples.add(inputs)
        self._taken.append(step)

    def save(self, seed: int) -> Path:
        """Writes the remaining inputs and the model, and returns the model's path."""
        variants = list({step.variant.number: step.variant for step in self._taken}.values())
        slots = [variant.host_values.slots() for variant in variants]
        changing = self._changing(variants)
        with progress_bar(True, desc="tracing", total=len(variants), unit="graph", leave=False) as bar:
            for variant, own in zip(variants, slots):
                self._add_variant(variant, own, changing)
                bar.update()
        self._write_inputs(variants, slots, seed)
        for name in changing:
            self._declare(self._variables[name])

        originals = {v.name: v.paths[0] for v in self._variables.values() if v.originals and not v.is_stacked}
        journal = self._steps.journal.encode(originals, [name for name in changing if name in originals])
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

    def _add_variant(self, variant: Variant, slots: Slots, changing: dict[str, bool]) -> None:
        recording = variant.recording
        graph = variant.graph if slots == NO_SLOTS else None
        graph = graph or lower(recording, slots, stacks_results=True)
        kept = [name in changing for name in recording.assigned]
        order_updates(graph.graph, kept, [changing.get(name, False) for name in recording.assigned])
        encoded = self._program.add(graph, recording, slots)

        prefix = f"{len(self._program.variants) - 1} "
        metrics, *values = encoded.results
        variables = [value_name(name) for name in recording.assigned if name in changing]
        names = np.frombuffer("\n".join([variant.phase, *recording.results]).encode(), np.uint8)
        encoded.nodes.append(onnx.node("idlemesh.Assign", [metrics, *variables, *values], [prefix + "assigned"]))
        encoded.results = [prefix + "assigned", self._program.constants.add(prefix + "metric names", names)]

    def _write_inputs(self, variants: Sequence[Variant], slots: Sequence[Slots], seed: int) -> None:
        numbers = {variant.number: i for i, variant in enumerate(variants)}
        has_rows, has_values = any(step.rows for step in self._taken), any(own.size for own in slots)
        with progress_bar(True, desc="writing", total=len(self._taken), unit="step", leave=False) as bar:
            for sample, step in enumerate(self._taken):
                number = numbers[step.variant.number]
                inputs = selection(number, seed, sample)
                if has_rows:
                    inputs[HYPERPARAMETERS] = np.array(step.rows, np.float32).reshape(-1, ROW_LENGTH)
                if has_values:
                    inputs[HOST_VALUES] = step.variant.host_values.vector(step.values, slots[number])
                self._program.note_types(inputs)
                self.samples.write(sample, inputs)
                bar.update()
        self.samples.fill_gaps(self._program.types)

    def _declare(self, variable: Variable) -> None:
        initial = variable.initial()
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
        if initial is not None:
            self._program.declare(variable.name, saved_as, to_numpy(initial))
        elif variable.dtype.is_floating_point:
            self._program.declare(variable.name, saved_as, variable.shape)
        else:
            self._program.declare(variable.name, saved_as, to_numpy(torch.zeros(variable.shape, dtype=variable.dtype)))


def _must_be_finite(variable: Variable) -> bool:
    if not variable.dtype.is_floating_point or variable.is_gradient:
        return False
    if variable.originals is None:
        return variable.in_optimizer
    extremes = (extreme for tensor in variable.originals for extreme in tensor.detach().aminmax())
    return isinstance(variable.originals[0], torch.nn.Parameter) or all(abs(x) < _LARGEST_CHECKED for x in extremes)
