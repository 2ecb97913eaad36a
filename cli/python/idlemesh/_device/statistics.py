"""What a script has done on its device, for the summary."""

from collections import Counter
from dataclasses import dataclass, field

from .._base.progress import say
from .._base.source import Location, describe


@dataclass
class Statistics:
    backward_passes: int = 0
    evaluation_calls: int = 0
    """The outermost calls of a model without gradients."""
    step_peak_bytes: int = 0
    """The device memory that the first step needs according to its quote."""
    mesh_work: int = 0
    """The multiply-adds of the products and convolutions that were queued."""
    client_work: int = 0
    """The multiply-adds of those on the GPU or the mesh that have run on the client instead."""
    graphs: int = 0
    compile_seconds: float = 0
    """The time of lowering the graphs and of comparing them with eager PyTorch."""
    blocked_seconds: float = 0
    """The time for which the script was held up by the mesh in any way but compiling."""
    waits: Counter[Location] = field(default_factory=Counter)
    """The number of round trips for which each line of the script has waited."""
    client_operators: Counter[str] = field(default_factory=Counter)
    """The calls that have run on the client because the device cannot run them, by their operator."""

    def reset(self) -> None:
        vars(self).update(vars(Statistics()))

    def note_client_call(self, name: str, reason: str, size: int, location: Location) -> None:
        """Counts a call that has run on the client, given its operands' bytes.

        An operator's first call prints a notice.
        """
        self.client_operators[name] += 1
        if self.client_operators[name] == 1:
            say(
                f"idlemesh: {name} runs on this machine, because {reason}; each call waits for a round trip, and "
                f"downloads up to {size / 2**20:.3g} MiB{describe(location)}"
            )
