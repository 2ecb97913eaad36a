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

import torch

from .._base.errors import Unsupported
from .._base.tree import Array
from .._capture.function import Batch, Function, Tracer
from .._capture.journal import Journal, difference, is_object
from .._capture.objects import Path, is_below
from .._capture.opaque import Watch
from .._capture.recorder import Recorder
from .._capture.recording import Recording
from .._capture.scalars import HostValues, digest
from .._capture.snapshot import Leaf
from .._capture.state import State, View
from .._compile.compare import Comparison, warn_skipped
from .._compile.program import require_room
from .._compile.replay import NO_SLOTS, lower
from .._compile.split import noting_backward, refuse_division, split_step
from .._dynamic_shapes.families import Example, Families, Pattern, stand_in
from .._dynamic_shapes.guards import Guarding
from .audit import Auditor, Outline, Trace
from .optimizer_twin import Forecast
from .schedulers import Hosts, HostStep
from .step_checks import StepChecks
from .transitions import StartingPoint, Transition
from .variants import Phase, Step, Variant

_MAX_TRANSITIONS = 2000
_MAX_FAMILY_STARTS = 64
_MAX_FALSE_ALARMS = 3  # changes of an opaque object in a row that leave the step as it was


class Steps:
    """Turns calls of the user's functions into steps. The state must be borrowed."""

    def __init__(self, state: State, *, compares: bool, reuses: bool, is_train: bool, divides: bool) -> None:
        self._tracer = Tracer(state)
        self.state, self.hosts = state, Hosts(state, self._tracer.new_recorder)
        self.variants: dict[Hashable, Variant] = {}
        optimizers = state.view.counters | self.hosts.leaves | self.hosts.initial_leaves()
        self.journal = Journal(state.view.leaves | optimizers, state.view.snapshot)
        self.compared: set[Phase] = set()
        """The phases whose first step was compared with eager PyTorch."""
        self.checks = StepChecks(state, reuses=reuses, is_train=is_train)
        self._compares, self._reuses, self._divides = compares, reuses, divides
        self._auditor = Auditor(self._retrace)
        self._watch = Watch(state.view.snapshot)
        self._alarms: Counter[str] = Counter()  # by opaque object, since a change has last mattered
        self._trained = 0  # batches
        self._taken = 0  # steps of all phases, without previews
        self._has_skipped = False  # since the last recording
        self._transitions: dict[Hashable, Transition] = {}
        self._families: dict[Hashable, Families] = {}  # by a starting point without its sizes
        self._differences: dict[tuple[bytes, bytes], dict[Path, Leaf]] = {}
        self._watched = [(name, tensor) for name, tensor in state.view.tensors.items() if not tensor.is_inference()]
        self._versions = self._tensor_versions()

    def take(self, phase: Phase, function: Function, batch: Batch, seed: int) -> tuple[Step | None, dict[Path, Leaf]]:
        """Takes one step, and returns it with its changes and the loader's. A callback may give the mesh no step.

        The seed is for the random numbers that the step draws on this machine.
        """
        outside = self.outside_changes()
        self._trained += phase == "train" and not self._divides
        self._taken += 1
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

    def preview(self, function: Function, batch: Batch, seed: int) -> tuple[Step, dict[Path, Leaf]]:
        """Returns the training step that a batch would take now, with the loader's changes.

        Only the random generators advance. The step's values need not hold for the calls of its optimizers.
        """
        outside = self.outside_changes()
        self._trained += 1
        start = self._start("train", function, batch, is_preview=True)
        known = self._transitions.get(start.key)
        if known is not None and known.after is not None and self._reuses:
            self._auditor.note_reuse(known.trace, self._trained)
            return known.preview(start.member), outside

        self._catch_up(with_twins=False)
        with self.state.undoing(), self.hosts.probing(steps_schedulers=True):
            with _own_generator(seed):
                step, _ = self._record("train", function, batch, start)
            random = self.state.random_state()
        random.restore()
        self._end_recording()
        assert step is not None
        return step, outside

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

    def _repeat(self, start: StartingPoint) -> tuple[Step, dict[Path, Leaf]] | None:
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
        return known.step(values, host, member), host.changes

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

    def _start(self, phase: Phase, function: Function, batch: Batch, is_preview: bool = False) -> StartingPoint:
        kind = batch.kind()
        if kind is None or phase == "epoch":
            return StartingPoint(is_preview=is_preview)
        without_sizes = phase, kind, self.state.view.fingerprint
        families = self._families.get(without_sizes)
        if families is None:
            if len(self._families) >= _MAX_FAMILY_STARTS:
                del self._families[next(iter(self._families))]
            families = self._families[without_sizes] = Families()
        member = families.find(batch, functools.partial(self._probe, function))
        key = without_sizes, member.family if member else batch.sizes(), is_preview
        return StartingPoint(key, families, member, is_preview)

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
        self, phase: Phase, function: Function, batch: Batch, start: StartingPoint
    ) -> tuple[Step | None, dict[Path, Leaf]]:
        """Takes a step with the user's code. It also returns the optimizers' changes."""
        state = self.state
        self._catch_up(with_twins=start.key in self._transitions and not start.is_preview)
        recorder = self._tracer.new_recorder()
        if self._divides:
            recorder.around_backward = functools.partial(noting_backward, state, recorder)
        is_first = all(variant.phase != phase for variant in self.variants.values())
        before, random, changing = state.view, state.random_state(), frozenset(state.changing)
        backup = state.backup() if is_first and self._compares and phase in ("train", "validation") else None
        recording, host = self._call(recorder, function, batch)
        opaque = self._watch.changes()
        is_pure = not random.has_advanced() and not opaque
        self.hosts.require_same()
        if not start.is_preview:
            self.checks.check(phase, before, recorder)
        elif opaque:
            refuse_division(f"the step changes {opaque[0]}, which cannot be set back; change it in the loader")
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
        variant = self._variant(phase, recording, host, member.family.pattern if member else None)
        if is_first:  # The first graph shows early whether the mesh has every operator.
            variant.graph = lower(recording, NO_SLOTS, stacks_results=True)
        if backup is not None:
            self._compare(Comparison(state, backup, random, function, batch, recording, host.rows), variant, opaque)

        values = variant.host_values.add(recording)
        transition = Transition(variant, values, tuple(host.calls), state.view.fingerprint, trace, self._taken)
        if start.families is not None and host.is_repeatable and not recording.has_host_draws():
            self._remember(start, transition, host, is_pure)
            if member is None and is_pure:
                start.families.add(example)
        self._end_recording()
        return transition.step(values, host, member), changes

    def _end_recording(self) -> None:
        self.hosts.drop_twins()
        self._versions = self._tensor_versions()
        self._watch = Watch(self.state.view.snapshot)

    def _compare(self, comparison: Comparison, variant: Variant, opaque: list[str]) -> None:
        if opaque:
            warn_skipped(f"the step changes {opaque[0]}, which cannot be set back")
        elif variant.graph is not None and comparison.run(variant.graph, stacks_results=True):
            self.compared.add(variant.phase)

    def _remember(self, start: StartingPoint, transition: Transition, host: HostStep, is_pure: bool) -> None:
        """Keeps a transition, and trusts it if the last one from the same starting point has predicted it.

        A step that is not pure has changed something that skipping it would leave as it is.
        """
        earlier = self._transitions.pop(start.key, None)
        if len(self._transitions) >= _MAX_TRANSITIONS:
            del self._transitions[next(iter(self._transitions))]
        self._transitions[start.key] = transition
        if earlier is None:
            return
        scalars: Array | None
        if start.is_preview:
            scalars = earlier.predict_preview(transition, host, start.member)
        else:
            self.hosts.step_twins(host)
            scalars = earlier.predict(host, start.member)
        twins = host.joined_twins()
        if host.twins and twins:
            transition.forecast = Forecast.of(twins, transition.values.scalars().tolist(), host.traced_scalars)
        transition.is_erratic = earlier.is_erratic or not is_pure
        if scalars is None:  # The twins have only begun, or an optimizer has changed its method.
            return
        if not earlier.agrees(transition, scalars):
            transition.is_erratic |= not earlier.is_doubted
            self._alarms.clear()
        elif not transition.is_erratic and earlier.taken != transition.taken:
            transition.after = self.state.view

    def _variant(self, phase: Phase, recording: Recording, host: HostStep, pattern: Pattern | None) -> Variant:
        key = (phase, recording.signature()) if pattern is None else (phase, pattern)
        variant = self.variants.get(key)
        if variant is None:
            if self.variants:
                require_room(self.variants, next(reversed(self.variants.values())).recording, recording)
            variant = Variant(len(self.variants), phase, recording, HostValues(recording), pattern=pattern)
            if self._divides and phase == "train":
                variant.split = split_step(recording, self.state, host.optimizer_calls)
            self.variants[key] = variant
        return variant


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
