"""Checks that the traces which have been reused are still what the user's code does.

Guards cover only what the package can see, and not a file's content, for example. Recording a call again from its frame
finds every lasting change to such hidden state. Hidden state cannot be restored, so the package cannot tell which call
the change has first affected, and must refuse the job. An audit is undone afterwards, and so has no effect on a result.
"""

from collections.abc import Callable
from dataclasses import dataclass, replace

from .._base.errors import Unsupported
from .._capture.function import Batch
from .._capture.recording import Recording
from .._dynamic_shapes.recordings import meta_batch
from .guards import Frame, Guards, values_of
from .outline import Outline

_FIRST_INTERVAL = 16  # The first audit follows this many reuses.
_GROWTH = 4  # Each audit multiplies the number of reuses before the next by this factor.

Retrace = Callable[[Batch], Outline | None]
"""Records a call again with the objects that it had, and undoes it. It returns None if they cannot be restored."""


@dataclass(frozen=True, eq=False)
class Baseline:
    """What an audit compares with: the outline of a recorded call, and all that is needed to make the call again."""

    frame: Frame
    guards: Guards
    outline: Outline
    retrace: Retrace

    @staticmethod
    def of(frame: Frame, guards: Guards, recording: Recording, outline: Outline, retrace: Retrace) -> "Baseline":
        """Returns a baseline without the batch's elements, because a loader may reuse their memory.

        It keeps the batch's shapes, and the values that Python has read from it.
        """
        batch = meta_batch(replace(frame.batch, answers=recording.answers), guards.sizes)
        return Baseline(replace(frame, batch=batch), guards, outline, retrace)

    def guards_hold(self) -> bool:
        """Reports whether the guarded values that no retrace can restore, such as os.environ, are unchanged."""
        return values_of(self.frame) == self.guards.values


class Auditor:
    """Keeps track of the traces that have been reused since their last audit."""

    def __init__(self, subject: str, unit: str, length: int | None = None) -> None:
        """The subject and the unit are the words for the function and for its calls in an error, such as "steps".

        The length is the total number of calls, if that is known.
        """
        self._subject = subject
        self._unit = unit
        self._length = length
        # This has the positions of the first and the last call that have reused each trace since its last audit.
        self._unaudited: dict[Baseline, tuple[int, int]] = {}
        self._reuses = 0
        self._next_audit = _FIRST_INTERVAL

    def note_reuse(self, baseline: Baseline, position: int) -> None:
        """Takes note that the call at a position has reused a trace, and sometimes audits that trace.

        The intervals between audits grow, so that a long run fails early and audits still cost little.
        """
        first, _ = self._unaudited.get(baseline, (position, position))
        self._unaudited[baseline] = first, position
        self._reuses += 1
        if self._reuses < self._next_audit:
            return
        self._next_audit *= _GROWTH
        if self._length is None or self._length - position > self._reuses:  # Otherwise the last audit follows soon.
            self._check(baseline)

    def audit(self) -> None:
        """Raises Unsupported unless all traces that have been reused still hold."""
        for baseline in list(self._unaudited):
            self._check(baseline)

    def forget(self) -> None:
        """Drops the pending audits, because something that no retrace can restore has changed at a known call."""
        self._unaudited.clear()

    def _check(self, baseline: Baseline) -> None:
        """Records a reused trace's call again, and raises Unsupported if it differs although its guards still hold."""
        first, last = self._unaudited.pop(baseline)
        if not baseline.guards_hold():
            # A guarded value has changed since. The guard has handled that at the right call, and a retrace would
            # differ only because of it.
            return
        outline = baseline.retrace(baseline.frame.batch)
        difference = None if outline is None else baseline.outline.difference(outline)
        if difference is not None:
            raise Unsupported(
                f"{self._unit} {first:,} to {last:,} have reused a trace, but something that the package cannot see "
                f"has changed {self._subject} since then; keep that value in an attribute of the model or of another "
                f"of your objects, or pass trace_every_step=True. The trace differs in {difference}"
            )
