"""Keeps the tapes of a run, finds those that hold for a step, and decides whether to write another."""

from collections import Counter
from collections.abc import Hashable

from .._base.source import Location
from .._symbolic.tape import Evaluation, Mismatch, Tape
from .schedulers import Hosts
from .varying import Values

_MAX_TAPES = 256  # from one starting point
_PATIENCE = 8  # tapes in a row that may be written in vain because of one guard


class Tapes:
    """Writing a tape costs a trace. If a guard pins a value that never recurs, it is therefore tried ever more rarely."""

    def __init__(self, hosts: Hosts) -> None:
        self._hosts = hosts
        # Each tape has the guard of another whose failure has led to it. The one that was written last comes last.
        self._tapes: dict[Hashable, dict[Tape, Location]] = {}
        self._failures: Counter[Location] = Counter()  # of each guard, since one of its tapes has last been of use

    def clear(self) -> None:
        self._tapes.clear()
        self._failures.clear()

    def holding(self, origin: Hashable, values: Values) -> tuple[list[Evaluation], Location]:
        """Returns the tapes that may hold for a step, and the guard at which the closest other one fails."""
        tapes = self._tapes.get(origin)
        if not tapes:
            return [], ()
        inputs, started = values.inputs(), []
        failures: list[tuple[int, Location]] = [(0, ())]
        for tape in reversed(tapes):
            try:
                started.append(Evaluation.start(tape, inputs))
            except Mismatch as e:
                failures.append((e.register, tape.locations[e.register]))
        for evaluation in list(started) if len(started) > 1 else ():  # The settings must decide.
            try:
                self._hosts.rehearse(evaluation)
            except Mismatch as e:
                failures.append((e.register, evaluation.tape.locations[e.register]))
                started.remove(evaluation)
        return started, () if started else max(failures)[1]

    def note_failure(self, guard: Location) -> bool:
        """Takes note of a step that must be recorded, and reports whether its tape should be written."""
        self._failures[guard] += 1
        count = self._failures[guard]
        return count <= _PATIENCE or count.bit_count() == 1

    def add(self, origin: Hashable, tape: Tape, guard: Location) -> Tape:
        """Keeps a tape, or returns an equal one that is known."""
        tapes = self._tapes.setdefault(origin, {})
        known = next((other for other in tapes if other.code == tape.code), None)
        if known is not None:
            tape, guard = known, tapes.pop(known)
            self._failures[guard] = self._failures[()] = 0
        if len(tapes) >= _MAX_TAPES:
            del tapes[next(iter(tapes))]
        tapes[tape] = guard
        return tape
