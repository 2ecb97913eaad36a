"""The graphs of a run, and the steps that use them."""

from dataclasses import dataclass
from typing import Literal

import torch

from .._base.tree import Array
from .._capture.recording import Recording
from .._capture.scalars import HostValues, StepValues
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
