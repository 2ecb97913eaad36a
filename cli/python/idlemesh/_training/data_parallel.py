"""Runs the user's own step on groups of batches, with one batch for each device.

With several devices, the step must change the user's objects once for each group, and not once for each batch. Each
batch's step is therefore only previewed, from the objects as they were before the group, which gives that rank's
sample. The first batch's step is then taken for real, which changes the objects and gives the update.
"""

from collections.abc import Hashable
from dataclasses import replace
from typing import NamedTuple

import numpy as np
import torch

from .._base.tree import to_numpy
from .._capture.dataflow import Compact
from .._capture.function import Batch, Function
from .._capture.objects import Path
from .._capture.recording import Recording
from .._capture.scalars import HostValues
from .._capture.snapshot import Leaf, RandomState
from .._compile.split import Split, refuse_division
from .._dynamic_shapes.formulas import Point
from .._traces.outline import Outline
from .steps import Steps
from .variants import Phase, Step, Variant


class _First(NamedTuple):
    """The first call of a group, with all that is needed to make it again."""

    batch: Batch
    seed: int
    random: RandomState
    step: Step


class _Update(NamedTuple):
    """The part of a variant that runs once for each group, at some lengths. users_calls omits the optimizers."""

    variant: Variant
    calls: Compact
    users_calls: Compact


class Groups:
    """Turns the calls of a data-parallel loop into the steps of ranks and into updates."""

    def __init__(self, steps: Steps, step: Function) -> None:
        self._steps, self._step = steps, step
        self._size = 0  # This is the number of batches in the current group.
        self._first: _First
        self._rank_variants: dict[tuple[Variant, bool], Variant] = {}
        self._update_variants: dict[Hashable, Variant] = {}  # The keys are results of Recording.signature.
        self._updates: dict[tuple[Variant, Point], _Update] = {}

    def take(self, phase: Phase, function: Function, batch: Batch, seed: int) -> tuple[Step | None, dict[Path, Leaf]]:
        """Takes one step, and returns it with the changes to the objects, as Steps.take does.

        A training batch joins the current group, and an update ends that group.
        """
        if phase == "train":
            return self._add(batch, seed)
        if phase == "update":
            return self._end_group()
        step, changes = self._steps.take(phase, function, batch, seed)
        if phase == "validation" and step is not None:
            for name in step.variant.recording.assigned:
                reason = f"validate changes {name}, of which each would need its own copy; return the value instead"
                refuse_division(reason, step.variant.recording.describe(name))
        return step, changes

    def _add(self, batch: Batch, seed: int) -> tuple[Step, dict[Path, Leaf]]:
        """Adds a batch to the current group, and returns its rank's step. The optimizers advance only in _end_group."""
        is_first = self._size == 0
        random = self._steps.state.random_state() if is_first else None
        step, changes = self._steps.preview(self._step, batch, seed)
        if random is not None:
            self._first = _First(batch, seed, random, step)
        else:
            self._require_same_variables(step)
            self._require_same_calls(step)
        self._size += 1
        key = step.variant, is_first
        if key not in self._rank_variants:
            self._rank_variants[key] = replace(step.variant, graph=None, is_first_rank=is_first)
        return replace(step, variant=self._rank_variants[key], rows=[]), changes

    def _end_group(self) -> tuple[Step, dict[Path, Leaf]]:
        """Returns the group's update. It takes the first batch's step again, this time keeping its effects."""
        first, random = self._first, self._steps.state.random_state()
        first.random.restore()
        try:
            step, changes = self._steps.take("train", self._step, first.batch, first.seed)
        finally:
            random.restore()
        assert step is not None
        self._require_same_variables(step)
        update = self._update_of(step)
        values = update.variant.host_values.add(self._with_values(update.calls, step))
        self._size = 0
        return Step(update.variant, values, step.rows, step.checksum), changes

    def _update_of(self, step: Step) -> _Update:
        """Returns a step's update. Batches of all shapes usually share its graph."""
        key = step.variant, step.point
        if key not in self._updates:
            calls, users_calls = _split_of(step).for_update(step.variant.recording_at(step.point))
            signature = calls.recording.signature()
            if signature not in self._update_variants:
                recording = self._with_values(calls, step)
                number = len(self._update_variants)
                self._update_variants[signature] = Variant(number, "update", recording, HostValues(recording))
            variant = self._update_variants[signature]
            self._updates[key] = _Update(variant, calls._replace(recording=variant.recording), users_calls)
        return self._updates[key]

    def _with_values(self, part: Compact, step: Step) -> Recording:
        """Returns a part of a variant's recording with one step's scalars and constants filled in."""
        values = np.append(step.values.scalars(), self._size)[part.scalars].tolist()
        scalars = [type(old)(new) for old, new in zip(part.recording.scalars, values)]
        constants = list(step.variant.recording.constants)
        for index, data in step.values.constants:
            elements = torch.from_numpy(np.frombuffer(data, to_numpy(constants[index]).dtype).copy())
            constants[index] = elements.view_as(constants[index]).to(constants[index].dtype)
        return replace(part.recording, scalars=scalars, constants=[constants[index] for index in part.constants])

    def _require_same_variables(self, step: Step) -> None:
        first = self._first.step
        if step.variant is first.variant:
            return
        names = [{*split.sums, *split.update.assigned} for split in map(_split_of, (first, step))]
        for name in sorted(names[0] ^ names[1]):
            recording = (first if name in names[0] else step).variant.recording
            refuse_division(f"only some batches of a group change {name}", recording.describe(name))

    def _require_same_calls(self, step: Step) -> None:
        """Refuses an update that differs between the ranks, whose copies of the model would then drift apart."""
        first = self._first.step
        if (step.variant, step.point, step.values) == (first.variant, first.point, first.values):
            return
        ours, theirs = (self._with_values(self._update_of(x).users_calls, x) for x in (first, step))
        if not ours.constants and (ours.calls, ours.scalars) == (theirs.calls, theirs.scalars):
            return
        difference = Outline(ours).difference(Outline(theirs))
        if difference is not None:
            refuse_division(f"the update differs between the batches of a group in {difference}")


def _split_of(step: Step) -> Split:
    assert step.variant.split is not None
    return step.variant.split
