"""Goes through the steps of a run on this machine, without computing them.

A step replays a trace if the cache has a confirmed one for its frame, and skips the user's code. Any other step is
recorded, so whatever changes from step to step reaches the mesh: a changing number becomes an input of the graph, and
each branch gets a variant.
"""

import functools
import time
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext

import torch

from .._base.progress import say
from .._capture.function import Batch, Function
from .._capture.objects import Path
from .._capture.opaque import Watch
from .._capture.recording import Recording
from .._capture.side_effects import difference
from .._capture.snapshot import Leaf, RandomState
from .._capture.state import State, View
from .._compile.compare import Comparison, warn_skipped
from .._compile.replay import NO_SLOTS, lower
from .._compile.split import noting_backward, refuse_division
from .._dynamic_shapes.recordings import Example
from .._traces.audit import Auditor, Baseline, Retrace
from .._traces.cache import NEW_OUTCOME, NEW_SIZES, Trace, TraceCache
from .._traces.guards import OBJECTS, Frame, Guards
from .._traces.outline import Outline
from . import slowness
from .calls import Calls, Mode, Recorded
from .changes import Changes, without_new_objects
from .optimizers import OptimizerEffects
from .slowness import Cause, Slowness
from .step_checks import StepChecks
from .step_traces import StepEffects, StepGraph, StepTrace, predict_scalars, predicts, recorded_step, replayed_step
from .variants import Phase, Step, Variant, Variants

_MANY_CALLS = 2000  # Comparing a step with more calls than this takes seconds, so the user is told.


class Steps:
    """Turns calls of the user's functions into steps. The state must be borrowed."""

    def __init__(self, state: State, length: int | None, *, compares: bool, reuses: bool, divides: bool) -> None:
        self._calls = Calls(state)
        self.state, self.optimizers = state, self._calls.optimizers
        self._changes = Changes(state, self.optimizers)
        self.journal = self._changes.journal
        self.variants = Variants(state, divides)
        self.compared: set[Phase] = set()
        """The phases whose first step was compared with eager PyTorch."""
        self.checks = StepChecks(state)
        self.traces = TraceCache[StepGraph, StepEffects](Auditor("the step", "steps", length), reuses)
        self._compares, self._reuses, self._divides = compares, reuses, divides
        self._slowness = Slowness(length)
        self._trained = 0  # This counts the training batches.
        self._taken = 0  # This counts the steps of all phases, without previews.
        self._has_skipped = False  # This is true if a step has been replayed since the last recording.
        self._last_change: Path | None = None
        self._last_outline: Outline | None = None

    def take(self, phase: Phase, function: Function, batch: Batch, seed: int) -> tuple[Step | None, dict[Path, Leaf]]:
        """Takes one step, and returns it with the changes that it and the loader have made to the objects.

        The step is None for a callback between epochs that changes no tensor. The seed is for the random numbers that
        the step draws on the client.
        """
        outside = self.outside_changes()
        self._trained += phase == "train" and not self._divides
        self._taken += 1
        frame, guards = self._look_up(phase, function, batch, is_preview=False)
        before, trace = self.state.view, self.traces.reusable(guards)
        replayed = None if trace is None else self._replay(trace, guards)
        if replayed is None:
            with nullcontext() if phase == "epoch" else _own_generator(seed):
                step, changes = self._record(phase, function, frame, guards)
            if phase != "epoch":
                self._note_changes(before)
        else:
            step, changes = replayed

        changes = outside | self._changes.since(before) | self._changes.of_settings() | changes
        if replayed is not None:
            self.traces.note_reuse(guards, self._trained)
        return step, changes

    def preview(self, function: Function, batch: Batch, seed: int) -> tuple[Step, dict[Path, Leaf]]:
        """Returns the training step that a batch would take now, with the loader's changes to the objects.

        The step is undone, except that the random generators advance. Only its forward and backward passes may be used,
        because the scalars of its optimizers' calls can be out of date.
        """
        outside = self.outside_changes()
        self._trained += 1
        frame, guards = self._look_up("train", function, batch, is_preview=True)
        trace = self.traces.reusable(guards)
        if trace is not None:
            self.traces.note_reuse(guards, self._trained)
            return replayed_step(trace, guards, OptimizerEffects()), outside

        self._catch_up(with_proxies=False)
        with self._calls.undoing(steps_schedulers=True):
            with _own_generator(seed):
                step, _ = self._record("train", function, frame, guards)
            random = self.state.random_state()
        random.restore()
        self._end_recording()
        assert step is not None
        return step, outside

    def has_random_operators(self) -> bool:
        return any(variant.recording.draws for variant in self.variants)

    def allow_loading(self) -> None:
        """Accepts what Run.load has written to the tensors."""
        self._changes.accept_tensors()

    def outside_changes(self) -> dict[Path, Leaf]:
        """Returns what the loader has done to the objects since the last step."""
        state, before = self.state, self.state.view
        if not state.is_current():
            state.refresh()
            self.optimizers.require_same()
            self._note_changes(before)
            if state.view.snapshot.objects.keys() - before.snapshot.objects.keys():
                self.traces.doubt()  # A replay would write to the objects that the loader has just replaced.
        self._changes.require_unchanged_tensors()
        return without_new_objects(self._changes.since(before), before) | self._changes.of_settings()

    def _note_changes(self, before: View) -> None:
        self._last_change = next(iter(self._changes.since(before)), self._last_change)

    def _look_up(self, phase: Phase, function: Function, batch: Batch, is_preview: bool) -> tuple[Frame, Guards]:
        view = self.state.view
        name = None if phase == "epoch" else phase  # The callbacks between epochs are always recorded.
        frame = Frame(name, batch, view.snapshot, view.fingerprint, is_preview)
        return frame, self.traces.lookup(frame, functools.partial(self._probe, function))

    def _replay(self, trace: StepTrace, guards: Guards) -> tuple[Step, dict[Path, Leaf]] | None:
        """Takes a step from a trace, and returns it with the optimizers' changes, or None if it must be recorded."""

        def is_predictable(effects: OptimizerEffects) -> bool:
            return not effects.proxies or predict_scalars(trace, guards, effects) is not None

        effects = self.optimizers.repeat(trace.side_effects.calls, is_predictable)
        if effects is None:
            return None
        assert trace.side_effects.after is not None
        self.state.go_to(trace.side_effects.after)
        self._has_skipped = True
        return replayed_step(trace, guards, effects), effects.changes

    def _catch_up(self, with_proxies: bool) -> None:
        """Prepares the objects for the user's code after steps that have skipped it."""
        self.optimizers.prepare_recording(with_proxies)
        if self._has_skipped and not self.optimizers.all_fused:
            self.state.refresh()
        self._has_skipped = False

    def _probe(self, function: Function, batch: Batch, mode: Mode) -> Example | None:
        self._catch_up(with_proxies=False)
        with self._changes.trying():
            return self._calls.probe(function, batch, mode)

    def _retrace(self, retrace: Retrace, batch: Batch) -> Outline | None:
        with self._changes.trying():
            return retrace(batch)

    def _record(
        self, phase: Phase, function: Function, frame: Frame, guards: Guards
    ) -> tuple[Step | None, dict[Path, Leaf]]:
        """Takes a step by recording the user's code, and returns it with the optimizers' changes."""
        state, batch = self.state, frame.batch
        began = time.monotonic()
        may_confirm = self.traces.get(guards) is not None
        self._catch_up(with_proxies=may_confirm and not guards.is_preview)
        is_first = all(variant.phase != phase for variant in self.variants)
        before, random = state.view, state.random_state()
        retrace = functools.partial(self._retrace, self._calls.retracer(function))
        backup = state.backup() if is_first and self._compares and phase in ("train", "validation") else None
        with self.traces.watching(guards) as accesses:
            recorded, opaque = self._call(phase, function, batch, guards.is_preview)
        recording, effects, _ = recorded
        changes = difference(before.counters, state.view.counters) | effects.changes
        if phase == "epoch" and not recording.assigned:
            self._end_recording()
            return None, changes

        impurity = slowness.access_outside(accesses[0]) if accesses else self._impurity(recorded, random, opaque)
        if impurity is None and may_confirm and effects.calls:
            impurity = slowness.read_by_scheduler(self.optimizers.reachable_changes(before))
        outline = self._last_outline = recorded.outline(self._changes.since(before), self._last_outline)
        trace = self._trace_of(phase, recorded, batch, guards, outline, is_pure=impurity is None)
        cause = impurity or self._cause_of_miss(frame, trace.guards, recording)
        if cause is not None and phase != "epoch":
            self._slowness.note(cause, self._trained, time.monotonic() - began)
        if backup is not None:
            comparison = Comparison(
                state,
                backup,
                random,
                function,
                batch,
                recording,
                effects.rows,
                optimizers_scalars=effects.traced_scalars,
            )
            self._compare(comparison, trace.graph.variant, opaque)
        elif is_first:  # Lowering the first graph now shows early whether the mesh has every operator.
            trace.graph.variant.graph = lower(recording, NO_SLOTS, stacks_results=True)

        self._cache(trace, recorded, Baseline.of(frame, trace.guards, recording, outline, retrace))
        self._end_recording()
        return recorded_step(trace, effects), changes

    def _call(self, phase: Phase, function: Function, batch: Batch, is_preview: bool) -> tuple[Recorded, list[str]]:
        """Records and checks a call, and returns it with the names of the opaque objects that it has changed."""
        state, recorder = self.state, self._calls.new_recorder()
        before, changing = state.view, len(state.changing)
        watch = Watch(before.snapshot)
        if self._divides:
            recorder.around_backward = functools.partial(noting_backward, state, recorder)
        with self._slowness.locating():
            recorded = self._calls.record(recorder, function, batch)
        opaque = watch.changes()
        self.optimizers.require_same()
        if not is_preview:
            self.checks.check(phase, before, recorder)
        elif opaque:
            refuse_division(f"the step changes {opaque[0]}, which cannot be set back; change it in the loader")
        # A variable has changed for the first time. Earlier traces may have let Python read it as a constant.
        if len(state.changing) > changing:
            self.traces.clear()
        return recorded, opaque

    def _trace_of(
        self, phase: Phase, recorded: Recorded, batch: Batch, looked_up: Guards, outline: Outline, is_pure: bool
    ) -> StepTrace:
        """Returns a recorded step as a trace, with the guards that allow its reuse and the variant that runs it."""
        recording, effects, fingerprint = recorded
        guards = self.traces.guards_of(looked_up, recording)
        if not effects.is_repeatable or recording.has_host_draws():
            guards = guards.uncacheable()
        if guards.specialization is not None:
            guards = guards.checked_against(recorded.example(batch))
        specialization = guards.specialization
        if specialization is not None:
            # Formulas may round differently, and a step's result must not depend on whether it was recorded.
            recording.scalars = specialization.dynamic.scalars_at(specialization.point, recording.scalars)
        variant, point = self.variants.of(phase, recording, effects.optimizer_calls, guards.sizes, specialization)
        graph = StepGraph(variant, point, variant.host_values.add(recording), outline.checksum)
        return Trace(guards, graph, StepEffects(tuple(effects.calls), fingerprint, self._taken), is_pure)

    def _cache(self, trace: StepTrace, recorded: Recorded, baseline: Baseline) -> None:
        is_predicted_by = functools.partial(predicts, self.optimizers, trace, recorded.effects)
        self.traces.add(trace, recorded.recording, baseline, is_predicted_by)
        if self.traces.reusable(trace.guards) is not None:
            trace.side_effects.after = self.state.view
        if trace.is_pure and trace.guards.is_cacheable:
            self.traces.add_example(trace.guards, recorded.example(baseline.frame.batch))

    def _impurity(self, recorded: Recorded, random: RandomState, opaque: list[str]) -> Cause | None:
        """Says why a step cannot be skipped, if it does something that a replay would leave out."""
        if recorded.recording.has_host_draws():
            return Cause(slowness.DRAWS, recorded.recording.draw_location)
        if random.has_advanced():
            return Cause(slowness.DRAWS, (), lambda: self.state.random_state().has_advanced)
        if opaque:
            text = f"the step changes {opaque[0]}; change it in the loader"
            return Cause(text, (), lambda: Watch(self.state.view.snapshot).changes)
        return recorded.effects.obstacle

    def _cause_of_miss(self, frame: Frame, guards: Guards, recording: Recording) -> Cause | None:
        """Says why a pure step has been recorded, unless that was only to confirm an earlier trace."""
        if not self._reuses:
            return slowness.REQUESTED
        if self.traces.is_erratic:
            return slowness.ERRATIC
        reason = self.traces.reason_for_miss(frame, guards)
        if reason == NEW_OUTCOME and recording.queries:
            return slowness.read_of_batch(recording)
        if reason == NEW_SIZES:
            return slowness.NEW_SHAPES
        if reason == OBJECTS and self._last_change is not None:
            return slowness.change_of(self.state, self._last_change)
        return None if reason is None else slowness.failed_guard(reason)

    def _end_recording(self) -> None:
        self.optimizers.drop_proxies()
        self._changes.accept_tensors()

    def _compare(self, comparison: Comparison, variant: Variant, opaque: list[str]) -> None:
        if not opaque and comparison.has_passed():
            self.compared.add(variant.phase)
            return
        if len(variant.recording.calls) > _MANY_CALLS:
            say(f"comparing the first {variant.phase} step with eager PyTorch")
        variant.graph = lower(variant.recording, NO_SLOTS, stacks_results=True)
        if opaque:
            warn_skipped(f"the step changes {opaque[0]}, which cannot be set back")
        elif comparison.run(variant.graph, stacks_results=True):
            self.compared.add(variant.phase)


@contextmanager
def _own_generator(seed: int) -> Iterator[None]:
    """Gives a recorded step its own state of PyTorch's generator, from a seed.

    Replayed steps draw nothing, so otherwise the loader's shuffling would depend on which steps are recorded.
    """
    state = torch.get_rng_state()
    torch.default_generator.manual_seed(seed)
    try:
        yield
    finally:
        if torch.initial_seed() == seed:  # Otherwise the step has seeded it on purpose.
            torch.set_rng_state(state)
