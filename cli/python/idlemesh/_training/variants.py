"""The graphs of a run, and the steps that use them."""

import functools
from dataclasses import dataclass
from typing import Literal

import torch

from .._base.tree import Array
from .._capture.recording import Recording
from .._capture.scalars import HostValues, StepValues
from .._compile.split import Split
from .._dynamic_shapes.families import Pattern
from .._dynamic_shapes.formulas import Point

Phase = Literal["train", "update", "validation", "epoch"]


@dataclass(eq=False)
class Variant:
    """The steps that share one graph."""

    number: int
    phase: Phase
    recording: Recording
    host_values: HostValues
    graph: torch.fx.GraphModule | None = None
    """The graph without host values, if it has been made."""
    pattern: Pattern | None = None
    """How the recording depends on the batch's lengths, if it serves many."""
    split: Split | None = None
    """How the step is divided among devices. The graph then has only a rank's part of the recording."""
    is_first_rank: bool = False

    def recording_at(self, point: Point) -> Recording:
        return self.pattern.resize(self.recording, point) if self.pattern else self.recording

    def part_of(self, recording: Recording) -> Recording:
        """Returns what the graph computes of the variant's recording at some lengths."""
        return self.split.for_rank(recording, self.is_first_rank) if self.split else recording

    @functools.cached_property
    def part(self) -> Recording:
        return self.part_of(self.recording)


@dataclass(frozen=True)
class Step:
    """What the runner needs for a step, besides its batch."""

    variant: Variant
    values: StepValues
    rows: list[Array]
    checksum: int
    """Identifies what the user's code does in the step."""
    point: Point = ()
    """The batch's lengths, if the variant has a pattern."""
