"""Traces the networks of a pipeline, each once for each combination of shapes."""

import functools
import hashlib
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
from ..traced_model import call_module, check_inference


@dataclass(eq=False)
class Trace:
    """The recording of a module for one combination of shapes."""

    component: "Component"
    module: torch.nn.Module
    batch: Batch
    recording: Recording
    structure: Structure
    before: Snapshot
    """The network's objects at the time of the call."""

    @functools.cached_property
    def layouts(self) -> list[Layout]:
        """The layout of each result."""
        return [dense_layout(self.recording.layouts[n].empty()) for n in self.recording.results.values()]


class Component:
    """One of a pipeline's networks, such as its denoiser."""

    def __init__(self, name: str, module: torch.nn.Module, compare: bool) -> None:
        self.module = module
        self.state = State({name: module})
        self._name, self._compares = name, compare
        self._tracer = Tracer(self.state)
        self._traces: dict[Hashable, Trace] = {}
        self._compared: set[int] = set()  # the IDs of modules
        self._structure = flatten(None)[1]  # of the last call's result
        self._look()

    def _look(self) -> None:
        """Takes note of the network's objects. A pipeline changes them to apply the scale of a LoRA, for example."""
        self._objects = self.state.backup()
        self._fingerprint = hashlib.sha256(repr(self._objects.leaves).encode()).digest()

    def trace(self, module: torch.nn.Module, arguments: Any) -> Trace:
        """Returns the trace for a call of the network or of a part."""
        tensors, structure = flatten(arguments)
        shapes = Batch([torch.as_tensor(x) for x in tensors], structure).key()
        if shapes is None:
            refuse(f"an argument of {self._name} is neither a tensor nor a number or a text, in")
        if not self._objects.is_current():
            self._look()
        key = id(module), shapes, self._fingerprint
        if key not in self._traces:
            self._traces[key] = self._record(module, Batch([_stand_in(torch.as_tensor(x)) for x in tensors], structure))
        return self._traces[key]

    def _call(self, module: torch.nn.Module, arguments: Any) -> dict[str, torch.Tensor]:
        args, kwargs = arguments
        results, self._structure = call_module(functools.partial(module, *args), kwargs)
        return results

    def _record(self, module: torch.nn.Module, batch: Batch) -> Trace:
        with torch.random.fork_rng(devices=[]), self.state.borrowed():
            recorder = self._tracer.new_recorder()
            self._tracer.record(recorder, functools.partial(self._call, module), batch, nullcontext())
            recording = recorder.finish()
            check_inference(recording, self.state)
        if recording.draws:
            raise Unsupported(f"{self._name} draws random numbers, as dropout does in training; call its method eval()")
        recording.assigned = {}  # Attributes that hold results, such as caches, stay on the mesh.
        return Trace(self, module, batch, recording, self._structure, self._objects)

    def lower(self, trace: Trace, used: Collection[int]) -> tuple[GraphModule, Recording]:
        """Returns the graph for some results of a trace. The first of each module is compared with eager PyTorch."""
        results = {name: number for i, (name, number) in enumerate(trace.recording.results.items()) if i in used}
        recording = replace(trace.recording, results=results)
        graph = lower(recording, NO_SLOTS, stacks_results=False)
        if self._compares and id(trace.module) not in self._compared:
            self._compared.add(id(trace.module))
            self._compare(trace, graph, recording)
        return graph, recording

    def _compare(self, trace: Trace, graph: GraphModule, recording: Recording) -> None:
        state, function = self.state, functools.partial(self._call, trace.module)
        with state.borrowed():
            comparison = Comparison(state, trace.before, state.random_state(), function, trace.batch, recording)
            comparison.run(graph, stacks_results=False)


def _stand_in(tensor: torch.Tensor) -> torch.Tensor:
    """Returns plausible elements for an argument, with which a graph can be compared with eager PyTorch."""
    if not is_stale(tensor):
        return tensor.detach().to("cpu", copy=True, memory_format=torch.contiguous_format)
    if tensor.is_floating_point():
        return torch.randn(tensor.shape, generator=torch.Generator().manual_seed(0)).to(tensor.dtype)
    return torch.ones(tensor.shape, dtype=tensor.dtype)
