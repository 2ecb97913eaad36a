"""The account of what a script or a trainer has run on the mesh."""

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from .._base.errors import InvalidInput
from .._base.source import Location, describe, shortened
from .._client.jobs import Quote
from .._format.precision import Precision
from .._remote.link import Usage

if TYPE_CHECKING:
    from .._device.statistics import Statistics

_NAMED_WAITS = 3  # The summary names this many of the lines at which the script has waited.


@dataclass
class Attachment:
    """What a script, or a trainer that was attached, has run on the mesh. Its text is a summary."""

    options: Mapping[str, Any]
    """The flags of each job, of which max_total holds for all of them together."""
    precision: Precision = "float32"
    compare: bool = True
    dry_run: bool = False
    quote: Quote | None = None
    """The estimate for the latest training, from its first step."""
    is_script: bool = False
    """Whether the launcher runs a whole script."""
    _usage: Usage = field(init=False, repr=False)
    _sessions: "list[Statistics]" = field(init=False, repr=False, default_factory=list)

    def __post_init__(self) -> None:
        if self.options.get("no_retention"):
            raise InvalidInput("the mesh keeps a trainer's tensors between its steps, so it cannot have no_retention")

    @property
    def id(self) -> str:
        """The value of resume that continues this run."""
        return self._usage.id

    @property
    def history(self) -> Usage:
        """The run's ID, its jobs and their cost, which the other properties also give."""
        return self._usage

    @property
    def jobs(self) -> list[str]:
        """The IDs of the jobs."""
        return list(self._usage.jobs)

    @property
    def spent(self) -> float:
        """The credits that the jobs have cost."""
        return self._usage.spent

    @property
    def training_batches(self) -> int:
        """The number of backward passes."""
        return sum(x.backward_passes for x in self._sessions) if self.jobs else 0

    @property
    def evaluation_batches(self) -> int:
        """The number of calls of a model without gradients."""
        return sum(x.evaluation_calls for x in self._sessions) if self.jobs else 0

    @property
    def idle_seconds(self) -> float:
        """The time for which the device has waited for the script."""
        return self._usage.idle_seconds

    @property
    def waits(self) -> dict[str, int]:
        """How often the script has waited for the device at each FILE:LINE of its own, the most frequent first."""
        counts = Counter[str]()
        for location, count in self._waits().items():
            counts[shortened("{}:{}".format(*location[0])) if location else "unknown"] += count
        return dict(counts.most_common())

    def _waits(self) -> Counter[Location]:
        return sum((x.waits for x in self._sessions), Counter[Location]())

    def __str__(self) -> str:
        cost = f" for {self.spent:.6f} credits" if self.spent else ""
        return (
            f"{self.training_batches:,} training and {self.evaluation_batches:,} evaluation batches ran on the mesh"
            f"{cost}; jobs: {len(self.jobs)}{self._describe_waits() if self.jobs else ''}"
        )

    def _describe_waits(self) -> str:
        waits = self._waits()
        text = f"\nthe device waited {self.idle_seconds:.1f} s for the script, "
        text += f"and the script waited {_times(waits.total())} for the device"
        for location, count in waits.most_common(_NAMED_WAITS):
            if location:
                text += f"\n{_times(count)} at{describe(location)}"
        return text


def _times(count: int) -> str:
    return "once" if count == 1 else f"{count:,} times"


def how_to_continue(attachment: Attachment) -> str:
    if attachment.is_script:
        return f"continue with: python -m idlemesh --resume {attachment.id} and the same arguments"
    return f"continue with a new trainer and idlemesh.attach(trainer, resume={attachment.id!r})"
