"""What a step has done from a starting point, which predicts later steps from there."""

from collections.abc import Hashable
from dataclasses import dataclass

import numpy as np

from .._base.tree import Array
from .._capture.scalars import StepValues
from .._capture.state import View
from .._dynamic_shapes.families import Example, Families, Member
from .audit import Trace
from .optimizer_twin import Forecast
from .schedulers import HostCall, HostStep
from .variants import Step, Variant


@dataclass
class Transition:
    """What a step has done from some starting point."""

    variant: Variant
    values: StepValues
    calls: tuple[HostCall, ...]
    fingerprint: bytes
    """That of the objects after the step."""
    trace: Trace
    forecast: Forecast | None = None
    """Where the scalars of its traced optimizers come from, if it has such."""
    after: View | None = None
    """The objects after the step, once another recording has agreed."""
    is_erratic: bool = False
    """Whether two recordings have disagreed, so that something unseen decides what the step does."""
    is_doubted: bool = False
    """Whether other code of the user has run since the recording, which would explain a disagreement."""

    def predict(self, host: HostStep, member: Member | None) -> Array | None:
        """Returns the scalars of another step from the same starting point, or None if they are not known."""
        scalars = self.values.scalars()
        if member is not None:
            scalars = member.family.scalars_at(member.point, scalars)
        if not host.twins:
            return scalars
        twins = host.joined_twins()
        return self.forecast.predict(twins, scalars) if self.forecast and twins else None

    def step(self, values: StepValues, host: HostStep, member: Member | None) -> Step:
        if member is None:
            return Step(self.variant, values, host.rows, self.trace.outline.checksum)
        return Step(self.variant, values, host.rows, 0, member.point)  # The outline holds only for its own lengths.

    def agrees(self, other: "Transition", scalars: Array) -> bool:
        """Reports whether another recording is what this one predicts, given the scalars that it predicts."""
        mine, theirs = ((x.variant.number, x.values.constants, x.calls, x.fingerprint) for x in (self, other))
        return mine == theirs and np.array_equal(scalars, other.values.scalars(), equal_nan=True)


@dataclass(frozen=True)
class StartingPoint:
    """A step's starting point. Its fields are None if it cannot be told from others."""

    key: Hashable = None
    families: Families | None = None
    member: Member | None = None

    def confirmed_by(self, example: Example) -> "StartingPoint":
        """Returns the starting point of a step that has been recorded, which is unknown if its family was wrong."""
        if self.member is None or self.member.family.predicts(example, self.member.point):
            return self
        return StartingPoint()
