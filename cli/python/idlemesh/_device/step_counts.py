"""Sets an optimizer's counts of steps back after a failure. They are on the client, which has run ahead of the mesh."""

import weakref
from collections import deque
from collections.abc import Sequence

import torch

from .buffers import Entry
from .tensor import DeviceTensor

_MAX_STEPS = 128  # Fewer steps than this are ever held back or in flight.


class StepCounts:
    """Remembers the last call of each recent step, and the counts that the step has raised."""

    def __init__(self) -> None:
        self._steps: deque[tuple[Entry, list[weakref.ref[torch.Tensor]]]] = deque(maxlen=_MAX_STEPS)

    def note(self, optimizer: torch.optim.Optimizer, queue: Sequence[Entry]) -> None:
        """Takes note of a step whose calls end the queue."""
        if not queue:
            return
        with torch._C.DisableTorchFunction():
            updated = (state for x, state in optimizer.state.items() if type(x) is DeviceTensor and x.grad is not None)
            counts = [state.get("step") for state in updated if isinstance(state, dict)]
        on_client = (x for x in counts if isinstance(x, torch.Tensor) and not isinstance(x, DeviceTensor))
        self._steps.append((queue[-1], list(map(weakref.ref, on_client))))

    def take_back(self, left_out: set[Entry]) -> None:
        for last, counts in self._steps:
            for count in (reference() for reference in counts):
                if last in left_out and count is not None:
                    count.sub_(1)
        self._steps.clear()
