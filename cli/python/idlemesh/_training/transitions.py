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
    taken: int
    """The number of steps that the run had taken before it. The previews of one group share that number."""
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
        scalars = self._scalars_at(member)
        if not host.twins:
            return scalars
        twins = host.joined_twins()
        return self.forecast.predict(twins, scalars) if self.forecast and twins else None

    def predict_preview(self, other: "Transition", host: HostStep, member: Member | None) -> Array:
        """Is like predict, but accepts the optimizers' scalars of another recording, which no preview uses."""
        scalars = self._scalars_at(member)
        if self.variant is other.variant:
            scalars[host.traced_scalars] = other.values.scalars()[host.traced_scalars]
        return scalars

    def preview(self, member: Member | None) -> Step:
        """Returns another preview from the same starting point."""
        values = self.values
        if member is not None:
            values = self.variant.host_values.add_scalars(self._scalars_at(member), values.constants)
        return self.step(values, HostStep(), member)

    def _scalars_at(self, member: Member | None) -> Array:
        scalars = self.values.scalars()
        return scalars if member is None else member.family.scalars_at(member.point, scalars)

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
    is_preview: bool = False
    """Whether the step is undone afterwards."""

    def confirmed_by(self, example: Example) -> "StartingPoint":
        """Returns the starting point of a step that has been recorded, which is unknown if its family was wrong."""
        if self.member is None or self.member.family.predicts(example, self.member.point):
            return self
        return StartingPoint(is_preview=self.is_preview)
