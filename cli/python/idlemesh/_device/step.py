"""Tracks where a script is in its training step. The dispatcher and the executor decide by that when to send."""

import sys
from enum import Enum, auto
from typing import NamedTuple


class Phase(Enum):
    """The last event of a step, as far as it matters to the queue."""

    IDLE = auto()  # No step has begun, or the last one has been sent.
    FORWARD = auto()  # The queue has calls that autograd has recorded, and whose backward pass is still to come.
    AFTER_BACKWARD = auto()  # A backward pass has ended since the queue was last sent.
    PARTLY_SENT = auto()  # The queue has been sent since the forward pass began, and the optimizer has yet to step.
    AFTER_OPTIMIZER = auto()  # An optimizer has stepped since the queue was last sent.


class Boundary(NamedTuple):
    """The place in the queue at which an optimizer's step has ended."""

    entries: int
    """The number of entries before it."""
    data: int
    """The value that Checksum.data had there."""


class Step:
    """The state of a script's current step. Only its methods change the phase."""

    __slots__ = ("_exception", "boundary", "model_depth", "phase")

    def __init__(self) -> None:
        self.phase = Phase.IDLE
        self.model_depth = 0
        """The depth of nested calls of a model on the device. It is zero outside the model."""
        self.boundary: Boundary | None = None
        """The end of a finished step that is still in the queue, if there is one."""
        self._exception: BaseException | None = None  # The script was handling this at its last boundary.

    @property
    def has_begun(self) -> bool:
        """Whether a forward pass has begun since an optimizer's last step."""
        return self.phase not in (Phase.IDLE, Phase.AFTER_OPTIMIZER)

    @property
    def is_in_forward(self) -> bool:
        """Whether the script is within a call of a model, or between such a call and its backward pass."""
        return self.phase is Phase.FORWARD or self.model_depth > 0

    @property
    def is_under_way(self) -> bool:
        """Whether the script is within a call of a model, or between such a call and the optimizer's step."""
        return self.model_depth > 0 or self.has_begun

    @property
    def is_ready_to_send(self) -> bool:
        """Whether the queue has a whole pass, so that the next forward pass should start another graph."""
        return self.phase in (Phase.AFTER_BACKWARD, Phase.AFTER_OPTIMIZER)

    @property
    def is_interrupted(self) -> bool:
        """Whether the script is handling an exception that it has met since its last step.

        An exception that the script was already handling at that step has not interrupted it, as when it trains because
        it has found no checkpoint.
        """
        handled = sys.exception()
        return handled is not None and handled is not self._exception

    def begin_forward(self) -> None:
        self.phase = Phase.FORWARD

    def end_backward(self) -> None:
        self.phase = Phase.AFTER_BACKWARD

    def end_optimizer(self) -> None:
        self.phase = Phase.AFTER_OPTIMIZER

    def note_sent(self) -> None:
        self.phase = Phase.PARTLY_SENT if self.has_begun else Phase.IDLE

    def set_boundary(self, boundary: Boundary) -> None:
        self.boundary = boundary
        self._exception = sys.exception()

    def take_boundary(self) -> Boundary | None:
        """Returns the boundary and forgets it, because the caller is about to send the entries before it."""
        boundary = self.boundary
        self.boundary = None
        return boundary
