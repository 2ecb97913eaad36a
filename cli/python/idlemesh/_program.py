"""Builds one ONNX model from the traces of a module for each shape of batch."""

from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

import numpy as np
import torch

from . import _onnx as onnx
from ._encode import SEED, Encoded, encode
from ._errors import Unsupported
from ._trace import trace
from ._tree import Array, Structure, to_numpy

# The first axis of this input selects a trace, and the second whether the epilogue runs. The input has no elements, so
# the choice is made once for each shape.
VARIANT = "variant"
RESULT = "result"  # the name under which the epilogue reads the variant's only result
MAX_VARIANTS = 500  # The runner allows 1,024 subgraphs, and each variant takes two.


class _Caller(torch.nn.Module):
    """Lets functional_call run any function of a module."""

    def __init__(self, model: torch.nn.Module) -> None:
        super().__init__()
        self.model = model

    def forward(self, function: Callable[..., Any], batch: Any) -> Any:
        return function(self.model, batch)


def value_name(tensor_name: str) -> str:
    """Returns the name that a parameter or a buffer has in the graph."""
    return "tensor " + tensor_name


class Program:
    """The traces of a module. All of them take tensors of the same types, and return the same number of results."""

    def __init__(self, model: torch.nn.Module, directory: Path) -> None:
        self.model, self.directory = model, directory
        self.constants = onnx.Initializers(directory)
        self.tensors: dict[str, torch.Tensor] = {**dict(model.named_parameters()), **dict(model.named_buffers())}
        self._slots = self._find_slots()
        self.variants: list[Encoded] = []
        self.variables: dict[str, str] = {}  # maps the name of each to that of its initial value
        self.nodes: list[bytes] = []  # that precede the variants
        self.epilogue: Encoded | None = None  # follows the variant in the samples that ask for it
        self._keys: list[Any] = []
        self._types: dict[str, Any] = {}

    def _find_slots(self) -> dict[str, str]:
        """Maps each attribute of a _Caller that holds a tensor to the tensor's name.

        A module that is used twice appears once. With both of its paths, as tie_weights gives them, functional_call
        would leave the trace's fake tensors in the user's model.
        """
        names = {tensor: name for name, tensor in self.tensors.items()}
        return {
            slot: names[tensor]
            for path, module in self.model.named_modules(prefix="model")
            for members in (module.named_parameters, module.named_buffers)
            for slot, tensor in members(path, recurse=False, remove_duplicate=False)
        }

    def find(self, key: Any) -> int | None:
        """Returns the number of the variant with this key."""
        return self._keys.index(key) if key in self._keys else None

    def add(
        self,
        key: Any,
        function: Callable[[Any, Any], Any],
        batch: tuple[Sequence[Any], Structure],
        finish: Callable[[Any, Mapping[str, torch.Tensor]], list[Any]],
    ) -> Encoded:
        """Traces function(model, batch) as the next variant. finish turns its value and the module's tensors into results."""
        if len(self.variants) == MAX_VARIANTS:
            raise Unsupported(
                f"the batches have more than {MAX_VARIANTS} combinations of shapes and of values that are no tensors; "
                "pad them to a few sizes, and leave out names and other text"
            )
        examples, structure = [torch.as_tensor(x).detach().clone() for x in batch[0]], batch[1]
        names = list(self.tensors)

        def flat(*tensors: torch.Tensor) -> list[Any]:
            own = dict(zip(names, tensors))
            prefixed = {slot: own[name] for slot, name in self._slots.items()}
            args = (function, structure.fill(tensors[len(names) :]))
            results = finish(torch.func.functional_call(_Caller(self.model), prefixed, args, tie_weights=False), own)
            with torch.no_grad():  # functional_call stores what the module has assigned to its buffers.
                replaced = {n: prefixed["model." + n].clone() for n in names if prefixed["model." + n] is not own[n]}
                for name, value in replaced.items():
                    own[name].copy_(value)
            return results

        graph = trace(flat, [*self.tensors.values(), *examples])
        inputs = [*map(value_name, names), *(f"x{i}" for i in range(len(examples)))]
        variant = encode(graph, inputs, f"{len(self.variants)} ", self.constants)
        variant.assigned = {name: value for name, value in variant.assigned.items() if name in inputs[: len(names)]}
        self.variants.append(variant)
        self._keys.append(key)
        return variant

    def sample(
        self, variant: int, tensors: Sequence[Any], seed: int, step: int, epilogue: bool = False, /, **more: Array
    ) -> dict[str, Array]:
        """Returns the model's inputs for a batch."""
        inputs = {f"x{i}": to_numpy(x) for i, x in enumerate(tensors)} | more
        inputs[VARIANT], inputs[SEED] = (
            np.empty((variant, int(epilogue), 0), np.int64),
            np.array([seed, step], np.int64),
        )
        types = {name: array.dtype for name, array in inputs.items()}
        if self._types and types != self._types:
            raise Unsupported(f"all batches must have the same number and types of tensors, but number {step} differs")
        self._types = types
        return inputs

    def add_variable(self, name: str, initial: Array | Sequence[int]) -> None:
        """Makes a tensor part of the state. It starts from an array, or from zeros of a shape."""
        if name in self.variables:
            return
        self.variables[name] = "initial " + name
        if isinstance(initial, np.ndarray):
            self.constants.add(self.variables[name], initial)
        else:
            self.nodes.append(onnx.node("aten.zeros", [], [self.variables[name]], shape=list(initial)))
        self.nodes.append(onnx.node("idlemesh.Variable", [self.variables[name]], [value_name(name)], name))

    def save(self, outputs: Sequence[str]) -> Path:
        """Writes the model, whose outputs are the results of the variant that the input selects."""
        for name, tensor in self.tensors.items():
            if name not in self.variables:
                self.constants.add(value_name(name), to_numpy(tensor))
        nodes = [*self.nodes, onnx.node("Shape", [VARIANT], ["chosen"], end=1)]
        results = [self.constants.number(0.0)] * len(outputs)
        final = [RESULT] if self.epilogue else list(outputs)
        for i, variant in enumerate(self.variants):
            earlier, last = results, i == len(self.variants) - 1
            results = final if last else [f"result {i}.{k}" for k in range(len(outputs))]
            nodes.append(onnx.node("Equal", ["chosen", self.constants.number(i)], [f"is {i}"]))
            branches = {
                "then_branch": onnx.graph(variant.nodes, variant.results),
                "else_branch": onnx.graph([], earlier),
            }
            nodes.append(onnx.node("If", [f"is {i}"], results, f"trace {i}", **branches))
        if self.epilogue:
            run, skip = onnx.graph(self.epilogue.nodes, self.epilogue.results), onnx.graph([], final)
            nodes += [
                onnx.node("Shape", [VARIANT], ["epilogues"], start=1, end=2),
                onnx.node("Equal", ["epilogues", self.constants.number(1)], ["has epilogue"]),
                onnx.node("If", ["has epilogue"], outputs, "epilogue", then_branch=run, else_branch=skip),
            ]
        path = self.directory / "model.onnx"
        onnx.save(path, onnx.graph(nodes, outputs, self._types, list(self.constants.tensors.values())))
        return path


def key_of(tensors: Sequence[Any], structure: Structure) -> Any:
    """Returns what two batches must share to use one trace."""
    return structure, [(tuple(x.shape), x.dtype) for x in tensors]
