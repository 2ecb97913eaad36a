"""The variants of a run, which are the graphs of its model, and the steps that use them."""

import functools
from collections.abc import Hashable, Iterator
from dataclasses import dataclass
from typing import Literal

import torch

from .._base.tree import Array
from .._capture.recording import Recording
from .._capture.scalars import HostValues, StepValues
from .._capture.state import State
from .._compile.program import require_room
from .._compile.split import Split, split_step
from .._dynamic_shapes.formulas import Point
from .._dynamic_shapes.recordings import Example, Pattern, Patterns, Sizes, Specialization

Phase = Literal["train", "update", "validation", "epoch"]


@dataclass(eq=False)
class Variant:
    """A graph of the run's model, with the numbers that vary among the steps that share it."""

    number: int
    phase: Phase
    recording: Recording
    host_values: HostValues
    graph: torch.fx.GraphModule | None = None
    """The lowered graph with all scalars as constants, if that has been made."""
    pattern: Pattern | None = None
    """How the recording depends on the batch's lengths, if the variant serves many lengths."""
    split: Split | None = None
    """How the step is divided among devices. The graph then has only a rank's part of the recording."""
    is_first_rank: bool = False

    def recording_at(self, point: Point) -> Recording:
        return self.pattern.resize(self.recording, point) if self.pattern else self.recording

    def part_of(self, recording: Recording) -> Recording:
        """Returns the part of a recording that the variant's graph computes. On one device, that is all of it."""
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
    """A checksum of the step's operations, with which a resumed run checks that it does the same."""
    point: Point = ()
    """The batch's lengths, if the variant has a pattern."""


class Variants:
    """The variants of a run so far. A job has room for only a few hundred, so steps share one wherever they can."""

    def __init__(self, state: State, divides: bool) -> None:
        """With divides, each training step is split among data-parallel devices."""
        self._state = state
        self._divides = divides
        # Each key has the phase, and a recording's signature or a pattern.
        self._variants: dict[Hashable, Variant] = {}
        self._patterns = Patterns()

    def __iter__(self) -> Iterator[Variant]:
        return iter(self._variants.values())

    def of(
        self,
        phase: Phase,
        recording: Recording,
        optimizer_calls: set[int],
        sizes: Sizes,
        specialization: Specialization | None,
    ) -> tuple[Variant, Point]:
        """Returns the variant that computes a recording, with the lengths at which it does."""
        if specialization is not None:
            return self._add(phase, recording, optimizer_calls, specialization.dynamic.pattern), specialization.point
        variant = self._variants.get((phase, recording.signature()))
        if variant is not None:
            return variant, ()
        # The constants of one variant may differ between its steps in their elements, but not in their shapes.
        behaviour = phase, tuple(constant.shape for constant in recording.constants)
        example = Example(sizes, recording, behaviour, frozenset())
        pattern, point = self._patterns.find(example) or (None, ())
        if pattern is None:
            self._patterns.add(example)
        return self._add(phase, recording, optimizer_calls, pattern), point

    def _add(self, phase: Phase, recording: Recording, optimizer_calls: set[int], pattern: Pattern | None) -> Variant:
        """Returns the variant for a pattern, or else for a recording's signature, and creates it if it is new."""
        key = phase, recording.signature() if pattern is None else pattern
        variant = self._variants.get(key)
        if variant is not None:
            return variant
        if self._variants:
            require_room(self._variants, next(reversed(self._variants.values())).recording, recording)
        variant = Variant(len(self._variants), phase, recording, HostValues(recording), pattern=pattern)
        if self._divides and phase == "train":
            variant.split = split_step(recording, self._state, optimizer_calls)
        self._variants[key] = variant
        return variant
