"""Traces the networks of a pipeline, each once for each combination of shapes."""

import functools
from collections.abc import Collection, Hashable
from contextlib import nullcontext
from dataclasses import dataclass, replace
from typing import Any

import torch
from torch.fx import GraphModule

from ..._base.errors import Unsupported
from ..._base.tree import Structure, flatten
from ..._capture.function import Batch, Tracer, dense_layout
from ..._capture.placeholder import Layout, is_stale, refuse
from ..._capture.recording import Recording
from ..._capture.snapshot import Snapshot
from ..._capture.state import State
from ..._compile.compare import Comparison
from ..._compile.replay import NO_SLOTS, lower
from ..module_traces import ModuleTraces, Recorded
from ..traced_model import call_module, check_inference, refuse_float64
from ..weights import Weights


@dataclass(eq=False)
class Trace:
    """The recording of a module for one combination of shapes."""

    component: "Component"
    module: torch.nn.Module
    batch: Batch
    recording: Recording
    bound: Recording
    """The same recording, with each weight named after the value that it had at the call; see weights.py."""
    structure: Structure
    before: Snapshot
    """The network's objects at the time of the call."""

    @functools.cached_property
    def layouts(self) -> list[Layout]:
        """The layout of each result."""
        return [dense_layout(self.recording.layouts[n].empty()) for n in self.recording.results.values()]


class Component:
    """One of a pipeline's networks, such as its denoiser."""

    def __init__(
        self, name: str, module: torch.nn.Module, weights: Weights, compare: bool, trace_every_step: bool
    ) -> None:
        refuse_float64(name, module)
        self.module = module
        self.state = State({name: module})
        self._name, self._compares = name, compare
        self._tracer = Tracer(self.state)
        self._weights = weights
        self.traces = ModuleTraces[Trace](name, self.state, trace_every_step)
        self._by_contents: dict[Hashable, Trace] = {}
        self._compared: set[int] = set()  # This has the IDs of the modules that were compared.
        self._structure = flatten(None)[1]  # This is the structure of the last call's result.

    def trace(self, module: torch.nn.Module, arguments: Any) -> Trace:
        """Returns the trace for a call of the network or of a part."""
        tensors, structure = flatten(arguments)
        batch = Batch([torch.as_tensor(x) for x in tensors], structure)
        if batch.kind() is None:
            refuse(f"an argument of {self._name} is neither a tensor nor a number or a text, in")
        record = functools.partial(self._record, module)
        return self.traces.get(id(module), batch, record, functools.partial(self._trace_of, module, batch))

    def _trace_of(self, module: torch.nn.Module, batch: Batch, recorded: Recorded) -> Trace:
        recording, structure, _ = recorded
        bound = self._weights.bind(recording, self.state.variables)
        key = id(module), Recorded(bound, structure).contents()
        if key not in self._by_contents:
            example = Batch([_stand_in(x) for x in batch.tensors], batch.structure)
            self._by_contents[key] = Trace(self, module, example, recording, bound, structure, self.state.backup())
        return self._by_contents[key]

    def _call(self, module: torch.nn.Module, arguments: Any) -> dict[str, torch.Tensor]:
        args, kwargs = arguments
        results, self._structure = call_module(functools.partial(module, *args), kwargs)
        return results

    def _record(self, module: torch.nn.Module, batch: Batch) -> Recorded:
        batch = Batch([torch.empty(x.shape, dtype=x.dtype, device="meta") for x in batch.tensors], batch.structure)
        with torch.random.fork_rng(devices=[]), self.state.borrowed():
            recorder = self._tracer.new_recorder()
            self._tracer.record(recorder, functools.partial(self._call, module), batch, nullcontext())
            recording = recorder.finish()
            check_inference(recording, self.state)
        if recording.draws:
            raise Unsupported(f"{self._name} draws random numbers, as dropout does in training; call its method eval()")
        recording.assigned = {}  # Attributes that hold results, such as caches, stay on the mesh.
        return Recorded(recording, self._structure)

    def lower(self, trace: Trace, used: Collection[int]) -> tuple[GraphModule, Recording]:
        """Returns the graph for some results of a trace. The first of each module is compared with eager PyTorch."""
        results = {name: number for i, (name, number) in enumerate(trace.recording.results.items()) if i in used}
        recording = replace(trace.recording, results=results)
        graph = lower(recording, NO_SLOTS, stacks_results=False, rounds=False)
        if self._compares and id(trace.module) not in self._compared:
            self._compared.add(id(trace.module))
            self._compare(trace, graph, recording)
        return graph, replace(trace.bound, results=results)

    def _compare(self, trace: Trace, graph: GraphModule, recording: Recording) -> None:
        state, function = self.state, functools.partial(self._call, trace.module)
        with state.borrowed():
            comparison = Comparison(
                state, trace.before, state.random_state(), function, trace.batch, recording, subject=self._name
            )
            comparison.run(graph, stacks_results=False)


def _stand_in(tensor: torch.Tensor) -> torch.Tensor:
    """Returns plausible elements for an argument, with which a graph can be compared with eager PyTorch."""
    if not is_stale(tensor):
        return tensor.detach().to("cpu", copy=True, memory_format=torch.contiguous_format)
    if tensor.is_floating_point():
        return torch.randn(tensor.shape, generator=torch.Generator().manual_seed(0)).to(tensor.dtype)
    return torch.ones(tensor.shape, dtype=tensor.dtype)
