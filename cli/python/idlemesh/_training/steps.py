"""Goes through the steps of a run on this machine, without computing them.

A step is a function of its batch's shapes and of the Python objects that it can reach. Once two recordings from the
same starting point agree, later steps from there reuse them and skip the user's code. All shapes of one family count
as the same. Any other step is recorded anew, so whatever changes from step to step is carried: its numbers become
inputs, and its branches variants.
"""

import functools
from collections import Counter
from collections.abc import Callable, Hashable
from dataclasses import dataclass
from typing import Any, Literal

import numpy as np
import torch

from .._base.errors import Unsupported, warn
from .._base.tree import Array
from .._capture.function import Batch, Function, Tracer
from .._capture.journal import Journal, changed_names, difference, is_plain_value
from .._capture.objects import Path, name_of
from .._capture.recorder import Recorder
from .._capture.recording import Recording
from .._capture.scalars import HostValues, StepValues, digest
from .._capture.snapshot import Leaf
from .._capture.state import State, View
from .._compile.compare import Comparison
from .._compile.program import require_room
from .._compile.replay import NO_SLOTS, lower
from .._dynamic_shapes.families import Example, Families, Member, Pattern
from .._dynamic_shapes.formulas import Point
from .._dynamic_shapes.guards import Guarding
from .optimizer_twin import Forecast
from .schedulers import HostCall, Hosts, HostStep

Phase = Literal["train", "update", "validation", "epoch"]

_MAX_TRANSITIONS = 2000
_MAX_FAMILY_STARTS = 64
_MAX_GROWTH = 3  # steps in which a list may gain a tensor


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
    point: Point = ()
    """The batch's lengths, if the variant has a pattern."""


@dataclass
class _Transition:
    """What a step has done from some starting point."""

    variant: Variant
    values: StepValues
    calls: tuple[HostCall, ...]
    fingerprint: bytes
    """That of the objects after the step."""
    forecast: Forecast | None = None
    """Where the scalars of its traced optimizers come from, if it has such."""
    after: View | None = None
    """The objects after the step, once another recording has agreed."""
    is_erratic: bool = False
    """Whether two recordings have disagreed, so that something unseen decides what the step does."""

    def predict(self, host: HostStep, member: Member | None) -> Array | None:
        """Returns the scalars of another step from the same starting point, or None if they are not known."""
        scalars = self.values.scalars()
        if member is not None:
            scalars = member.family.scalars_at(member.point, scalars)
        if not host.twins:
            return scalars
        twins = host.joined_twins()
        return self.forecast.predict(twins, scalars) if self.forecast and twins else None

    def agrees(self, other: "_Transition", scalars: Array) -> bool:
        """Reports whether another recording is what this one predicts, given the scalars that it predicts."""
        mine, theirs = ((x.variant.number, x.values.constants, x.calls, x.fingerprint) for x in (self, other))
        return mine == theirs and np.array_equal(scalars, other.values.scalars(), equal_nan=True)


@dataclass(frozen=True)
class _Start:
    """A step's starting point. Its fields are None if it cannot be told from others."""

    key: Hashable = None
    families: Families | None = None
    member: Member | None = None

    def confirmed_by(self, example: Example) -> "_Start":
        """Returns the starting point of a step that has been recorded, which is unknown if its family was wrong."""
        if self.member is None or self.member.family.predicts(example, self.member.point):
            return self
        return _Start()


class Steps:
    """Turns calls of the user's functions into steps. The state must be borrowed."""

    def __init__(self, state: State, compares: bool, freezes: bool) -> None:
        """With freezes, a Python value that changes keeps its second value and causes a warning."""
        self._tracer = Tracer(state)
        self.state, self.hosts = state, Hosts(state, self._tracer.new_recorder)
        self.variants: dict[Hashable, Variant] = {}
        optimizers = state.view.counters | self.hosts.leaves | self.hosts.initial_leaves()
        self.journal = Journal(state.view.leaves | optimizers)
        self.compared: set[Phase] = set()
        """The phases whose first step was compared with eager PyTorch."""
        self._compares, self._freezes = compares, freezes and self.hosts.all_fused
        self._has_skipped = False  # since the last recording
        self._transitions: dict[Hashable, _Transition] = {}
        self._families: dict[Hashable, Families] = {}  # by a starting point without its sizes
        self._differences: dict[tuple[bytes, bytes], dict[Path, Leaf]] = {}
        self._first_draws: dict[Phase, int] = {}
        self._growth: Counter[Path] = Counter()
        self._frozen: set[str] = set()
        self._watched = [(name, tensor) for name, tensor in state.view.tensors.items() if not tensor.is_inference()]
        self._versions = self._tensor_versions()

    def take(self, phase: Phase, function: Function, batch: Batch) -> Step | None:
        """Takes one step. It returns None for the end of an epoch at which the mesh has nothing to do."""
        self.note_outside_changes()
        before, settings = self.state.view, self.hosts.leaves
        start = self._start(phase, function, batch)
        step, changes = self._repeat(start) or self._record(phase, function, batch, start)

        self.hosts.refresh()
        is_sample = phase != "epoch" or bool(step.variant.recording.assigned)
        if is_sample:
            self.journal.start_sample()
        self.journal.add(self._difference(before) | difference(settings, self.hosts.leaves) | changes)
        return step if is_sample else None

    def _repeat(self, start: _Start) -> tuple[Step, dict[Path, Leaf]] | None:
        """Takes a step without the user's code, if that is possible. It also returns the optimizers' changes."""
        known, member = self._transitions.get(start.key), start.member
        if known is None or known.after is None:
            return None
        host = self.hosts.repeat(known.calls, lambda host: not host.twins or known.predict(host, member) is not None)
        if host is None:
            return None
        self.state.go_to(known.after)
        self._has_skipped = True
        values = known.values
        scalars = known.predict(host, member) if host.twins or member else None
        if scalars is not None:
            values = known.variant.host_values.add_scalars(scalars, values.constants)
        return Step(known.variant, values, host.rows, member.point if member else ()), host.changes

    def note_outside_changes(self) -> None:
        """Takes note of what the loader has done to the objects since the last step."""
        before, settings = self.state.view, self.hosts.leaves
        if not self.state.is_current():
            self.state.refresh()
            if self._freezes:  # The starting points of frozen steps do not include Python values.
                self._forget()
        self.hosts.refresh()
        # The objects that a loader creates, such as its own bookkeeping, end with its epoch and must not come back.
        changes = self._difference(before).items()
        values = {path: leaf for path, leaf in changes if path in before.leaves and is_plain_value(leaf)}
        self.journal.add(values | difference(settings, self.hosts.leaves))
        for (name, tensor), version in zip(self._watched, self._versions):
            if tensor._version != version:
                raise Unsupported(f"{name} is changed in place between steps; change it in the step or in after_epoch")

    def allow_loading(self, everything: bool) -> None:
        """Accepts what Run.load may have written since the last step: the changing tensors, or else all."""
        for i, (name, tensor) in enumerate(self._watched):
            if everything or name in self.state.changing:
                self._versions[i] = tensor._version

    def _forget(self) -> None:
        self._transitions.clear()
        self._families.clear()

    def _tensor_versions(self) -> list[int]:
        return [tensor._version for _, tensor in self._watched]

    def _difference(self, before: View) -> dict[Path, Leaf]:
        after = self.state.view
        if before is after:
            return {}
        key = before.fingerprint, after.fingerprint
        if len(self._differences) >= _MAX_TRANSITIONS:
            self._differences.clear()
        if key not in self._differences:
            self._differences[key] = difference(before.leaves, after.leaves)
        return self._differences[key]

    def _start(self, phase: Phase, function: Function, batch: Batch) -> _Start:
        kind = batch.kind()
        if kind is None or phase == "epoch":
            return _Start()
        without_sizes = phase, kind, self._objects_key()
        families = self._families.get(without_sizes)
        if families is None:
            if len(self._families) >= _MAX_FAMILY_STARTS:
                del self._families[next(iter(self._families))]
            families = self._families[without_sizes] = Families()
        member = families.find(batch, functools.partial(self._probe, function))
        return _Start((without_sizes, member.family if member else batch.sizes()), families, member)

    def _objects_key(self) -> Hashable:
        return self.state.view.variable_names if self._freezes else self.state.view.fingerprint

    def _catch_up(self, with_twins: bool) -> None:
        """Prepares the objects for the user's code after steps that have skipped it."""
        self.hosts.prepare_recording(with_twins)
        if self._has_skipped and not self.hosts.all_fused:
            self.state.refresh()
        self._has_skipped = False

    def _call(self, recorder: Recorder, function: Function, batch: Batch) -> tuple[Recording, HostStep]:
        host = HostStep()
        self._tracer.record(recorder, function, batch, self.hosts.watching(recorder, host))
        recorder.recording.assigned |= {name: recorder.number(tensor) for name, tensor in host.states.items()}
        self.state.changing.update(host.states)
        return recorder.finish(), host

    def _example(self, batch: Batch, recording: Recording, host: HostStep) -> Example:
        """Describes the step that has just been recorded."""
        values = tuple(map(digest, recording.constants)), tuple(recording.reads)
        outcome = tuple(host.calls), host.is_repeatable, self._objects_key(), values
        return Example(batch.sizes(), recording, outcome, frozenset(host.traced_scalars))

    def _probe(self, function: Function, batch: Batch, mode: Callable[[Recorder], Guarding]) -> Example | None:
        """Records a step that is not part of the run, and undoes it."""
        self._catch_up(with_twins=False)
        recorder = self._tracer.new_recorder()
        try:
            with self.state.undoing(), self.hosts.undoing_counts():
                recording, host = self._call(recorder, mode(recorder).around(function), batch)
                return self._example(batch, recording, host)
        except Exception:  # noqa: BLE001  # The model need not accept lengths that no batch has.
            return None
        finally:
            self._versions = self._tensor_versions()

    def _record(self, phase: Phase, function: Function, batch: Batch, start: _Start) -> tuple[Step, dict[Path, Leaf]]:
        """Takes a step with the user's code. It also returns the optimizers' changes."""
        state = self.state
        self._catch_up(with_twins=start.key in self._transitions)
        recorder = self._tracer.new_recorder()
        is_first = all(variant.phase != phase for variant in self.variants.values())
        before, random, changing = state.view, state.random_state(), len(state.changing)
        backup = state.backup() if is_first and self._compares and phase != "update" else None
        recording, host = self._call(recorder, function, batch)
        has_drawn = random.has_advanced()
        self._check_growth(before)
        self._check_seed(phase, recorder.first_draw, recording)

        example = self._example(batch, recording, host)
        start = start.confirmed_by(example)
        member = start.member
        if member is not None:  # Formulas may round differently, and a step's result must not depend on being recorded.
            recording.scalars = member.family.scalars_at(member.point, recording.scalars)
        variant = self._variant(phase, recording, member.family.pattern if member else None)
        if is_first:  # The first graph shows early whether the mesh has every operator.
            variant.graph = lower(recording, NO_SLOTS, stacks_results=True)
        if backup is not None and variant.graph is not None:
            comparison = Comparison(state, backup, random, function, batch, recording, host.rows)
            if comparison.run(variant.graph, stacks_results=True):
                self.compared.add(phase)
        self._versions = self._tensor_versions()

        transition = _Transition(variant, variant.host_values.add(recording), tuple(host.calls), state.view.fingerprint)
        if len(state.changing) > changing:  # Python may have read a tensor that has now begun to change.
            self._forget()
        if start.families is not None and host.is_repeatable and not recording.has_host_draws():
            self._remember(start, transition, host, before, has_drawn)
            if member is None and not has_drawn:
                start.families.add(example)
        self.hosts.drop_twins()
        changes = difference(before.counters, state.view.counters) | host.changes
        return Step(variant, transition.values, host.rows, member.point if member else ()), changes

    def _remember(self, start: _Start, transition: _Transition, host: HostStep, before: View, has_drawn: bool) -> None:
        """Keeps a transition, and trusts it if the last one from the same starting point has predicted it."""
        earlier = self._transitions.pop(start.key, None)
        if len(self._transitions) >= _MAX_TRANSITIONS:
            del self._transitions[next(iter(self._transitions))]
        self._transitions[start.key] = transition
        if earlier is None:
            return
        self.hosts.step_twins(host)
        twins, scalars = host.joined_twins(), earlier.predict(host, start.member)
        if host.twins and twins:
            transition.forecast = Forecast.of(twins, transition.values.scalars().tolist(), host.traced_scalars)
        if scalars is None:  # The twins have only begun, or an optimizer has changed its method.
            transition.is_erratic = earlier.is_erratic
            return
        agrees = earlier.agrees(transition, scalars) and not has_drawn
        if self._freezes and not agrees:
            self._warn_of_frozen(earlier, transition, before, has_drawn)
        transition.is_erratic = not self._freezes and (earlier.is_erratic or not agrees)
        if not transition.is_erratic:
            transition.after = self.state.view

    def _warn_of_frozen(self, earlier: _Transition, transition: _Transition, before: View, has_drawn: bool) -> None:
        names = ["a random number"] if has_drawn else changed_names(before.leaves, self.state.view.leaves)
        if not names and (earlier.variant is not transition.variant or earlier.values != transition.values):
            names = ["a Python value"]
        names = [name for name in names if name not in self._frozen]
        self._frozen.update(names)
        if names:
            warn(
                f"{', '.join(names[:3])} changes from step to step, but train freezes it after the second; "
                "idlemesh.loop carries such values"
            )

    def _variant(self, phase: Phase, recording: Recording, pattern: Pattern | None) -> Variant:
        key = (phase, recording.signature()) if pattern is None else (phase, pattern)
        variant = self.variants.get(key)
        if variant is None:
            if self.variants:
                require_room(self.variants, next(reversed(self.variants.values())).recording, recording)
            variant = Variant(len(self.variants), phase, recording, HostValues(recording), pattern=pattern)
            self.variants[key] = variant
        return variant

    def _check_growth(self, before: View) -> None:
        """Refuses a list that collects a tensor from every step, because each step would need a graph of its own."""
        after = self.state.view
        new = (self.state.variables[name] for name in after.tensors.keys() - before.tensors.keys())
        own = (variable.paths[0] for variable in new if not variable.in_optimizer and not variable.is_gradient)
        paths = (path for path in own if path not in before.leaves)
        for owner in {path[:i] for path in paths for i in range(len(path)) if _has_grown(path[:i], before, after)}:
            self._growth[owner] += 1
            if self._growth[owner] > _MAX_GROWTH:
                raise Unsupported(f"{name_of(owner)} collects a tensor from every step; return it as a metric instead")

    def _check_seed(self, phase: Phase, first_draw: int | None, recording: Recording) -> None:
        if first_draw is None or recording.has_host_draws():
            return
        if self._first_draws.get(phase) == first_draw:
            message = "the step seeds PyTorch's generator, but the mesh draws new numbers in every step"
            if not self._freezes:
                raise Unsupported(message + "; draw them once, outside the step")
            warn(message)
        self._first_draws[phase] = first_draw


def _has_grown(path: Path, before: View, after: View) -> bool:
    leaves: list[Any] = [before.leaves.get(path), after.leaves.get(path)]
    return all(type(leaf) is tuple and leaf[0] in ("list", "dict") for leaf in leaves) and leaves[0] != leaves[1]
