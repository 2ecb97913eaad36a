"""Records calls of a loop's functions: those of the run, and trials, which are undone afterwards."""

import functools
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager
from typing import Any, NamedTuple

import torch

from .._capture.function import Batch, Function, Tracer
from .._capture.objects import Path, name_of
from .._capture.queries import outcome_of
from .._capture.recorder import Recorder
from .._capture.recording import Recording
from .._capture.scalars import digest
from .._capture.side_effects import difference
from .._capture.snapshot import Leaf
from .._capture.state import State, View
from .._dynamic_shapes.recordings import Example
from .._traces.outline import Outline
from .optimizers import OptimizerEffects, Optimizers

Mode = Callable[[Recorder], AbstractContextManager[Any]]
"""Is given a trial's recorder, and returns the context in which the trial runs."""


class Recorded(NamedTuple):
    """What a call has done."""

    recording: Recording
    effects: OptimizerEffects
    fingerprint: bytes
    """The hash of the objects after the call."""

    def example(self, batch: Batch) -> Example:
        """Returns the call as an example, to which formulas for other lengths can be fitted."""
        recording, effects = self.recording, self.effects
        behaviour = _Behaviour(
            optimizer_calls=tuple(effects.calls),
            is_repeatable=effects.is_repeatable,
            objects_after=self.fingerprint,
            constants=tuple(map(digest, recording.constants)),
            reads=(tuple(recording.reads), outcome_of(recording)),
        )
        return Example(batch.sizes(), recording, behaviour, frozenset(effects.traced_scalars))

    def outline(self, changes: Mapping[Path, Leaf], earlier: Outline | None = None) -> Outline:
        """Returns what an audit compares. It leaves out the optimizers, because they run for every step anyway."""
        own = (path for path in changes if not any(label.startswith(".state[") for label in path))
        side_effects: dict[str, Any] = {name_of(path): repr(changes[path]) for path in own}
        side_effects["the calls of optimizers and schedulers"] = self.effects.order, self.effects.is_repeatable
        return Outline(self.recording, side_effects, self.effects.optimizer_calls, earlier)


class _Behaviour(NamedTuple):
    """What a step does besides its operations. Steps of different lengths share a trace only if this is equal."""

    optimizer_calls: tuple[Any, ...]
    is_repeatable: bool
    objects_after: bytes
    constants: tuple[str, ...]
    reads: tuple[Any, ...]


class Calls:
    """Calls functions on the objects of a borrowed state."""

    def __init__(self, state: State) -> None:
        self._state, self._tracer = state, Tracer(state)
        self.new_recorder = self._tracer.new_recorder
        self.optimizers = Optimizers(state, self.new_recorder)

    def record(self, recorder: Recorder, function: Function, batch: Batch) -> Recorded:
        effects = OptimizerEffects()
        self._tracer.record(recorder, function, batch, self.optimizers.watching(recorder, effects))
        recorder.recording.assigned |= {name: recorder.number(tensor) for name, tensor in effects.states.items()}
        self._state.changing.update(effects.states)
        return Recorded(recorder.finish(), effects, self._state.view.fingerprint)

    @contextmanager
    def undoing(self, steps_schedulers: bool = False) -> Iterator[None]:
        with self._state.undoing(), self.optimizers.probing(steps_schedulers):
            yield

    def probe(self, function: Function, batch: Batch, mode: Mode) -> Example | None:
        """Records a step on a batch of other lengths, and undoes it. It returns None if the step raises an error."""
        recorder = self.new_recorder()

        def call(argument: Any) -> Any:
            with mode(recorder):
                return function(argument)

        try:
            with self.undoing():
                return self.record(recorder, call, batch).example(batch)
        except Exception:  # noqa: BLE001  # The model need not accept lengths that no batch has.
            return None

    def retracer(self, function: Function) -> Callable[[Batch], Outline]:
        """Returns a function for an audit, which records a call later, but from the objects as they are now."""
        state = self._state
        return functools.partial(self._retrace, function, state.view, set(state.changing), torch.is_grad_enabled())

    def _retrace(self, function: Function, start: View, changing: set[str], has_grad: bool, batch: Batch) -> Outline:
        state = self._state
        self.optimizers.prepare_recording(with_proxies=False)
        with torch.set_grad_enabled(has_grad), self.undoing(), start.snapshot.restored():
            state.changing = set(changing)
            state.refresh()
            before = state.view
            recorded = self.record(self.new_recorder(), function, batch)
            return recorded.outline(difference(before.leaves, state.view.leaves))
