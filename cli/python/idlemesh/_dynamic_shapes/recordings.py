"""Fits patterns to recordings at a few lengths, and finds the other lengths at which those patterns hold.

A dynamic recording *covers* a batch only if two conditions hold. Recordings at both longer and shorter lengths must
agree with its pattern, and the shape guards of one probe must hold for the batch. The first condition catches PyTorch's
own decisions, such as where a slice ends, which change at most once between two lengths. The second catches the
decisions of Python code.
"""

import math
from collections import defaultdict
from collections.abc import Callable, Hashable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any, NamedTuple, TypeVar

import numpy as np
import torch

from .._base.tree import Array
from .._capture.function import Batch
from .._capture.recorder import Recorder
from .._capture.recording import Recording
from .formulas import TOLERANCE, Fit, Formula, NoFit, Point, full_basis, instance, items_of
from .guards import Guard, Guarding, Shape, hold

Sizes = tuple[int, ...]
"""The size of every axis of every tensor of a batch."""
_Scalars = TypeVar("_Scalars", Array, list[float])

MIN_LENGTH = 3  # PyTorch treats an axis of one element specially, and a length is often used less one.
# A size counts as a length once it has had this many values. Two would not do, because a loader's last batch is often
# smaller.
_MIN_VALUES = 3
_MAX_LENGTHS = 3
_MAX_EXAMPLES = 40
_MAX_FAILED_PROBES = 16


@dataclass(frozen=True)
class Example:
    """The recording of a step at some sizes."""

    sizes: Sizes
    recording: Recording
    behaviour: Hashable
    """Everything that the step has done besides its calls. It must be the same at every length."""
    ignored_scalars: frozenset[int]
    """The indices of the scalars that depend on the step and not on the batch."""

    def kind(self) -> Hashable:
        return self.behaviour, tuple(call.op for call in self.recording.calls)

    def scalars(self) -> list[float]:
        return [0 if i in self.ignored_scalars else scalar for i, scalar in enumerate(self.recording.scalars)]


@dataclass(frozen=True)
class Axes:
    """Says how each size of a batch follows from the lengths.

    Size i is point[lengths[i]] + offsets[i], or only offsets[i] if lengths[i] is None.
    """

    lengths: tuple[int | None, ...]
    offsets: tuple[int, ...]

    @staticmethod
    def of(examples: Sequence[Sizes]) -> "Axes":
        """Finds the lengths among some sizes. The other sizes are those of the first example."""
        # Sizes that change by the same amounts share a length. This maps those amounts to the length's number and its
        # first value.
        numbers: dict[Sizes, tuple[int, int]] = {}
        lengths: list[int | None] = []
        offsets = []
        for values in zip(*examples):
            if len(set(values)) < _MIN_VALUES:
                lengths.append(None)
                offsets.append(values[0])
                continue
            changes = tuple(value - values[0] for value in values)
            number, first = numbers.setdefault(changes, (len(numbers), values[0]))
            lengths.append(number)
            offsets.append(values[0] - first)
        return Axes(tuple(lengths), tuple(offsets))

    @property
    def count(self) -> int:
        return len(set(self.lengths) - {None})

    def point_of(self, sizes: Sizes) -> Point | None:
        """Returns the lengths that give a batch its sizes, if there are such."""
        if len(sizes) != len(self.lengths):
            return None
        point = tuple(sizes[self.lengths.index(number)] for number in range(self.count))
        return point if min(point, default=0) >= MIN_LENGTH and self.sizes_at(point) == sizes else None

    def sizes_at(self, point: Point) -> Sizes:
        pairs = zip(self.lengths, self.offsets)
        return tuple(offset if length is None else point[length] + offset for length, offset in pairs)


@dataclass(frozen=True)
class RecordingTemplate:
    """The parts of a recording that decide its graph, with formulas of the lengths in place of sizes."""

    signature: Any
    layouts: Any

    @staticmethod
    def of(fit: Fit, recordings: Sequence[Recording]) -> "RecordingTemplate":
        """Takes one recording for each of the fit's points, and raises NoFit unless formulas describe them all."""
        signature = fit.template([recording.signature() for recording in recordings])
        layouts = fit.template([tuple(recording.layouts) for recording in recordings])
        return RecordingTemplate(signature, layouts)

    def matches(self, recording: Recording, point: Point) -> bool:
        return bool(instance(self.signature, point) == recording.signature())

    def resize(self, recording: Recording, point: Point) -> Recording:
        """Returns a recording that matches the template as it would be at another point, apart from its scalars."""
        inputs, calls, _, _ = instance(self.signature, point)
        return replace(recording, inputs=list(inputs), calls=list(calls), layouts=list(instance(self.layouts, point)))


@dataclass(frozen=True)
class Pattern(RecordingTemplate):
    """A template whose lengths are sizes of the batch."""

    axes: Axes


def _fit_pattern(examples: Sequence[Example]) -> tuple[Pattern, Fit, dict[Point, Example]]:
    """Fits a pattern to as many of the first examples as it needs, or raises NoFit.

    It returns the pattern, the fit, and the examples by their points.
    """
    axes = Axes.of([example.sizes for example in examples])
    points = ((axes.point_of(example.sizes), example) for example in examples)
    by_point = {point: example for point, example in points if point is not None}
    if not 0 < axes.count <= _MAX_LENGTHS:
        raise NoFit
    fit = Fit(full_basis(axes.count), by_point)
    template = RecordingTemplate.of(fit, [by_point[point].recording for point in fit.points])
    return Pattern(template.signature, template.layouts, axes), fit, by_point


class Patterns:
    """Lets steps of many lengths share a graph although each is recorded, as steps with a counter are.

    It needs no guards, because a step's own recording shows whether it follows a pattern.
    """

    def __init__(self) -> None:
        # Each list has the patterns of one Example.kind, with the oldest first.
        self._patterns: dict[Hashable, list[Pattern]] = defaultdict(list)
        # Each list has the examples of one Example.kind that await a pattern, with the latest first.
        self._examples: dict[Hashable, list[Example]] = defaultdict(list)

    def find(self, example: Example) -> tuple[Pattern, Point] | None:
        """Returns the oldest pattern that describes a recording, with the recording's point, or else None."""
        for pattern in self._patterns[example.kind()]:
            point = pattern.axes.point_of(example.sizes)
            if point is not None and pattern.matches(example.recording, point):
                return pattern, point
        return None

    def add(self, example: Example) -> None:
        """Takes note of a recording that follows no pattern, and fits one if there are enough of its kind."""
        examples = self._examples[example.kind()]
        if any(other.sizes == example.sizes for other in examples):
            return
        examples[:] = [example, *examples[: _MAX_EXAMPLES - 1]]
        with suppress(NoFit):
            pattern, _, _ = _fit_pattern(examples)
            self._patterns[example.kind()].append(pattern)
            examples.clear()


Probe = Callable[[Batch, Callable[[Recorder], Guarding]], Example | None]
"""Records a step within a mode, and then undoes it. It returns None if the step fails."""


class DynamicRecording:
    """A pattern for a step's recordings, with what probes have shown about the lengths at which it holds."""

    def __init__(self, examples: Sequence[Example]) -> None:
        """Fits the pattern to as many of the first examples as it needs, or raises NoFit."""
        self.pattern, fit, by_point = _fit_pattern(examples)
        self._scalars = items_of(fit.template([by_point[point].scalars() for point in fit.points]))
        self._formulas = [(i, x) for i, x in enumerate(self._scalars) if isinstance(x, Formula)]
        self._behaviour = examples[0].behaviour
        self._agreeing = list(fit.points)
        self._failed: list[Point] = []
        self._guards: list[list[Guard]] = []

    def scalars_at(self, point: Point, scalars: _Scalars) -> _Scalars:
        """Returns the scalars of a step as they would be at another point."""
        result = scalars.copy()
        for index, formula in self._formulas:
            result[index] = formula.at(point)
        return result

    def predicts(self, example: Example, point: Point) -> bool:
        """Reports whether a recorded example is what the formulas give at a point."""
        if example.behaviour != self._behaviour or not self.pattern.matches(example.recording, point):
            return False
        scalars = [x.at(point) if isinstance(x, Formula) else x for x in self._scalars]
        return bool(np.allclose(scalars, example.scalars(), TOLERANCE, 0, equal_nan=True))

    def covers(self, point: Point) -> bool:
        """Reports whether the pattern is known to hold at a point, so that the step need not be recorded there."""
        is_between = self._has_longer(point) and self._has_shorter(point)
        return is_between and any(hold(guards, point) for guards in self._guards)

    def extend(self, point: Point, batch: Batch, probe: Probe) -> int:
        """Tries to cover a point, and returns the number of probes that have failed.

        It probes well beyond the point, so that batches that are sorted by length need few probes.
        """
        if self._is_beyond_failure(point):
            return 0
        failures = len(self._failed)
        if not self._guards or not self._has_longer(point):
            self._probe(self._longer(point), batch, probe)
        if not self._has_shorter(point):
            self._probe(tuple(max(MIN_LENGTH, length // 4) for length in point), batch, probe)
        if not self.covers(point):
            self._probe(point, batch, probe)
        return len(self._failed) - failures

    def verify(self, point: Point, batch: Batch, probe: Probe) -> None:
        """Probes exactly one point, and notes whether the pattern holds there. Unlike extend, it looks no further."""
        self._probe(point, batch, probe)

    def drop_guards(self) -> bool:
        """Forgets the shape guards, so that a new probe is needed, and reports whether there were any."""
        guards, self._guards = self._guards, []
        return bool(guards)

    def _has_longer(self, point: Point) -> bool:
        return any(_is_within(point, other) for other in self._agreeing)

    def _has_shorter(self, point: Point) -> bool:
        return any(_is_within(other, point) for other in self._agreeing)

    def _is_beyond_failure(self, point: Point) -> bool:
        """Reports whether a probe has failed between the point and all that agree."""
        is_too_long = any(_is_within(other, point) and not self._has_longer(other) for other in self._failed)
        return is_too_long or any(_is_within(point, other) and not self._has_shorter(other) for other in self._failed)

    def _longer(self, point: Point) -> Point:
        """Returns the point for a probe at longer lengths: twice the given one, or half the way to a failed probe.

        Code that pads to a multiple of 8 looks like a formula if all probed lengths differ by multiples of 8. Each
        length is therefore raised until its distances from the agreeing points have no common divisor.
        """
        longer = [2 * length for length in point]
        for failed in self._failed:
            if _is_within(point, failed) and not self._has_longer(failed):
                longer = [min(far, (near + limit) // 2) for near, far, limit in zip(point, longer, failed)]
        for axis in range(len(longer)):
            while math.gcd(*(longer[axis] - other[axis] for other in self._agreeing)) != 1:
                longer[axis] += 1
        return tuple(longer)

    def _probe(self, point: Point, batch: Batch, probe: Probe) -> None:
        """Records the step at a point, and notes whether the pattern predicts that recording.

        It does nothing for a point beyond one that has failed.
        """
        if self._is_beyond_failure(point):
            return
        guards: list[Guard] = []

        def guarding(recorder: Recorder) -> Guarding:
            return Guarding(point, lambda tensor: self._shape_of(recorder.find(tensor)), guards)

        example = probe(meta_batch(batch, self.pattern.axes.sizes_at(point)), guarding)
        if example is not None and self.predicts(example, point):
            self._agreeing.append(point)
            self._guards.append(guards)
        else:
            self._failed.append(point)

    def _shape_of(self, number: int | None) -> Shape | None:
        if number is None:
            return None
        layout = items_of(self.pattern.layouts)[number]
        return None if isinstance(layout, tuple) else items_of(items_of(layout)[0])


def _is_within(inner: Point, outer: Point) -> bool:
    return all(a <= b for a, b in zip(inner, outer))


def meta_batch(batch: Batch, sizes: Sizes) -> Batch:
    """Returns a batch with other sizes. It has no elements, so a recording can read only its answers."""
    remaining = iter(sizes)
    tensors = []
    for x in batch.tensors:
        shape = [max(next(remaining), 0) for _ in x.shape]
        order = range(x.dim()) if x.is_contiguous() else x.dim_order()
        tensors.append(torch.empty_permuted(shape, list(order), dtype=x.dtype, device="meta"))
    return replace(batch, tensors=tensors, is_readable=False)


class Specialization(NamedTuple):
    """A dynamic recording at the lengths of one batch."""

    dynamic: DynamicRecording
    point: Point


class DynamicRecordings:
    """The dynamic recordings of the calls whose guards differ only in the batch's sizes."""

    def __init__(self) -> None:
        self._dynamic: list[DynamicRecording] = []
        self._specializations: dict[Sizes, Specialization | None] = {}
        # Each list has the examples of one Example.kind that await a pattern, with the latest first.
        self._examples: dict[Hashable, list[Example]] = defaultdict(list)
        self._failed_probes = 0

    def add(self, example: Example) -> None:
        """Takes note of a step that no dynamic recording covers, and fits one if there are enough of its kind."""
        examples = self._examples[example.kind()]
        if any(other.sizes == example.sizes for other in examples):
            return
        examples[:] = [example, *examples[: _MAX_EXAMPLES - 1]]
        try:
            self._dynamic.insert(0, DynamicRecording(examples))
        except NoFit:
            return
        examples.clear()
        self._specializations = {
            sizes: specialization
            for sizes, specialization in self._specializations.items()
            if specialization is not None
        }

    def doubt(self) -> None:
        """Drops all shape guards, because other code of the user has run and the step may now branch differently.

        A dynamic recording that no probe had confirmed is dropped entirely.
        """
        self._dynamic = [dynamic for dynamic in self._dynamic if dynamic.drop_guards()]
        self._specializations = {}
        self._failed_probes = 0

    def find(self, batch: Batch, probe: Probe) -> Specialization | None:
        if not self._dynamic:
            return None
        sizes = batch.sizes()
        if sizes not in self._specializations:
            self._specializations[sizes] = self._search(sizes, batch, probe)
        return self._specializations[sizes]

    def found(self, sizes: Sizes) -> Specialization | None:
        """Returns what find has returned for these sizes, or None if it has not seen them. It makes no probe."""
        return self._specializations.get(sizes)

    def _search(self, sizes: Sizes, batch: Batch, probe: Probe) -> Specialization | None:
        """Returns a dynamic recording that covers some sizes, with their point, or None.

        If none covers them yet, it probes to extend one, unless too many probes have failed.
        """
        points = ((dynamic, dynamic.pattern.axes.point_of(sizes)) for dynamic in self._dynamic)
        candidates = [Specialization(dynamic, point) for dynamic, point in points if point is not None]
        for specialization in candidates:
            if specialization.dynamic.covers(specialization.point):
                return specialization
        for specialization in candidates:
            if self._failed_probes < _MAX_FAILED_PROBES:
                self._failed_probes += specialization.dynamic.extend(specialization.point, batch, probe)
            if specialization.dynamic.covers(specialization.point):
                return specialization
        return None
