"""Builds one ONNX model from several recordings. An input of each sample selects the one that runs."""

from collections.abc import Collection, Hashable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import numpy as np
import torch

from .._base.errors import Unsupported
from .._base.progress import progress_bar
from .._base.source import describe
from .._base.tree import Array, to_numpy
from .._capture.recording import Input, Recording
from .._capture.scalars import Slots, digest
from .._capture.state import Variable
from .._format import onnx
from .._format.contract import MODEL_FILE
from .._format.locations import NodeLocations
from .._format.precision import Q8_0, Precision, is_quantized, quantized
from .._lower.encode import SEED, Encoded, calls_of, encode
from .._ops.aten import CHECK, Spec, is_float32, is_integer, live_nodes
from .replay import graph_inputs
from .weight_files import TYPE_NAMES, WeightFiles

# The first axis of this input selects a variant, and the second a row of that variant's sizes. The input has no
# elements, so the choice is made once for each shape.
VARIANT = "variant"
ROW = "row of sizes"  # The value with this name is the length of that second axis.
HYPERPARAMETERS = "hyperparameters"  # This input has the hyperparameters of the fused optimizers.
HOST_VALUES = "host values"  # This input has the scalars and the constants that differ between steps.
MAX_VARIANTS = 500  # The runner allows 1,024 subgraphs, and each variant takes two.
NUMBER = "number of the variant"  # A program's selector computes the value with this name.
_SMALL = 1 << 12  # The runner keeps a constant of at least this many elements on the device.
_BLOCKS = "blocks of "  # This prefix starts the name of a weight's bytes in Q8_0.
_TOO_MANY = f"the job needs more than {MAX_VARIANTS} different graphs"


def value_name(variable: str) -> str:
    """Returns the name that a variable has in the graph."""
    return "tensor " + variable


@dataclass
class Program:
    """A model file that is being built. All its variants return equally many results."""

    directory: Path | None
    """Where the model is saved. A program without one only encodes graphs, and holds their constants."""
    variables: Mapping[str, Variable]
    precision: Precision = "float32"
    variants: list[Encoded] = field(default_factory=list)
    types: dict[str, Any] = field(default_factory=dict)
    """The element type of each input."""
    selector: Sequence[onnx.Node] | None = None
    """The nodes that compute NUMBER. By default, the input VARIANT gives it."""
    data_file: str | None = None
    """The name of one file for all weights. By default, each large one has its own."""
    files: WeightFiles | None = None
    """The user's files, to which the model may refer. Without them, the directory gets all weights."""
    locations: NodeLocations = field(default_factory=NodeLocations)
    _read: set[str] = field(default_factory=set)
    _written: set[str] = field(default_factory=set)
    _nodes: list[onnx.Node] = field(default_factory=list)  # These nodes precede the variants.
    _declared: set[str] = field(default_factory=set)

    def __post_init__(self) -> None:
        self.constants = onnx.Initializers(self.directory, self.data_file)

    @property
    def prefix(self) -> str:
        """The start of the names of the next variant's values."""
        return f"{len(self.variants)} "

    def add(self, graph: torch.fx.GraphModule, recording: Recording, slots: Slots) -> None:
        self.variants.append(self.encode(graph, recording, slots))

    def encode(
        self, graph: torch.fx.GraphModule, recording: Recording, slots: Slots, batch: Sequence[str] | None = None
    ) -> Encoded:
        """Encodes the graph of a recording so that it can be the next variant.

        If batch is given, it has the names of the values that the graph reads as the batch's tensors.
        """
        prefix, rows = self.prefix, []
        names, live = [], live_nodes(graph.graph)
        for x, node in zip(graph_inputs(recording, slots), graph.graph.find_nodes(op="placeholder")):
            if batch is not None and x.source == "batch":
                names.append(batch[x.key])
            else:
                names.append(self._input_name(x, recording, prefix) if node in live else "")
            if x.source == "hyperparameters" and node in live:
                rows.append(onnx.node("Gather", [HYPERPARAMETERS, self.constants.number(x.key)], [names[-1]]))
        variant = encode(graph, [*names, HOST_VALUES], prefix, self.constants)
        variant.nodes[:0] = rows
        for node, call in calls_of(graph):
            if _may_fail(node) and call < len(recording.locations):
                self.locations[prefix + node.name] = recording.locations[call]
        return variant

    def _input_name(self, x: Input, recording: Recording, prefix: str) -> str:
        if x.source == "variable":
            self._read.add(x.key)
            return value_name(x.key)
        if x.source == "constant":
            constant = recording.constants[x.key]
            return self.constants.add("constant " + digest(constant), to_numpy(constant))
        return batch_input(x.key, x.layout.dtype) if x.source == "batch" else f"{prefix}row {x.key}"

    def declare(
        self,
        name: str,
        saved_as: str,
        initial: Array | torch.Tensor | onnx.StoredTensor | Sequence[int],
        dtype: torch.dtype = torch.float32,
    ) -> None:
        """Declares a variable. Its first value is given by its elements, by a file, or by a shape for zeros.

        The device holds its elements as float32, unless dtype is a type that this would round.
        """
        wide = {"wide": onnx.type_number(dtype)} if dtype in (torch.float64, torch.int64, torch.int32) else {}
        self._declared.add(name)
        start = "initial " + name
        if isinstance(initial, np.ndarray):
            self.constants.add(start, initial)
        elif isinstance(initial, torch.Tensor):
            if wide or not self._add_reference(start, initial.detach(), torch.float32):
                self.constants.add(start, to_numpy(initial))
        elif isinstance(initial, onnx.StoredTensor):
            self.constants.add_stored(start, initial)
        else:
            self._nodes.append(onnx.node("aten.zeros", [], [start], shape=list(initial), to=onnx.type_number(dtype)))
        self._nodes.append(onnx.node("idlemesh.Variable", [start], [value_name(name)], saved_as, **wide))

    def pin_small_parameters(self) -> None:
        """Declares the small frozen parameters as variables that are not saved. Call it after declaring all others.

        The runner computes with a small constant on its CPU, which rounds differently from a kernel. Without this, a
        step's bits would depend on whether a later step of the same job trains the parameter.
        """
        for name in sorted(self._read - self._declared):
            tensor = next(iter(self.variables[name].originals or ()), None)
            if isinstance(tensor, torch.nn.Parameter) and is_float32(tensor.dtype) and 0 < tensor.numel() < _SMALL:
                self.declare(name, "." + name, to_numpy(tensor))

    def note_types(self, inputs: Mapping[str, Array]) -> None:
        self.types.update((name, array.dtype) for name, array in inputs.items())

    def unwritten_weights(self) -> list[str]:
        """Names the tensors that the variants read, that no step changes, and that are not in the files yet."""
        return sorted(self._read - self._declared - self._written)

    def write_weights(self) -> None:
        """Writes the unwritten weights with the elements that they have now."""
        names = self.unwritten_weights()
        with progress_bar(bool(names), desc="reading weights", total=len(names), unit="tensor", leave=False) as bar:
            for name in names:
                self._add_frozen(self.variables[name])
                self._written.add(name)
                bar.update()

    def _add_frozen(self, variable: Variable) -> None:
        """Adds a tensor that no step changes, unless an earlier call has. In int8, a large parameter gets 8 bits."""
        name, initial = value_name(variable.name), variable.initial()
        if name in self.constants.tensors or _BLOCKS + name in self.constants.tensors:
            return
        if initial is None:
            self.constants.add_tensor(name, torch.zeros(variable.shape))
        else:
            self.add_weight(name, initial, any(isinstance(x, torch.nn.Parameter) for x in variable.originals or ()))

    def add_weight(self, name: str, tensor: torch.Tensor, is_frozen_parameter: bool) -> None:
        """Adds a tensor under a name, as a reference to one of the user's files if that has its elements."""
        if self.precision == "int8" and is_frozen_parameter and self._add_blocks(_BLOCKS + name, tensor):
            self._nodes.append(onnx.node("idlemesh.DequantizeQ80", [_BLOCKS + name], [name], shape=list(tensor.shape)))
        elif not self._add_reference(name, tensor, tensor.dtype):
            self.constants.add_tensor(name, tensor)

    def save_weights(self, names: Sequence[str]) -> None:
        """Writes a model without inputs, whose outputs are some of the added weights."""
        self._write(self._nodes, names)

    def _add_blocks(self, name: str, tensor: torch.Tensor) -> bool:
        """Adds the bytes of a tensor in Q8_0, and reports whether it suits that format."""
        if self.files and tensor.dtype in TYPE_NAMES and is_quantized(tensor):
            reference = self.files.refer(tensor, Q8_0)
            if reference:
                self.constants.add_reference(name, [reference.length], torch.uint8, reference)
                return True
        blocks = quantized(tensor)
        if blocks is not None:
            self.constants.add(name, blocks)
        return blocks is not None

    def _add_reference(self, name: str, tensor: torch.Tensor, dtype: torch.dtype) -> bool:
        """Adds a tensor in a type if one of the user's files has its elements, and reports whether one has."""
        reference = self.files.refer(tensor, TYPE_NAMES[dtype]) if self.files and dtype in TYPE_NAMES else None
        if reference:
            self.constants.add_reference(name, tensor.shape, dtype, reference)
        return reference is not None

    def selector_by_shape(self) -> list[onnx.Node]:
        """Returns the nodes that take NUMBER and ROW from the shape of VARIANT."""
        return [
            onnx.node("Shape", [VARIANT], ["shape of variant"]),
            onnx.node("Gather", ["shape of variant", self.constants.number(0)], [NUMBER]),
            onnx.node("Gather", ["shape of variant", self.constants.number(1)], [ROW]),
        ]

    def save(self, outputs: Sequence[str] | Mapping[str, onnx.Declared], kept: Collection[str] = ()) -> Path:
        """Writes the model, whose outputs are the results of the selected variant.

        The runner drops a variable that nothing uses, unless it is among the kept ones.
        """
        self.write_weights()
        keep = [value_name(name) for name in kept]
        nodes = [*self._nodes, *(self.selector_by_shape() if self.selector is None else self.selector)]
        nodes.append(onnx.node("idlemesh.Assign" if keep else "Identity", [NUMBER, *keep, *keep], ["chosen variant"]))
        results = [self.constants.number(0.0)] * len(outputs)
        for i, variant in enumerate(self.variants):
            earlier, is_last = results, i == len(self.variants) - 1
            results = list(outputs) if is_last else [f"result {i}.{k}" for k in range(len(outputs))]
            nodes.append(onnx.node("Equal", ["chosen variant", self.constants.number(i)], [f"is {i}"]))
            branches = {
                "then_branch": onnx.graph(variant.nodes, variant.results),
                "else_branch": onnx.graph([], earlier),
            }
            nodes.append(onnx.node("If", [f"is {i}"], results, f"trace {i}", **branches))
        return self._write(nodes, outputs)

    def _write(self, nodes: Sequence[onnx.Node], outputs: Sequence[str] | Mapping[str, onnx.Declared]) -> Path:
        assert self.directory is not None
        if self.files:
            self.files.save(self.directory)
        path = self.directory / MODEL_FILE
        onnx.save(path, onnx.graph(nodes, outputs, self.types, list(self.constants.tensors.values())))
        return path


def _may_fail(node: torch.fx.Node) -> bool:
    """Reports whether a node is a check, or reads integers, which may be invalid as indices or as divisors."""
    specs = (x.meta.get("val") for x in node.all_input_nodes)
    return node.target is CHECK or any(isinstance(spec, Spec) and is_integer(spec.dtype) for spec in specs)


def batch_input(index: int, dtype: torch.dtype) -> str:
    """Returns the name of the input for a tensor of a batch."""
    return f"x{index} {'float' if is_float32(dtype) else str(dtype).removeprefix('torch.')}"


def batch_inputs(tensors: Sequence[torch.Tensor]) -> dict[str, Array]:
    return {batch_input(i, tensor.dtype): to_numpy(tensor) for i, tensor in enumerate(tensors)}


def selection(variant: int, seed: int, sample: int, row: int = 0) -> dict[str, Array]:
    """Returns the inputs that select a sample's variant and its random numbers."""
    return {VARIANT: np.empty((variant, row, 0), np.int64), SEED: np.array([seed, sample], np.int64)}


def require_room(variants: Mapping[Hashable, Any], last: Recording, new: Recording) -> None:
    """Refuses a recording for which the model has no room, and says how it differs from the last one."""
    if len(variants) < MAX_VARIANTS:
        return
    shapes = [[x.layout for x in recording.inputs if x.source == "batch"] for recording in (last, new)]
    if shapes[0] != shapes[1]:
        raise too_many_shapes()
    differing = (i for i, (a, b) in enumerate(zip(last.calls, new.calls)) if a != b)
    location = new.locations[next(differing, -1)] if new.calls else ()
    raise Unsupported(
        f"{_TOO_MANY}, because Python code takes a new path or passes a new size, first here:" + describe(location)
    )


def too_many_shapes() -> Unsupported:
    return Unsupported(f"{_TOO_MANY}, because its shapes cannot share one; pad the batches to a few sizes")
