"""Defines the state of a run after some sample. Every way to load or to continue a run starts from it.

It has the tensors in the precision of the mesh, the Python values that the run and its predecessors have changed, the
position in the data and in the random streams, and the checksums of the tensors that the run has only read.
"""

import functools
import json
import math
import zlib
from collections import ChainMap
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, fields
from typing import Any, NamedTuple

import numpy as np
import torch

from .._base.errors import InvalidInput, VerificationFailed
from .._capture.objects import Path
from .._capture.side_effects import ABSENT
from .._capture.snapshot import Leaf
from .._format.kept import Plan, decide
from .._format.onnx import StoredTensor
from .journal import FORMAT, GZIP, hash_of

POSITION = "(position)"  # The journal has the fields of Position under this root.
TRACE_FORMAT = 2
SMALL_BYTES = 1 << 20  # A file of up to this size is downloaded when a run is resumed.
_MIN_HEADER_BYTES = 128
_MAX_HEADER_BYTES = 1024
_MAX_JOURNAL_BYTES = 2 << 30


class Position(NamedTuple):
    """Where a run stands, besides the number of its samples."""

    local_calls: int = 0
    """The number of callbacks that have changed no tensor, and so are no samples."""
    accumulated: int = 0
    """The number of batches whose gradients train has added up since its last update."""
    evaluating: tuple[Path, ...] | None = None
    """During a validation, the modules that return to training mode after it."""
    data: int = 0
    """A checksum of all batches so far."""
    traces: int = 0
    """A checksum of the operations that the user's code has applied to those batches."""


class GeneratorStates(NamedTuple):
    """The states of one of the client's random generators, as generators.py encodes them."""

    first: str
    """The state before the run."""
    last: str
    """The state after the job."""
    outdated: Sequence[int]
    """The checksums of the states from which this run and its predecessors have started."""


@dataclass
class Header:
    """The part of a journal that holds for all of its samples. Format 1 has only the first four fields."""

    originals: dict[str, Path] = field(default_factory=dict)
    """The path of each tensor that the objects had before the run."""
    changed: Sequence[str] = ()
    """The names of the originals that the run changes."""
    float_shapes: dict[str, Sequence[int]] = field(default_factory=dict)
    """The shape of each floating-point variable, with which a later run can use its file without reading it."""
    earlier_lines: Sequence[str] = ()
    """The metrics of the run's earlier jobs."""

    key: str = ""
    """Identifies the call that has submitted the run."""
    is_last: bool = True
    """Whether no further job of the run follows."""
    plan: Sequence[int | None] = ()
    """The numbers of epochs and of training batches."""
    first_batch: int | None = None
    """The value of Position.data after one batch."""
    seed: int | None = None
    torch_seed: int | None = None
    """The seed that PyTorch's own generator had."""
    first_stream: int = 0
    """The number of random streams that the run's predecessors have used."""
    first_accumulated: int = 0
    generators: dict[str, GeneratorStates] = field(default_factory=dict)
    """The states of each random generator that has been used, by its name."""
    inherited: Sequence[tuple[Path, Leaf]] = ()
    """The first values of what the predecessors have changed, so that loading needs none of their journals."""
    types: dict[str, str] = field(default_factory=dict)
    """The dtype of each original that a predecessor has created, and that freshly built objects therefore lack."""
    moved: dict[str, Path] = field(default_factory=dict)
    """For each object that the run has put in another's place, the path at which freshly built objects have it."""
    outdated: Sequence[tuple[Path, Sequence[Leaf]]] = ()
    """The values that each path has had before the predecessors changed it.

    An object that still has such a value was never loaded, and must not be taken for one that the user has edited.
    """
    hosts: Sequence[tuple[Path, str]] = ()
    """The path of each optimizer and scheduler, with the result of describe_optimizer."""
    settings: Sequence[tuple[Path, Leaf]] = ()
    """The numbers in the optimizers and schedulers that the run does not change, such as the length of a schedule."""
    frozen: dict[str, int] = field(default_factory=dict)
    """The checksum of each original that the run reads, but does not change."""
    edits: Sequence[tuple[int, Sequence[tuple[Path, Leaf]]]] = ()
    """The values that the user has changed at each interruption, with the number of calls up to that point."""
    kept: dict[str, tuple[str, int]] = field(default_factory=dict)
    """The job and the run's number of samples for each checkpoint that earlier jobs have kept."""
    keep: Any = None
    """The encoded plan by which this job keeps checkpoints."""
    spans: Sequence[tuple[str, int, int]] = ()
    """The fields of a Span for each of the run's earlier jobs."""
    tensors: Sequence[tuple[str, str]] = ()
    """The name and the type of each tensor that the validation returns."""
    trace_format: int = 1
    """The way in which Position.traces is computed. Checksums of different formats cannot be compared."""
    autocasts: bool = False
    """Whether products compute in 16 bits where the step asks for them. A resumed run keeps this."""

    def encode(self) -> dict[str, Any]:
        return {name.replace("_", " "): value for name, value in vars(self).items()}


def _hashable(x: Any) -> Any:
    """Turns the lists in a value from JSON back into tuples."""
    if isinstance(x, dict):
        return {key: _hashable(item) for key, item in x.items()}
    return tuple(map(_hashable, x)) if isinstance(x, list) else x


class History:
    """A journal that has come back from the mesh."""

    def __init__(self, encoded: bytes, expected_hash: str) -> None:
        """Decodes a compressed journal, and raises VerificationFailed unless it has the expected hash."""
        if hash_of(encoded) != expected_hash:
            raise VerificationFailed(
                "the provider has returned another journal than the run's; ask for: meshctl job check"
            )
        content = json.loads(zlib.decompressobj(GZIP).decompress(encoded, _MAX_JOURNAL_BYTES))
        if content["format"] > FORMAT:
            raise InvalidInput("a newer version of idlemesh has submitted the run; upgrade the package to load it")
        self.hash = expected_hash
        self.is_legacy: bool = content["format"] == 1
        keys = {x.name: x.name.replace("_", " ") for x in fields(Header)}
        self.header = Header(**{name: _hashable(content[key]) for name, key in keys.items() if key in content})
        self.header.generators = {name: GeneratorStates(*states) for name, states in self.header.generators.items()}
        self._groups = _hashable(content["groups"])
        self._initial = dict(_hashable(content["initial"]))
        self._entries = content["samples"]
        self.samples = len(self._entries) - 1

    def first_leaves(self) -> dict[Path, Leaf]:
        """Returns the value before the run of everything that it or a predecessor changes."""
        paths = (path for group in self._groups for path in group if path[0] != POSITION)
        known = dict(self.header.inherited) | self._initial
        if self.is_legacy:  # Format 1 has no first value for a fused optimizer's entry, but only for its count.
            existing = {path[:-1] for path in known}
            paths = (path for path in paths if path[-1].startswith(".state[") and path not in existing)
        return dict.fromkeys(paths, ABSENT) | known

    def after(self, samples: int) -> tuple[dict[Path, Leaf], Position]:
        """Returns the Python values and the position after a number of the job's samples."""
        latest: dict[int, Any] = {}
        for entry in self._entries[: samples + 1]:
            for group, leaf in entry:
                latest.pop(group, None)  # Groups can overlap, so their order must be that of their last changes.
                latest[group] = leaf
        leaves = self.first_leaves()
        for group, leaf in latest.items():
            leaves |= dict.fromkeys(self._groups[group], _hashable(leaf))
        position = {name: leaves.pop((POSITION, name)) for name in Position._fields if (POSITION, name) in leaves}
        return leaves, Position(**position)


class StateFile(NamedTuple):
    """The .npy file of a variable among the outputs of a job."""

    path: str
    size: int

    def locate(self, name: str, shape: Sequence[int], dtype: np.dtype[Any]) -> StoredTensor:
        if dtype == np.float64 and self.size - dtype.itemsize * math.prod(shape) < _MIN_HEADER_BYTES:
            dtype = np.dtype(np.float32)  # Earlier releases have saved float64 in this type.
        header = self.size - dtype.itemsize * math.prod(shape)
        if not 0 < header <= _MAX_HEADER_BYTES:
            raise VerificationFailed(
                f"the run's {name} does not have shape {list(shape)}; "
                "if the model is the same, ask for: meshctl job check"
            )
        return StoredTensor(self.path, header, tuple(shape), dtype)


class Place(NamedTuple):
    """The job that has kept a checkpoint, and the run's number of samples there."""

    job: str
    samples: int


class Span(NamedTuple):
    """The samples of a run that one job has taken."""

    job: str
    first: int
    end: int


def kept_after(header: Header, job: str, lines: Sequence[str]) -> dict[str, Place]:
    """Returns the checkpoints that a run has kept once one of its jobs has printed some lines."""
    own, _ = decide(Plan.decode(header.keep) if header.keep and job else Plan(), lines)
    earlier = {name: Place(*place) for name, place in header.kept.items()}
    return earlier | {name: Place(job, len(header.earlier_lines) + kept.after) for name, kept in own.items()}


class Checkpoint:
    """The state of a run after the last sample for which a job has printed metrics."""

    def __init__(
        self,
        history: History,
        own_lines: Sequence[str],
        tensors: Mapping[str, torch.Tensor],
        files: Mapping[str, StateFile],
        job: str,
    ) -> None:
        if len(own_lines) > history.samples:
            raise VerificationFailed(
                "the provider has returned more steps than the run has; ask for: meshctl job check"
            )
        self.history, self.header = history, history.header
        self.own_lines = own_lines
        """The metrics of the job's samples."""
        self.lines = [*self.header.earlier_lines, *own_lines]
        self.tensors = tensors
        """The variables. Reading one that is among the files may download it."""
        self.files = files
        """The variables that a new job can read on the mesh."""
        self.leaves, self.position = history.after(len(own_lines))
        self.job = job
        """The job that has the checkpoint, unless it comes from a file."""
        self.granted_format: str | None = None
        """The format of the run's large products, if it has asked for one."""
        self.objects: Mapping[str, Any] = {}
        """The result of Journal.objects, which only the process that has submitted the run has."""
        self.predecessor: Checkpoint | None = None
        """If the journal has format 1, the checkpoint that its run has resumed, without which it is incomplete."""

    @property
    def is_final(self) -> bool:
        return self.header.is_last and len(self.own_lines) == self.history.samples

    @functools.cached_property
    def next_stream(self) -> int:
        return self.header.first_stream + len(self.lines) - count_lines(self.lines, "update")

    @functools.cached_property
    def kept(self) -> dict[str, Place]:
        return kept_after(self.header, self.job, self.own_lines)

    @property
    def spans(self) -> list[Span]:
        """The run's jobs up to this checkpoint. The list is empty for a checkpoint from a file."""
        own = Span(self.job, len(self.header.earlier_lines), len(self.lines))
        return [*(Span(*span) for span in self.header.spans), own] if self.job else []

    def inherit(self, predecessor: "Checkpoint") -> None:
        """Completes a journal of format 1, which lacks what the run that it has resumed had changed."""
        header, earlier = self.header, predecessor.header
        leaves = dict(predecessor.leaves)
        header.types = dict(earlier.types)
        for name in header.changed:
            leaf = leaves.get(header.originals[name])
            if isinstance(leaf, tuple) and leaf[0] == "variable":
                leaves[header.originals[name]], header.types[name] = ("original", name), leaf[2]
        header.inherited = list(leaves.items())
        outdated = dict(earlier.outdated)
        first = predecessor.history.first_leaves()
        header.outdated = [(path, (*outdated.get(path, ()), leaf)) for path, leaf in first.items()]
        header.originals = earlier.originals | header.originals
        header.float_shapes = earlier.float_shapes | header.float_shapes
        header.changed = list(dict.fromkeys([*earlier.changed, *header.changed]))
        self.tensors = ChainMap(self.tensors, predecessor.tensors)  # type: ignore[arg-type]
        self.leaves, _ = self.history.after(len(self.own_lines))
        self.predecessor = predecessor

    def shape_of(self, name: str) -> tuple[int, ...]:
        shapes = self.header.float_shapes
        return tuple(shapes[name] if name in shapes else self.tensors[name].shape)

    def elements_of(self, name: str) -> StateFile | torch.Tensor:
        """Returns a variable for a new job: as a file on the mesh if it is large, and otherwise as its elements."""
        file = self.files.get(name)
        return file if file is not None and file.size > SMALL_BYTES else self.tensors[name]


def count_lines(lines: Iterable[str], phase: str) -> int:
    start = "{" + json.dumps(phase)
    return sum(line.startswith(start) for line in lines)
