"""What a step has done from a starting point, which predicts later steps from there."""

import functools
import itertools
import zlib
from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

import numpy as np

from .._base.source import Location
from .._base.tree import Array
from .._capture.function import Batch
from .._capture.objects import Path
from .._capture.queries import BatchGuard, outcome_of
from .._capture.recording import Recording
from .._capture.scalars import StepValues
from .._capture.state import View
from .._dynamic_shapes.families import Example, Families, Member, Sizes
from .._symbolic.tape import Evaluation, Tape
from .audit import Trace
from .calls import Mode
from .optimizer_twin import Forecast
from .schedulers import HostCall, Hosts, HostStep
from .tapes import Tapes
from .variants import Step, Variant
from .varying import Values

_MAX_TRANSITIONS = 2000
_MAX_FAMILY_STARTS = 64
_MAX_OUTCOMES = 32  # that are tried for a step

Probe = Callable[[Values | None, Batch, Mode], Example | None]
"""Tries a step on a batch of other lengths, with symbols for the values if they are given."""


@dataclass(frozen=True)
class StartingPoint:
    """Everything that decides what a step does."""

    values: Values
    is_preview: bool
    """Whether the step is undone afterwards."""
    origin: Hashable = None
    """The phase, the batch's kind and the objects, without the varying values. None stands for an unknown one."""
    sizes: Sizes = ()
    condition: Hashable = None
    """A tape that holds for the varying values, or else those values. It is None if no other step can be the same."""
    evaluation: Evaluation | None = None
    """The tape's run for this step."""
    member: Member | None = None
    failed_guard: Location = ()
    outcome: Hashable = ()
    """What Python reads of the batch's tensors."""

    @property
    def path(self) -> Hashable:
        """The starting point without its sizes."""
        return self.origin, self.condition, self.outcome

    @property
    def key(self) -> Hashable:
        return self.path, self.member.family if self.member else self.sizes, self.is_preview

    def unknown(self) -> "StartingPoint":
        return replace(self, condition=None, evaluation=None, member=None)

    def exact(self) -> "StartingPoint":
        """Returns the starting point that only steps with the same varying values share."""
        return self if self.evaluation is None else replace(self.unknown(), condition=self.values.key())

    def confirmed_by(self, example: Example) -> "StartingPoint":
        """Returns the starting point of a step that has been recorded, which is unknown if its family was wrong."""
        if self.member is None or self.member.family.predicts(example, self.member.point):
            return self
        return replace(self, condition=None, member=None)


@dataclass
class Transition:
    """What a step has done from some starting point."""

    variant: Variant
    values: StepValues
    objects: Mapping[Path, Any]
    """The varying values after the step."""
    parameters: tuple[int, ...]
    """The integer parameters of the starting point's tape."""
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
    """Whether the step is impure, or two recordings have disagreed, so that something unseen decides what it does."""
    is_doubted: bool = False
    """Whether other code of the user has run since the recording, which would explain a disagreement."""
    asking: Recording | None = None
    """The step's recording, if that has queries."""
    _guards: dict[Member | None, BatchGuard] = field(default_factory=dict)

    def holds(self, batch: Batch, member: Member | None) -> bool:
        """Reports whether Python would read the same of another batch."""
        recording = self.asking
        if recording is None:
            return True
        if member not in self._guards:
            if member is not None:
                recording = member.family.pattern.resize(recording, member.point)
                recording.scalars = member.family.scalars_at(member.point, recording.scalars)
            self._guards[member] = BatchGuard(recording)
        return self._guards[member].holds(batch.tensors)

    def finish(self, start: StartingPoint) -> None:
        """Computes the outputs of a starting point's tape, once its stages have run. It may raise Mismatch."""
        if start.evaluation is not None:
            start.evaluation.finish(self._parameters_at(start.member))

    def _parameters_at(self, member: Member | None) -> tuple[int, ...]:
        return self.parameters if member is None else member.family.parameters_at(member.point)

    def values_after(self, start: StartingPoint) -> Mapping[Path, Any]:
        return self.objects if start.evaluation is None else start.evaluation.values()

    def predict(self, host: HostStep, start: StartingPoint) -> Array | None:
        """Returns the scalars of another step from the same starting point, or None if they are not known."""
        scalars = self._scalars_at(start)
        if not host.twins:
            return scalars
        twins = host.joined_twins()
        return self.forecast.predict(twins, scalars) if self.forecast and twins else None

    def predict_preview(self, other: "Transition", host: HostStep, start: StartingPoint) -> Array:
        """Is like predict, but accepts the optimizers' scalars of another recording, which no preview uses."""
        scalars = self._scalars_at(start)
        if self.variant is other.variant:
            scalars[host.traced_scalars] = other.values.scalars()[host.traced_scalars]
        return scalars

    def _scalars_at(self, start: StartingPoint) -> Array:
        scalars = self.values.scalars()
        if start.member is not None:
            scalars = start.member.family.scalars_at(start.member.point, scalars)
        if start.evaluation is not None:
            computed = start.evaluation.scalars()
            scalars[list(computed)] = list(computed.values())
        return scalars

    def _constants_at(self, start: StartingPoint) -> tuple[tuple[int, bytes], ...]:
        computed = {} if start.evaluation is None else start.evaluation.constants()
        others = [pair for pair in self.values.constants if pair[0] not in computed]
        return tuple(sorted([*others, *self.variant.host_values.add_constants(computed.items())]))

    def repeat(self, start: StartingPoint, host: HostStep) -> Step:
        """Returns another step from the same starting point."""
        scalars = self.predict(host, start) if host.twins or start.member or start.evaluation else None
        if scalars is None:
            return self.step(self.values, host, start)
        return self.step(self.variant.host_values.add_scalars(scalars, self._constants_at(start)), host, start)

    def step(self, values: StepValues, host: HostStep, start: StartingPoint) -> Step:
        if start.member is not None:  # The outline holds only for its own lengths.
            return Step(self.variant, values, host.rows, 0, start.member.point)
        checksum = self.trace.outline.checksum
        if start.evaluation is not None:
            checksum = zlib.crc32(np.array(list(start.evaluation.scalars().values()), float).data, checksum)
        return Step(self.variant, values, host.rows, checksum)

    def agrees(self, other: "Transition", start: StartingPoint, scalars: Array) -> bool:
        """Reports whether another recording is what this one predicts, given the scalars that it predicts."""
        return (
            (self.variant, self.calls, self.fingerprint) == (other.variant, other.calls, other.fingerprint)
            and self._parameters_at(start.member) == other.parameters
            and self._constants_at(start) == other.values.constants
            and repr(self.values_after(start)) == repr(other.objects)
            and np.array_equal(scalars, other.values.scalars(), equal_nan=True)
        )


class Transitions:
    """The transitions of a run, with the tapes and the families that tell which starting points are the same."""

    def __init__(self, hosts: Hosts) -> None:
        self._hosts = hosts
        self._tapes = Tapes(hosts)
        self._known: dict[Hashable, Transition] = {}
        self._families: dict[Hashable, Families] = {}  # by path, with the latest in use last
        self._answers: dict[Hashable, dict[Hashable, Sequence[Any]]] = {}  # by origin and outcome

    def clear(self) -> None:
        self._answers.clear()
        self._known.clear()
        self._families.clear()
        self._tapes.clear()

    def doubt(self) -> None:
        for transition in self._known.values():
            transition.after = None
            transition.is_doubted = True
        for families in self._families.values():
            families.doubt()

    def has_trusted(self) -> bool:
        return any(transition.after is not None for transition in self._known.values())

    def get(self, start: StartingPoint) -> Transition | None:
        return self._known.get(start.key)

    def has_families(self, start: StartingPoint) -> bool:
        return start.path in self._families

    def families_at(self, start: StartingPoint) -> Families:
        key = start.path
        families = self._families[key] = self._families.pop(key) if key in self._families else Families()
        if len(self._families) > _MAX_FAMILY_STARTS:
            del self._families[next(iter(self._families))]
        return families

    def locate(self, start: StartingPoint, batch: Batch, probe: Probe) -> StartingPoint:
        """Gives a starting point its condition, its outcome and its family. Without a transition, they are a guess."""
        untried = []
        for candidate in self._candidates(start, batch, probe):
            known = self.get(candidate)
            if known is not None and known.holds(batch, candidate.member):
                return candidate
            untried.append(candidate if known is None else replace(candidate, outcome=None, member=None))
        return untried[0]

    def _candidates(self, start: StartingPoint, batch: Batch, probe: Probe) -> Iterator[StartingPoint]:
        evaluations, guard = self._tapes.holding(start.origin, start.values)
        outcomes = [*self._answers.get(start.origin, {}).items(), ((), ())]
        for evaluation, (outcome, answers) in itertools.product((*evaluations, None), outcomes):
            condition = start.values.key() if evaluation is None else evaluation.tape
            candidate = replace(start, condition=condition, evaluation=evaluation, failed_guard=guard, outcome=outcome)
            member = None
            if self.has_families(candidate):
                own_probe = functools.partial(probe, None if evaluation is None else start.values)
                member = self.families_at(candidate).find(replace(batch, answers=answers), own_probe)
            yield candidate if member is None else replace(candidate, member=member)

    def with_outcome(self, start: StartingPoint, recording: Recording) -> StartingPoint:
        """Returns the starting point of a step that has been recorded, given its condition."""
        start = replace(start, outcome=outcome_of(recording))
        if recording.queries and start.condition is not None:
            known = self._answers.setdefault(start.origin, {})
            known[start.outcome] = recording.answers
            if len(known) > _MAX_OUTCOMES:
                del known[next(iter(known))]
        return replace(start, member=self.families_at(start).found(start.sizes) if self.has_families(start) else None)

    def is_worth_taping(self, start: StartingPoint) -> bool:
        """Reports whether to write the tape of a step that is about to be recorded."""
        known = self.get(start)
        if known is not None and (start.evaluation is None or known.is_erratic):
            return False
        return start.origin is not None and self._tapes.note_failure(start.failed_guard)

    def with_tape(self, start: StartingPoint, tape: Tape, registers: Sequence[Any]) -> StartingPoint:
        """Returns the starting point of a step whose tape has been written."""
        tape = self._tapes.add(start.origin, tape, start.failed_guard)
        return replace(start, condition=tape, evaluation=Evaluation(tape, list(registers)))

    def add(self, start: StartingPoint, transition: Transition, host: HostStep, after: View) -> bool:
        """Keeps a transition, and trusts it if the last one from the same starting point has predicted it.

        It reports False if that prediction was wrong.
        """
        earlier = self._known.pop(start.key, None)
        if len(self._known) >= _MAX_TRANSITIONS:
            del self._known[next(iter(self._known))]
        self._known[start.key] = transition
        if earlier is None:
            transition.is_erratic = False  # A first call may set something up.
            return True
        scalars: Array | None
        if start.is_preview:
            scalars = earlier.predict_preview(transition, host, start)
        else:
            self._hosts.step_twins(host)
            scalars = earlier.predict(host, start)
        twins = host.joined_twins()
        if host.twins and twins:
            transition.forecast = Forecast.of(twins, transition.values.scalars().tolist(), host.traced_scalars)
        transition.is_erratic |= earlier.is_erratic
        if scalars is None:  # The twins have only begun, or an optimizer has changed its method.
            return True
        if not earlier.agrees(transition, start, scalars):
            transition.is_erratic |= not earlier.is_doubted
            return False
        if not transition.is_erratic and earlier.taken != transition.taken:
            transition.after = after
        return True
