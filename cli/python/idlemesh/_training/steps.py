"""Goes through the steps of a run on this machine, without computing them.

A step is a function of its batch's shapes and of the Python objects that it can reach. Once two recordings from the
same starting point agree, later steps from there reuse them and skip the user's code. All shapes of one family count
as the same. Any other step is recorded anew, so whatever changes from step to step is carried: its numbers become
inputs, and its branches variants. The module audit checks the recordings that are reused.
"""

import functools
from collections import Counter
from collections.abc import Callable, Hashable, Iterator
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass
from typing import Any, Literal

import numpy as np
import torch

from .._base.errors import Unsupported, warn
from .._base.tree import Array
from .._capture.function import Batch, Function, Tracer
from .._capture.journal import Journal, difference, is_object
from .._capture.objects import Path, find, is_below, name_of
from .._capture.opaque import Watch
from .._capture.recorder import Recorder
from .._capture.recording import Recording
from .._capture.scalars import HostValues, StepValues, digest
from .._capture.snapshot import Leaf
from .._capture.state import State, View
from .._compile.compare import Comparison, warn_skipped
from .._compile.program import require_room
from .._compile.replay import NO_SLOTS, lower
from .._dynamic_shapes.families import Example, Families, Member, Pattern, stand_in
from .._dynamic_shapes.formulas import Point
from .._dynamic_shapes.guards import Guarding
from .audit import Auditor, Outline, Trace
from .optimizer_twin import Forecast
from .schedulers import HostCall, Hosts, HostStep

Phase = Literal["train", "update", "validation", "epoch"]

_MAX_TRANSITIONS = 2000
_MAX_FAMILY_STARTS = 64
_MAX_GROWTH = 3  # steps in which a list may gain a tensor
_MAX_FALSE_ALARMS = 3  # changes of an opaque object in a row that leave the step as it was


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


@dataclass
class _Transition:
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

    def __init__(self, state: State, *, compares: bool, reuses: bool, is_train: bool) -> None:
        self._tracer = Tracer(state)
        self.state, self.hosts = state, Hosts(state, self._tracer.new_recorder)
        self.variants: dict[Hashable, Variant] = {}
        optimizers = state.view.counters | self.hosts.leaves | self.hosts.initial_leaves()
        self.journal = Journal(state.view.leaves | optimizers, state.view.snapshot)
        self.compared: set[Phase] = set()
        """The phases whose first step was compared with eager PyTorch."""
        self.discarded: set[str] = set()
        """The gradients that a training step has started with, and has cleared or replaced."""
        self._compares, self._reuses, self._is_train = compares, reuses, is_train
        self._auditor = Auditor(self._retrace)
        self._watch = Watch(state.view.snapshot)
        self._alarms: Counter[str] = Counter()  # by opaque object, since a change has last mattered
        self._trained = 0
        self._has_skipped = False  # since the last recording
        self._transitions: dict[Hashable, _Transition] = {}
        self._families: dict[Hashable, Families] = {}  # by a starting point without its sizes
        self._differences: dict[tuple[bytes, bytes], dict[Path, Leaf]] = {}
        self._first_draws: dict[Phase, int] = {}
        self._growth: Counter[Path] = Counter()
        self._watched = [(name, tensor) for name, tensor in state.view.tensors.items() if not tensor.is_inference()]
        self._versions = self._tensor_versions()

    def take(self, phase: Phase, function: Function, batch: Batch, seed: int) -> tuple[Step | None, dict[Path, Leaf]]:
        """Takes one step, and returns it with its changes and the loader's. A callback may give the mesh no step.

        The seed is for the random numbers that the step draws on this machine.
        """
        outside = self.outside_changes()
        self._trained += phase == "train"
        before, settings = self.state.view, self.hosts.leaves
        start = self._start(phase, function, batch)
        repeated = self._repeat(start)
        if repeated is None:
            with nullcontext() if phase == "epoch" else _own_generator(seed):
                step, changes = self._record(phase, function, batch, start)
        else:
            step, changes = repeated

        self.hosts.refresh()
        changes = outside | self._difference(before) | difference(settings, self.hosts.leaves) | changes
        if repeated is not None:
            self._auditor.note_reuse(self._transitions[start.key].trace, self._trained)
        return step, changes

    def audit(self) -> None:
        """Refuses the run unless every trace that it has reused still holds."""
        self._note_opaque_changes()
        self._auditor.audit()

    def doubt(self) -> None:
        """Makes every trace be confirmed before its next use, because other code of the user has run."""
        for transition in self._transitions.values():
            transition.after = None
            transition.is_doubted = True
        for families in self._families.values():
            families.doubt()

    def has_random_operators(self) -> bool:
        return any(variant.recording.draws for variant in self.variants.values())

    def _repeat(self, start: _Start) -> tuple[Step, dict[Path, Leaf]] | None:
        """Takes a step without the user's code, if that is possible. It also returns the optimizers' changes."""
        known, member = self._transitions.get(start.key), start.member
        if known is None or known.after is None or not self._reuses:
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
        return _step(known, values, host, member), host.changes

    def outside_changes(self) -> dict[Path, Leaf]:
        """Returns what the loader has done to the objects since the last step."""
        before, settings = self.state.view, self.hosts.leaves
        self._note_opaque_changes()
        if not self.state.is_current():
            self.state.refresh()
            self.hosts.require_same()
            self._watch = Watch(self.state.view.snapshot)
        self.hosts.refresh()
        self._require_unchanged_tensors()
        return _without_new_objects(self._difference(before), before) | difference(settings, self.hosts.leaves)

    def _require_unchanged_tensors(self) -> None:
        for (name, tensor), version in zip(self._watched, self._versions):
            if tensor._version != version:
                raise Unsupported(f"{name} is changed in place between steps; change it in the step or in after_epoch")

    def _note_opaque_changes(self) -> None:
        """Doubts the traces after a change. An object that changes without effect, like a cursor, is left to audits."""
        changed = [name for name in self._watch.changes() if self._alarms[name] < _MAX_FALSE_ALARMS]
        if changed and any(transition.after is not None for transition in self._transitions.values()):
            self._alarms.update(changed)
        if changed:
            self._auditor.excuse()
            self.doubt()

    def allow_loading(self) -> None:
        """Accepts what Run.load has written to the tensors."""
        self._versions = self._tensor_versions()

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
            self.journal.note_objects(self._differences[key], after.snapshot)
        return self._differences[key]

    def _start(self, phase: Phase, function: Function, batch: Batch) -> _Start:
        kind = batch.kind()
        if kind is None or phase == "epoch":
            return _Start()
        without_sizes = phase, kind, self.state.view.fingerprint
        families = self._families.get(without_sizes)
        if families is None:
            if len(self._families) >= _MAX_FAMILY_STARTS:
                del self._families[next(iter(self._families))]
            families = self._families[without_sizes] = Families()
        member = families.find(batch, functools.partial(self._probe, function))
        return _Start((without_sizes, member.family if member else batch.sizes()), families, member)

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
        outcome = tuple(host.calls), host.is_repeatable, self.state.view.fingerprint, values
        return Example(batch.sizes(), recording, outcome, frozenset(host.traced_scalars))

    @contextmanager
    def _undoing(self) -> Iterator[Recorder]:
        """Yields a recorder for a step that is not part of the run, and undoes that step."""
        self._require_unchanged_tensors()
        try:
            with self.state.undoing(), self.hosts.probing():
                yield self._tracer.new_recorder()
        finally:
            self._versions = self._tensor_versions()

    def _probe(self, function: Function, batch: Batch, mode: Callable[[Recorder], Guarding]) -> Example | None:
        self._catch_up(with_twins=False)
        try:
            with self._undoing() as recorder:
                recording, host = self._call(recorder, mode(recorder).around(function), batch)
                return self._example(batch, recording, host)
        except Exception:  # noqa: BLE001  # The model need not accept lengths that no batch has.
            return None

    def _retrace(self, trace: Trace) -> Outline:
        state = self.state
        self.hosts.prepare_recording(with_twins=False)
        with self._undoing() as recorder:
            trace.before.snapshot.restore()
            state.refresh()
            before, state.changing = state.view, set(trace.changing)
            recording, host = self._call(recorder, trace.function, trace.batch)
            return Outline(recording, host, difference(before.leaves, state.view.leaves))

    def _record(
        self, phase: Phase, function: Function, batch: Batch, start: _Start
    ) -> tuple[Step | None, dict[Path, Leaf]]:
        """Takes a step with the user's code. It also returns the optimizers' changes."""
        state = self.state
        self._catch_up(with_twins=start.key in self._transitions)
        recorder = self._tracer.new_recorder()
        is_first = all(variant.phase != phase for variant in self.variants.values())
        before, random, changing = state.view, state.random_state(), frozenset(state.changing)
        backup = state.backup() if is_first and self._compares and phase in ("train", "validation") else None
        recording, host = self._call(recorder, function, batch)
        opaque = self._watch.changes()
        is_pure = not random.has_advanced() and not opaque
        self._check(phase, before, recorder)
        changes = difference(before.counters, state.view.counters) | host.changes
        if opaque:
            self._auditor.excuse()
            self.doubt()
        if len(state.changing) > len(changing):  # Python may have read a tensor that has now begun to change.
            self._forget()
        if phase == "epoch" and not recording.assigned:
            self._end_recording()
            return None, changes

        outline = Outline(recording, host, self._difference(before))
        trace = Trace(function, stand_in(batch, batch.sizes()), before, changing, outline, torch.is_grad_enabled())
        example = self._example(batch, recording, host)
        start = start.confirmed_by(example)
        member = start.member
        if member is not None:  # Formulas may round differently, and a step's result must not depend on being recorded.
            recording.scalars = member.family.scalars_at(member.point, recording.scalars)
        variant = self._variant(phase, recording, member.family.pattern if member else None)
        if is_first:  # The first graph shows early whether the mesh has every operator.
            variant.graph = lower(recording, NO_SLOTS, stacks_results=True)
        if backup is not None:
            self._compare(Comparison(state, backup, random, function, batch, recording, host.rows), variant, opaque)

        values = variant.host_values.add(recording)
        transition = _Transition(variant, values, tuple(host.calls), state.view.fingerprint, trace)
        if start.families is not None and host.is_repeatable and not recording.has_host_draws():
            self._remember(start, transition, host, is_pure)
            if member is None and is_pure:
                start.families.add(example)
        self._end_recording()
        return _step(transition, values, host, member), changes

    def _end_recording(self) -> None:
        self.hosts.drop_twins()
        self._versions = self._tensor_versions()
        self._watch = Watch(self.state.view.snapshot)

    def _compare(self, comparison: Comparison, variant: Variant, opaque: list[str]) -> None:
        if opaque:
            warn_skipped(f"the step changes {opaque[0]}, which cannot be set back")
        elif variant.graph is not None and comparison.run(variant.graph, stacks_results=True):
            self.compared.add(variant.phase)

    def _remember(self, start: _Start, transition: _Transition, host: HostStep, is_pure: bool) -> None:
        """Keeps a transition, and trusts it if the last one from the same starting point has predicted it.

        A step that is not pure has changed something that skipping it would leave as it is.
        """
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
        transition.is_erratic = earlier.is_erratic or not is_pure
        if scalars is None:  # The twins have only begun, or an optimizer has changed its method.
            return
        if not earlier.agrees(transition, scalars):
            transition.is_erratic |= not earlier.is_doubted
            self._alarms.clear()
        elif not transition.is_erratic:
            transition.after = self.state.view

    def _check(self, phase: Phase, before: View, recorder: Recorder) -> None:
        """Refuses what a recorded step must not do, and takes note of its gradients."""
        self.hosts.require_same()
        self._check_growth(before)
        self._check_seed(phase, recorder.first_draw, recorder.recording)
        if phase != "train":
            return
        after = self.state.view.tensors
        self.discarded.update(name for name, tensor in before.tensors.items() if after.get(name) is not tensor)
        if self._is_train:
            self._ignore_logs(before)

    def _ignore_logs(self, before: View) -> None:
        """Lets train reuse traces although its loss function appends Python values to a list in every step."""
        state, after = self.state, self.state.view
        for path, leaf in self._difference(before).items():
            if not _has_grown(path, before, after) or leaf[0] != "list" or leaf[1] < before.leaves[path][1]:
                continue
            log = find(state.roots, path)
            is_plain = type(log) is list and not any(x.path[: len(path)] == path for x in after.snapshot.tensors)
            if is_plain and self._reuses and len(log) > _MAX_GROWTH:
                warn(f"{name_of(path)} grows in every step, but train skips most of them; idlemesh.loop carries it")
                state.ignored[id(log)] = log
                state.refresh()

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
            if not self._is_train:
                raise Unsupported(message + "; draw them once, outside the step")
            warn(message)
        self._first_draws[phase] = first_draw


def _step(transition: _Transition, values: StepValues, host: HostStep, member: Member | None) -> Step:
    if member is None:
        return Step(transition.variant, values, host.rows, transition.trace.outline.checksum)
    return Step(transition.variant, values, host.rows, 0, member.point)  # The outline holds only for its own lengths.


@contextmanager
def _own_generator(seed: int) -> Iterator[None]:
    """Keeps a recording from using up PyTorch's generator, so that shuffling does not depend on what is recorded."""
    state = torch.get_rng_state()
    torch.default_generator.manual_seed(seed)
    try:
        yield
    finally:
        if torch.initial_seed() == seed:  # Otherwise the step has seeded it on purpose.
            torch.set_rng_state(state)


def _without_new_objects(changes: dict[Path, Leaf], before: View) -> dict[Path, Leaf]:
    """Leaves out the objects that a loader adds, such as its own bookkeeping, which end with its epoch."""
    objects = (path for path, leaf in changes.items() if is_object(leaf) or type(leaf) is tuple and leaf[0] == "same")
    added = {path for path in objects if before.leaves.get(path) is None}
    owners = {path[:-1] for path in added if path not in before.leaves and not is_object(changes.get(path[:-1]))}
    return {path: leaf for path, leaf in changes.items() if path not in owners and not is_below(path, added)}


def _has_grown(path: Path, before: View, after: View) -> bool:
    leaves: list[Any] = [before.leaves.get(path), after.leaves.get(path)]
    return all(type(leaf) is tuple and leaf[0] in ("list", "dict") for leaf in leaves) and leaves[0] != leaves[1]
