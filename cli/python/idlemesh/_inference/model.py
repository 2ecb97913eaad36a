"""Defines what map needs from each kind of model: a module, a pipeline, a language model or an ONNX file."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any, NamedTuple, Protocol

from .._base.tree import Array
from .._format.locations import NodeLocations


class PreparedBatch(NamedTuple):
    """A batch in the form that a job takes."""

    inputs: dict[str, Array]
    """The inputs of the model file, by their names."""
    hint: Any
    """What Model.restore will need to turn the outputs into the batch's result."""
    output_bytes: int
    """The expected size of the outputs."""


class Model(Protocol):
    """Converts between a user's objects and a job's files."""

    locations: NodeLocations

    def prepare(self, batch: Any) -> PreparedBatch:
        """Turns a batch into the inputs of a sample, and adds the graphs that it needs to the model."""

    def is_full(self) -> bool:
        """Reports whether further batches need a new model, because the file has collected too much."""

    def file(self) -> Path:
        """Audits the traces that were reused, and returns an ONNX file that can run all batches so far."""

    def restore(self, outputs: Mapping[str, Array], hint: Any) -> Any:
        """Returns the result of a batch, given its sample's outputs and the hint from prepare."""
