"""Traces a module's forward pass for map."""

from collections.abc import Callable, Hashable, Mapping
from contextlib import nullcontext
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import torch

from .._base.errors import InvalidInput, Unsupported, warn
from .._base.source import describe
from .._base.tree import Array, Structure, flatten
from .._capture.function import Batch, Tracer
from .._capture.journal import changed_names
from .._capture.recording import Recording
from .._capture.scalars import digest
from .._capture.state import State
from .._compile.compare import Comparison
from .._compile.program import Program, batch_inputs, require_room, selection
from .._compile.replay import NO_SLOTS, lower
from .._format.precision import Precision
from .._ops.aten import DATA_DEPENDENT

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

    def __init__(self, model: Any, directory: Path, compare: bool = True, precision: Precision = "float32") -> None:
        if not isinstance(model, torch.nn.Module):
            raise InvalidInput(f"expected a module, a pipeline or the path of an ONNX file, not {type(model).__name__}")
        self._model, self._compares = model, compare
        self._state = State({"": model})
        self._tracer, self._program = Tracer(self._state), Program(directory, self._state.variables, precision)
        self._by_batch: dict[Hashable, _Result] = {}
        self._by_graph: dict[Hashable, _Result] = {}
        self._last = Recording()
        self._structure = flatten(None)[1]  # of the last call's result
        self._seed, self._count = int(torch.randint(2**31, ())), 0

    def prepare(self, batch: Any) -> tuple[dict[str, Array], Any, int]:
        own = Batch.of(batch)
        key = own.key()
        result = self._by_batch.get(key) or self._trace(own)
        if key is not None:
            self._by_batch[key] = result
        self._count += 1
        inputs = batch_inputs(own.tensors) | selection(result.variant, self._seed, self._count)
        if self._program.types and inputs.keys() != self._program.types.keys():
            raise Unsupported(
                f"all batches must have the same number and types of tensors, but number {self._count} differs"
            )
        self._program.note_types(inputs)
        return inputs, result, result.bytes

    def file(self) -> Path:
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

    def _trace(self, batch: Batch) -> _Result:
        state = self._state
        generator = torch.get_rng_state()
        with state.borrowed():
            before, random = state.backup(), state.random_state()
            recording = self._record(batch)
            structure = self._structure
            self._check(recording, structure)
            frozen = ["a random number"] if random.has_advanced() else self._carried(batch, recording)
            recording.assigned = {}  # Attributes that hold results, such as caches, stay on the mesh.
            key = _contents(recording), repr(structure)
            if key not in self._by_graph:
                require_room(self._by_graph, self._last, recording)
                graph = lower(recording, NO_SLOTS, stacks_results=False)
                if self._compares and not self._by_graph and not frozen:
                    Comparison(state, before, random, self._call, batch, recording).run(graph, stacks_results=False)
                self._program.add(graph, recording, NO_SLOTS)
                layouts = [recording.layouts[number] for number in recording.results.values()]
                size = sum(4 * torch.Size(layout.shape).numel() for layout in layouts)
                self._by_graph[key] = _Result(len(self._by_graph), structure, [x.dtype for x in layouts], size)
                self._last = recording
        torch.set_rng_state(generator)
        if frozen:
            warn(f"the module uses {', '.join(frozen[:3])}, which changes from call to call but is frozen on the mesh")
        return self._by_graph[key]

    def _check(self, recording: Recording, structure: Structure) -> None:
        check_inference(recording, self._state)
        check_results(recording, structure)
        if self._by_graph and len(recording.results) != len(self._last.results):
            raise Unsupported(_SAME_RESULTS)

    def _carried(self, batch: Batch, first: Recording) -> list[str]:
        """Calls the module twice more, and names what it carries from call to call.

        A cache is no such thing, since the first call fills it and later calls leave it alone.
        """
        state = self._state
        from_batch = first.depending_on_batch()
        second = self._record(batch)
        between = state.view
        third = self._record(batch)
        read = (x.key for x in second.inputs if x.source == "variable" and x.key in first.assigned)
        carried = [name for name in read if first.assigned[name] in from_batch or name in third.assigned]
        carried += changed_names(between.leaves, state.view.leaves)
        if not carried and _contents(second) != _contents(third):
            return ["a Python value"]
        return carried


def call_module(model: Callable[..., Any], batch: Any) -> tuple[dict[str, torch.Tensor], Structure]:
    """Returns the tensors of a module's result for a batch, and everything else."""
    with torch.no_grad():
        if isinstance(batch, Mapping):
            output = model(**batch)
        else:
            output = model(*batch) if isinstance(batch, (tuple, list)) else model(batch)
    tensors, structure = flatten(output)
    return {f"result {i}": torch.as_tensor(tensor) for i, tensor in enumerate(tensors)}, structure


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


def _contents(recording: Recording) -> Hashable:
    return recording.signature(), repr(recording.scalars), tuple(map(digest, recording.constants))
