"""Records calls of a loop's functions: those of the run, and trials, which are undone afterwards."""

import traceback
from collections.abc import Callable, Hashable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass
from typing import Any, NamedTuple

import numpy as np

from .._base.source import Location, located
from .._capture.function import Batch, Function, Tracer
from .._capture.journal import difference
from .._capture.operands import Constructing, Operands
from .._capture.queries import outcome_of
from .._capture.recorder import Recorder
from .._capture.recording import Recording
from .._capture.scalars import digest
from .._capture.state import State
from .._dynamic_shapes.families import Example
from .._symbolic.conversions import Namespace, shadowing
from .._symbolic.escapes import pin_escaped
from .._symbolic.hazards import noting_hazards
from .._symbolic.symbols import Untraceable
from .._symbolic.tape import Outputs, Tape
from .audit import Outline, Rewind, Trace
from .schedulers import Hosts, HostStep
from .settings import Settings
from .varying import Values, with_fields

Mode = Callable[[Recorder], AbstractContextManager[Any]]
"""Returns a context in which a trial runs."""


class Recorded(NamedTuple):
    """What a call has done."""

    recording: Recording
    host: HostStep
    fingerprint: bytes
    """The hash of the objects after the call."""

    def example(self, batch: Batch, python: Hashable, parameters: tuple[int, ...] = ()) -> Example:
        """Describes the call for a family. The argument python identifies what it does with the varying values."""
        recording, host = self.recording, self.host
        values = tuple(map(digest, recording.constants)), tuple(recording.reads), outcome_of(recording)
        outcome = tuple(host.calls), host.is_repeatable, self.fingerprint, values, python
        return Example(batch.sizes(), recording, outcome, frozenset(host.traced_scalars), parameters)


@dataclass
class Taped:
    """A trial with symbols. Its recording has tags in their places."""

    recorded: Recorded
    outline: Outline
    tape: Tape
    registers: Sequence[Any]

    @property
    def parameters(self) -> tuple[int, ...]:
        return tuple(self.registers[register] for register in self.tape.parameters)

    def example(self, batch: Batch) -> Example:
        return self.recorded.example(batch, self.tape.code, self.parameters)

    def difference(self, real: Recorded, values: dict[Any, Any]) -> Location | None:
        """Returns None if the trial predicts a call on the real values, which has left those values behind."""
        mine, theirs, outputs = self.recorded.recording, real.recording, self.tape.outputs
        if mine.signature() != theirs.signature():
            return next((at for a, b, at in zip(mine.calls, theirs.calls, mine.locations) if a != b), ())
        scalars, constants = list(mine.scalars), list(mine.constants)
        for index, register in outputs.scalars:
            scalars[index] = self.registers[register]
        for index, register in outputs.constants:
            constants[index] = self.registers[register]
        calls = list(self.recorded.host.calls)
        for stage, register in outputs.arguments:
            calls[stage] = calls[stage]._replace(args=self.registers[register])
        agrees = (
            np.array_equal(np.array(scalars, float), np.array(theirs.scalars, float), equal_nan=True)
            and list(map(digest, constants)) == list(map(digest, theirs.constants))
            and (calls, self.recorded.fingerprint) == (real.host.calls, real.fingerprint)
            and np.array_equal(self.recorded.host.rows, real.host.rows)
            and repr({path: self.registers[register] for path, register in outputs.values}) == repr(values)
        )
        return None if agrees else next(filter(None, reversed(self.tape.locations)), ())


class Calls:
    """Calls functions on the objects of a borrowed state."""

    def __init__(self, state: State) -> None:
        self._state, self._tracer = state, Tracer(state)
        self.new_recorder = self._tracer.new_recorder
        self.hosts = Hosts(state, self.new_recorder)
        self._shadowed: dict[int, Namespace] = {}

    def record(
        self, recorder: Recorder, function: Function, batch: Batch, settings: Settings | None = None
    ) -> Recorded:
        host = HostStep()
        self._tracer.record(recorder, function, batch, self.hosts.watching(recorder, host, settings))
        recorder.recording.assigned |= {name: recorder.number(tensor) for name, tensor in host.states.items()}
        self._state.changing.update(host.states)
        return Recorded(recorder.finish(), host, self._state.view.fingerprint)

    def example_of(self, recorded: Recorded, batch: Batch) -> Example:
        """Describes the call on real values that has just been recorded."""
        return recorded.example(batch, (repr(self._state.varying_values()), recorded.host.use_of_settings))

    @contextmanager
    def undoing(self, steps_schedulers: bool = False) -> Iterator[None]:
        with self._state.undoing(), self.hosts.probing(steps_schedulers):
            yield

    def rewinder(self) -> Rewind:
        """Returns a function that brings everything back to this moment, within undoing."""
        state = self._state
        backup, rewind_hosts = state.backup(), self.hosts.rewinder()
        view, changing, varying = state.view, frozenset(state.changing), state.varying

        @contextmanager
        def rewind() -> Iterator[None]:
            rewind_hosts()
            state.view, state.changing, state.varying = view, set(changing), varying
            with backup.restored():
                yield

        return rewind

    def probe(self, function: Function, values: Values | None, batch: Batch, mode: Mode) -> Example | None:
        """Tries a batch of other lengths, with symbols if values are given. It returns None if the step fails."""
        if values is not None:
            taped = self._tape(function, batch, values, nullcontext, self._shadowed, mode)
            return taped.example(batch) if isinstance(taped, Taped) else None
        recorder = self.new_recorder()
        try:
            with self.undoing():
                return self.example_of(self.record(recorder, _within(mode(recorder), function), batch), batch)
        except Exception:  # noqa: BLE001  # The model need not accept lengths that no batch has.
            return None

    def retrace(self, trace: Trace) -> Outline:
        """Records a call again from its starting point. A trial with symbols that now fails gives an empty outline."""
        state = self._state
        self.hosts.prepare_recording(with_twins=False)
        if trace.rewind is not None:
            taped = self._tape(trace.function, trace.batch, trace.values, trace.rewind, dict(trace.shadowed))
            return taped.outline if isinstance(taped, Taped) else Outline(Recording(), HostStep(), {})
        with self.undoing(), trace.before.snapshot.restored():
            state.changing, state.varying = set(trace.changing), trace.varying
            state.refresh()
            before = state.view
            state.go_to(before, trace.values.objects)
            recording, host, _ = self.record(self.new_recorder(), trace.function, trace.batch)
            return Outline(recording, host, difference(before.leaves, state.view.leaves) | state.varying_values())

    def tape(self, trace: Trace, real: Recorded, rewind: Rewind) -> Taped | Location:
        """Repeats the call that has just been recorded with symbols, and makes its trace stand for that trial.

        If the symbols do not act as their values, it returns the source line where that shows.
        """
        shadowed = None
        while shadowed is None or len(shadowed) < len(self._shadowed):
            shadowed = dict(self._shadowed)
            taped = self._tape(trace.function, trace.batch, trace.values, rewind, self._shadowed)
        if not isinstance(taped, Taped):
            return taped
        location = taped.difference(real, self._state.varying_values())
        if location is not None:
            return location
        trace.outline, trace.rewind, trace.shadowed = taped.outline, rewind, shadowed
        return taped

    def _tape(
        self,
        function: Function,
        batch: Batch,
        values: Values,
        rewind: Rewind,
        shadowed: dict[int, Namespace],
        mode: Mode = nullcontext,
    ) -> Taped | Location:
        """Makes a trial with symbols. It adds the modules that have converted one to those that are shadowed."""
        recorder = self.new_recorder()
        writer = Operands(values.inputs(), recorder, self._state.path_of)
        failures: list[Location] = []
        for context in (
            noting_hazards(failures),
            mode(recorder),
            Constructing(writer),
            shadowing(list(shadowed.values())),
        ):
            function = _within(context, function)
        try:
            with self.undoing(steps_schedulers=True), rewind():
                recorded, outline, outputs = self._record_symbols(recorder, writer, function, batch, values)
        except (Exception, Untraceable) as e:  # noqa: BLE001  # C code may insist on a real number or text.
            failures.append(located(reversed([frame for frame, _ in traceback.walk_tb(e.__traceback__)])))
        shadowed.update(writer.converting)
        if not pin_escaped(writer) or failures:
            return next(iter(failures), ())
        tape = outline.tape = Tape(writer.instructions, writer.locations, outputs)
        taped = Taped(recorded, outline, tape, writer.values)
        outline.effects["the integers that it computes with"] = taped.parameters
        return taped

    def _record_symbols(
        self, recorder: Recorder, writer: Operands, function: Function, batch: Batch, values: Values
    ) -> tuple[Recorded, Outline, Outputs]:
        state, before = self._state, self._state.view
        state.go_to(before, {path: writer.input(path) for path in values.objects})
        batch = with_fields(batch, {position: writer.input(position) for position in values.fields})
        settings = Settings(writer, self.hosts.has)
        recorded = self.record(recorder, function, batch, settings)
        settings.require_unchanged_copies()
        outputs = Outputs(
            scalars=tuple(writer.scalars()),
            constants=tuple(writer.constants),
            values=tuple((path, writer.register_of(x)) for path, x in state.varying_values().items()),
            steps=tuple(call.path for call in recorded.host.calls),
            arguments=tuple(settings.arguments),
        )
        outline = Outline(recorded.recording, recorded.host, difference(before.leaves, state.view.leaves))
        return recorded, outline, outputs


def _within(context: AbstractContextManager[Any], function: Function) -> Function:
    def call(batch: Any) -> Any:
        with context:
            return function(batch)

    return call
