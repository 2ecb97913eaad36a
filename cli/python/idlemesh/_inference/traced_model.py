"""Traces a module's forward pass for map."""

import functools
from collections.abc import Callable, Hashable, Mapping
from contextlib import nullcontext
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import torch

from .._base.errors import InvalidInput, Unsupported, listed
from .._base.source import describe
from .._base.tree import Array, Structure, flatten
from .._capture.function import Batch, Tracer
from .._capture.opaque import Watch
from .._capture.recording import Recording
from .._capture.side_effects import changed_names, difference
from .._capture.snapshot import RandomState, Snapshot
from .._capture.state import State
from .._compile.compare import Comparison, warn_skipped
from .._compile.program import MAX_VARIANTS, Program, batch_inputs, require_room, selection
from .._compile.replay import NO_SLOTS, lower
from .._compile.weight_files import WeightFiles
from .._format.precision import Precision
from .._ops.aten import DATA_DEPENDENT
from .model import PreparedBatch
from .module_traces import ModuleTraces, Recorded
from .weights import Weights

_MAX_REPLACED_BYTES = 256 << 20
_SPARE_VARIANTS = 50  # One item of a pipeline can add many.
_SAME_RESULTS = "the module must return at least one tensor, and equally many for all batches"


@dataclass
class _Result:
    """What a variant returns."""

    variant: int
    structure: Structure
    types: list[torch.dtype]
    bytes: int


class TracedModel:
    """Converts between a module's arguments and results, and a job's files."""

    def __init__(
        self,
        model: Any,
        directory: Path,
        compare: bool = True,
        precision: Precision = "float32",
        trace_every_step: bool = False,
    ) -> None:
        if not isinstance(model, torch.nn.Module):
            raise InvalidInput(f"expected a module, a pipeline or the path of an ONNX file, not {type(model).__name__}")
        self._model, self._compares = model, compare
        self._state = State({"": model})
        self._tracer, self._weights = Tracer(self._state), Weights(trace_every_step)
        self._program = Program(directory, self._weights.variables, precision, files=WeightFiles(model.modules))
        self.locations = self._program.locations
        self._traces = ModuleTraces[_Result]("the module", self._state, trace_every_step)
        self._by_graph: dict[Hashable, _Result] = {}
        self._last = Recording()
        self._structure = flatten(None)[1]  # This is the structure of the last call's result.
        self._stores_tensors = False  # This is true if the last recorded call has stored a tensor in the module.
        self._irreversible: list[str] = []  # The last recorded call has changed these opaque objects.
        self._seed, self._count = int(torch.randint(2**31, ())), 0

    def prepare(self, batch: Any) -> PreparedBatch:
        own = Batch.of(batch, is_readable=True)
        result = self._traces.get("forward", own, self._record_alone, functools.partial(self._result_of, own))
        self._count += 1
        inputs = batch_inputs(own.tensors) | selection(result.variant, self._seed, self._count)
        if self._program.types and inputs.keys() != self._program.types.keys():
            raise Unsupported(
                f"all batches must have the same number and types of tensors, but number {self._count} differs"
            )
        self._program.note_types(inputs)
        return PreparedBatch(inputs, result, result.bytes)

    def is_full(self) -> bool:
        return is_full(self._program, self._weights)

    def file(self) -> Path:
        self._traces.audit()
        self._weights.audit()
        return self._program.save([f"y{i}" for i in range(len(self._last.results))])

    def restore(self, outputs: Mapping[str, Array], hint: Any) -> Any:
        return hint.structure.fill([torch.from_numpy(outputs[f"y{i}"]).to(t) for i, t in enumerate(hint.types)])

    def _call(self, batch: Any) -> dict[str, torch.Tensor]:
        results, self._structure = call_module(self._model, batch)
        return results

    def _record(self, batch: Batch) -> Recording:
        recorder = self._tracer.new_recorder()
        self._tracer.record(recorder, self._call, batch, nullcontext())
        return recorder.finish()

    def _record_alone(self, batch: Batch) -> Recorded:
        """Records a call, and undoes it. The result can redo what the call has done to Python values."""
        state = self._state
        with state.borrowed(), state.undoing():
            before, random = state.view, state.random_state()
            watch = Watch(before.snapshot)
            recording = self._record(batch)
            self._check(recording, self._structure)
            self._stores_tensors = bool(recording.assigned)
            self._irreversible = watch.changes()
            # A tensor that the call has stored has no elements on the client, so it must be undone. The call's other
            # changes are undone with it, because they may describe that tensor, as the length of a cache does.
            keeps_objects = not self._stores_tensors and bool(difference(before.leaves, state.view.leaves))
            redo = None
            if keeps_objects or random.has_advanced():
                redo = functools.partial(_redo, state.backup() if keeps_objects else None, state.random_state())
        recording.assigned = {}
        return Recorded(recording, self._structure, redo)

    def _result_of(self, batch: Batch, recorded: Recorded) -> _Result:
        """Returns the variant for a recording with the present weights, which it adds if it is new."""
        recording = self._weights.bind(recorded.recording, self._state.variables)
        key = Recorded(recording, recorded.structure).contents()
        if key in self._by_graph:
            return self._by_graph[key]
        require_room(self._by_graph, self._last, recording)
        graph = lower(recording, NO_SLOTS, stacks_results=False)
        if self._stores_tensors:
            self._require_only_caches(batch)
        if self._compares and not self._by_graph:
            self._compare(batch, recorded.recording, graph)
        self._program.add(graph, recording, NO_SLOTS)
        self._program.write_weights()
        layouts = [recording.layouts[number] for number in recording.results.values()]
        size = sum(4 * torch.Size(layout.shape).numel() for layout in layouts)
        self._by_graph[key] = _Result(len(self._by_graph), recorded.structure, [x.dtype for x in layouts], size)
        self._last = recording
        return self._by_graph[key]

    def _compare(self, batch: Batch, recording: Recording, graph: torch.fx.GraphModule) -> None:
        if self._irreversible:
            warn_skipped(f"the module changes {self._irreversible[0]}, which cannot be set back")
            return
        state = self._state
        with state.borrowed(), state.undoing():
            comparison = Comparison(state, state.backup(), state.random_state(), self._call, batch, recording)
            comparison.run(graph, stacks_results=False)

    def _check(self, recording: Recording, structure: Structure) -> None:
        check_inference(recording, self._state)
        check_results(recording, structure)
        if self._by_graph and len(recording.results) != len(self._last.results):
            raise Unsupported(_SAME_RESULTS)

    def _require_only_caches(self, batch: Batch) -> None:
        """Refuses a module that stores a tensor in itself, unless no call's result depends on the earlier calls."""
        with self._state.borrowed(), self._state.undoing():
            carried = self._irreversible or self._carried(batch)
        if carried:
            raise Unsupported(
                f"the module stores a tensor and carries {listed(carried)} from call to call, but map runs each batch "
                "by itself; pass such state in the batch and return it, or use idlemesh.loop"
            )

    def _carried(self, batch: Batch) -> list[str]:
        """Calls the module three times, and names what it carries from call to call.

        A cache does not count, if the first call fills it without using the batch and later calls leave it alone.
        """
        state = self._state
        first = self._record(batch)
        from_batch = first.depending_on_batch()
        second = self._record(batch)
        between, random = state.view, state.random_state()
        third = self._record(batch)
        read = (x.key for x in second.inputs if x.source == "variable" and x.key in first.assigned)
        carried = [name for name in read if first.assigned[name] in from_batch or name in third.assigned]
        carried += changed_names(between.leaves, state.view.leaves)
        differs = len({Recorded(x, self._structure).contents() for x in (second, third)}) > 1
        if not carried and differs and not random.has_advanced():
            return ["a value that the package cannot see"]
        return carried


def _redo(objects: Snapshot | None, random: RandomState) -> None:
    if objects is not None:
        objects.restore()
    with torch.random.fork_rng(devices=[]):  # The mesh draws the numbers that PyTorch's generator would.
        random.restore()


def call_module(model: Callable[..., Any], batch: Any) -> tuple[dict[str, torch.Tensor], Structure]:
    """Returns the tensors of a module's result for a batch, and everything else."""
    with torch.no_grad():
        if isinstance(batch, Mapping):
            output = model(**batch)
        else:
            output = model(*batch) if isinstance(batch, (tuple, list)) else model(batch)
    tensors, structure = flatten(output)
    return {f"result {i}": torch.as_tensor(tensor) for i, tensor in enumerate(tensors)}, structure


def refuse_float64(name: str, module: torch.nn.Module) -> None:
    """Raises Unsupported for weights of float64, which generation and pipelines would round to float32."""
    if any(weight.dtype == torch.float64 for weight in module.parameters()):
        raise Unsupported(f"{name} has weights of float64, but would compute in float32; call its method float()")


def check_inference(recording: Recording, state: State) -> None:
    """Refuses a call on which later ones would depend, or whose path depends on a random number."""
    for name in recording.assigned:
        if state.variables[name].originals is not None:
            raise Unsupported(
                f"the module changes {name}, as batch norm does in training; call model.eval()"
                + recording.describe(name)
            )
    if recording.has_host_draws():
        raise Unsupported(DATA_DEPENDENT + describe(recording.draw_location))


def check_results(recording: Recording, structure: Structure) -> None:
    """Refuses a result that cannot come back from the mesh."""
    for leaf in structure.constants():
        if not isinstance(leaf, (bool, int, float, str, type(None))):
            raise Unsupported(
                f"the module returns a {type(leaf).__name__}, but only tensors in tuples, lists and dicts can come "
                "back; for a language model, pass use_cache=False"
            )
    if not recording.results:
        raise Unsupported(_SAME_RESULTS)


def is_full(program: Program, weights: Weights) -> bool:
    """Reports whether a model file has collected so many graphs or replaced weights that it should take no more."""
    return weights.replaced_bytes >= _MAX_REPLACED_BYTES or len(program.variants) >= MAX_VARIANTS - _SPARE_VARIANTS
