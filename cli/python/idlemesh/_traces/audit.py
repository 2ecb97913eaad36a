"""Checks that the traces which have been reused are still what the user's code does.

Guards cover only what the package can see. Recording a call again from its frame finds every lasting change to the
rest. That rest cannot be set back, so the package cannot tell which call the change has first affected, and must refuse
the job. An audit is undone afterwards, and so has no effect on a result.
"""

from collections.abc import Callable
from dataclasses import dataclass, replace

from .._base.errors import Unsupported
from .._capture.function import Batch
from .._capture.recording import Recording
from .._dynamic_shapes.recordings import meta_batch
from .guards import Frame, Guards, values_of
from .outline import Outline

_FIRST_INTERVAL = 16  # reuses before the first audit
_GROWTH = 4  # of the interval with each audit

Retrace = Callable[[Batch], Outline | None]
"""Records a call again with the objects that it had, and undoes it. None says that they cannot be set back."""


@dataclass(frozen=True, eq=False)
class Baseline:
    """A recorded call as an audit expects it, with all that is needed to make it again."""

    frame: Frame
    guards: Guards
    outline: Outline
    retrace: Retrace

    @staticmethod
    def of(frame: Frame, guards: Guards, recording: Recording, outline: Outline, retrace: Retrace) -> "Baseline":
        """Keeps only the batch's shapes and what Python has read of it, because a loader may reuse its memory."""
        batch = meta_batch(replace(frame.batch, answers=recording.answers), guards.sizes)
        return Baseline(replace(frame, batch=batch), guards, outline, retrace)

    def guards_hold(self) -> bool:
        """Reports whether the guarded values that no retrace sets back, such as os.environ, are as before the call."""
        return values_of(self.frame) == self.guards.values


class Auditor:
    """Keeps track of the traces that have been reused since their last audit."""

    def __init__(self, subject: str, unit: str, length: int | None = None) -> None:
        """A refusal names the function as the subject, and its calls in the unit. The length is their number."""
        self._subject = subject
        self._unit = unit
        self._length = length
        self._unaudited: dict[Baseline, tuple[int, int]] = {}  # with the first and the last call that have reused it
        self._reuses = 0
        self._next_audit = _FIRST_INTERVAL

    def note_reuse(self, baseline: Baseline, position: int) -> None:
        """Audits at growing intervals, so that a long run fails early and audits cost little."""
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

    def _check(self, baseline: Baseline) -> None:
        first, last = self._unaudited.pop(baseline)
        if not baseline.guards_hold():
            return  # A guard has caught a change at the right call, and that change would explain any difference.
        outline = baseline.retrace(baseline.frame.batch)
        difference = None if outline is None else baseline.outline.difference(outline)
        if difference is not None:
            raise Unsupported(
                f"{self._unit} {first:,} to {last:,} have reused a trace, but something that the package cannot see "
                f"has changed {self._subject} since then; keep that value in an attribute of the model or of another "
                f"of your objects, or pass trace_every_step=True. The trace differs in {difference}"
            )
