"""Converts between the batches and results of generate, and a job's files."""

import functools
from collections.abc import Callable, Hashable, Iterator, Mapping
from contextlib import contextmanager, nullcontext
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple

import torch

from ..._base.collector import collecting_rarely
from ..._base.errors import Unsupported
from ..._base.tree import Array, flatten
from ..._capture.environment import OnCPU
from ..._capture.function import Batch, Tracer
from ..._capture.placeholder import Layout, Placeholder
from ..._capture.state import State
from ..._compile.program import Program
from ..._compile.weight_files import WeightFiles
from ..._format.contract import DONE_OUTPUT
from ..._format.precision import Precision
from ..model import PreparedBatch
from ..module_traces import ModuleTraces, Recorded
from ..traced_model import check_inference, is_full, refuse_float64
from ..weights import Weights
from .comparison import Reference
from .inputs import Inputs
from .program import TOKENS, StepGraphs, script_of
from .request import Request, arguments_of, finish, language_model, prepare
from .steps import Decoding, append, decode, prefill

_Forward = Callable[..., tuple[torch.Tensor, Decoding]]


class _Graph(NamedTuple):
    number: int
    state: Decoding
    """The state after the step, without elements."""


class TracedGeneration:
    """Adapts a language model's generate to the protocol Model."""

    def __init__(
        self,
        model: Any,
        arguments: Mapping[str, Any],
        generator: torch.Generator,
        directory: Path,
        compare: bool,
        precision: Precision,
        trace_every_step: bool = False,
    ) -> None:
        refuse_float64("the model", model)
        self._model, self._core = model, language_model(model)
        self._arguments, self._generator, self._compares = arguments, generator, compare
        self._state = State({"": model})
        self._tracer, self._weights = Tracer(self._state), Weights(trace_every_step)
        self._traces = ModuleTraces[_Graph]("the model", self._state, trace_every_step)
        self._program = Program(directory, self._weights.variables, precision, files=WeightFiles(model.modules))
        self.locations = self._program.locations
        self._graphs = StepGraphs(self._program)
        self._numbers: dict[Hashable, int] = {}
        self._pads = True
        self._compared_capacity = 0

    def prepare(self, batch: Any) -> PreparedBatch:
        """Returns a batch as a script of one prefill and its decoding steps, whose graphs it traces if need be."""
        arguments = arguments_of(self._model, batch, self._arguments)
        request = prepare(self._model, arguments)
        with torch.random.fork_rng(devices=[]), collecting_rarely():
            if self._compares:
                self._compare(arguments, request)
            inputs = Inputs(self._core, request, self._pads)
            first = self._graph(prefill, request, (inputs.step(0), inputs.prompt))
            later = self._graph(decode, request, (inputs.step(1),), first.state) if inputs.count > 1 else first
        script = script_of(inputs, first.number, later.number, self._generator)
        hint = arguments, replace(request, inputs={}, encoder_inputs={})
        return PreparedBatch(script, hint, 4 * first.state.tokens.numel())

    def is_full(self) -> bool:
        return is_full(self._program, self._weights)

    def file(self) -> Path:
        with torch.random.fork_rng(devices=[]), collecting_rarely():
            self._traces.audit()
        self._weights.audit()
        return self._graphs.save()

    def restore(self, outputs: Mapping[str, Array], hint: Any) -> Any:
        arguments, request = hint
        tokens = request.trimmed(torch.from_numpy(outputs[TOKENS]))
        return finish(self._model, arguments, tokens.to(request.prompt.device))

    @contextmanager
    def _refusing(self) -> Iterator[None]:
        """Explains an error of the model's code, which was not written for a cache of a fixed length."""
        try:
            yield
        except Exception as e:
            cause = str(e) if isinstance(e, Unsupported) else f"with a KV cache of a fixed length, it raises {e!r}"
            raise Unsupported(f"{type(self._core).__name__} cannot generate on the mesh: {cause}") from e

    def _compare(self, arguments: Mapping[str, Any], request: Request) -> None:
        """Compares the steps with the model's own loop, and stops padding prompts if they agree only without padding.

        It compares again whenever the cache gets longer, since a model may derive a window from that length.
        """
        capacity = Inputs(self._core, request, self._pads).capacity
        if capacity <= self._compared_capacity:
            return
        with self._state.borrowed(), OnCPU():
            reference = Reference(self._model, arguments)
            with self._refusing():
                try:
                    reference.compare(self._pads, capacity)
                except Unsupported:
                    self._pads = False
                    reference.compare(self._pads, capacity)
        self._compared_capacity = capacity

    def _graph(self, forward: _Forward, request: Request, data: tuple[Any, ...], *state: Decoding) -> _Graph:
        """Returns the graph of the prefill, or of a decode step, which also gets the state of the step before."""
        batch = Batch(*flatten((*data, *state)), is_readable=not state, is_internal=True)
        choice = tuple(x.key() for x in request.processors), request.samples, request.end_tokens, request.pad_token
        record = functools.partial(self._record, forward, request)
        return self._traces.get((forward, choice), batch, record, functools.partial(self._add, len(flatten(data)[0])))

    def _record(self, forward: _Forward, request: Request, batch: Batch) -> Recorded:
        """Records one step of generation, whose results are the new state's tensors and whether all rows have ended."""
        structures = []

        def step(arguments: Any) -> dict[str, torch.Tensor]:
            state = append(request, arguments[0], *forward(self._core, *arguments))
            tensors, structure = flatten(state)
            structures.append(structure)
            return {str(i): x for i, x in enumerate(tensors)} | {DONE_OUTPUT: state.finished.amin()}

        with self._state.borrowed(), self._state.undoing(), self._refusing(), torch.no_grad():
            recorder = self._tracer.new_recorder()
            self._tracer.record(recorder, step, batch, nullcontext())
            recording = recorder.finish()
            check_inference(recording, self._state)
            for name, number in recording.assigned.items():
                if number in recording.depending_on_batch():
                    raise Unsupported(f"it keeps {name} outside its cache")
        recording.assigned = {}
        return Recorded(recording, structures[0])

    def _add(self, from_data: int, recorded: Recorded) -> _Graph:
        recording = self._weights.bind(recorded.recording, self._state.variables)
        key = Recorded(recording, recorded.structure).contents()
        if key not in self._numbers:
            self._numbers[key] = self._graphs.add(recording, from_data)
            self._program.write_weights()
        layouts = (recording.layouts[number] for number in recording.results.values())
        state = recorded.structure.fill([Placeholder(Layout.of_shape(x.shape, x.dtype), object()) for x in layouts])
        return _Graph(self._numbers[key], state)
