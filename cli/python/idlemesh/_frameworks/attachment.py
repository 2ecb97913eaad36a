"""The account of what a script or a trainer has run on the mesh."""

import time
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from .._base.errors import InvalidInput
from .._base.source import Location, describe, shortened
from .._client.jobs import MICROCREDITS, Quote, size_in_words
from .._format.precision import Precision
from .._remote.budget import SWEEP_LABEL
from .._remote.link import Usage
from . import timing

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
    _children: list[int] = field(init=False, repr=False, default_factory=list)  # These are their microcredits.
    _first_step: Quote | None = field(init=False, repr=False, default=None)
    _started: float = field(init=False, repr=False, default_factory=time.monotonic)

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
        """The credits that the jobs have cost so far. A script's summary includes those of its child processes."""
        return self._usage.spent + sum(self._usage.running.values()) + sum(self._children) / MICROCREDITS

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

    @property
    def graphs(self) -> int:
        """The number of graphs that were compiled, or taken from the cache."""
        return sum(x.graphs for x in self._sessions)

    @property
    def seconds(self) -> dict[str, float]:
        """Where the time has gone: to the script, to compiling, to the job's start, to transfers and to waits."""
        usage = self._usage
        compiling = sum(x.compile_seconds for x in self._sessions)
        blocked = sum(x.blocked_seconds for x in self._sessions)
        return {
            "script": max(time.monotonic() - self._started - compiling - blocked, 0),
            "compiling": compiling,
            "start": usage.start_seconds,
            "transfers": usage.send_seconds,
            "waits": max(blocked - usage.start_seconds - usage.send_seconds, 0),
        }

    def _headline(self) -> str:
        cost = f" for {self.spent:.6f} credits" if self.spent else ""
        counts = f"{self.training_batches:,} training and {self.evaluation_batches:,} evaluation"
        batches = f"{counts} batches ran on the mesh"
        if not self._children:
            return f"{batches}{cost}; jobs: {len(self.jobs)}"
        others = f"{len(self._children):,} child processes" if len(self._children) > 1 else "a child process"
        own = f"{batches}, and " if self.jobs else ""
        return f"{own}{others} had a device{cost}; to list the jobs: meshctl job list --label {SWEEP_LABEL}={self.id}"

    def __str__(self) -> str:
        if not self.jobs:
            return self._headline()
        return self._headline() + self._describe_time() + self._describe_device() + self._describe_waits()

    def _repr_pretty_(self, printer: Any, _: bool) -> None:
        """Shows the summary when the object is a cell's result."""
        printer.text(str(self))

    def _describe_time(self) -> str:
        seconds = self.seconds
        sent, received = (size_in_words(x) for x in (self._usage.sent_bytes, self._usage.received_bytes))
        return (
            f"\nthe script took {seconds['script']:.1f} s, compiling {seconds['compiling']:.1f} s "
            f"(graphs: {self.graphs:,}), the job's start {seconds['start']:.1f} s, "
            f"transfers {seconds['transfers']:.1f} s ({sent} up, {received} down), and waits {seconds['waits']:.1f} s"
        )

    def _describe_device(self) -> str:
        text = ""
        on_mesh, on_client = sum(x.mesh_work for x in self._sessions), sum(x.client_work for x in self._sessions)
        if on_mesh + on_client:
            share = round(100 * on_mesh / (on_mesh + on_client))
            text += f"\n{share} % of the arithmetic in the device's matrix products and convolutions ran on the mesh"
        if self.options.get("profile") and not self._usage.running:
            text += timing.describe_kernels(self.jobs[-1])
        step = self._first_step
        if step is None or step.gpu_seconds is None:
            return text
        if step.device_memory:
            text += f"\nthe first step's peak on the device was {size_in_words(step.device_memory)}"
        local = timing.local_seconds(step.gpu_seconds * (self.training_batches + self.evaluation_batches))
        overhead = sum(seconds for name, seconds in self.seconds.items() if name != "script")
        if local < overhead:
            text += f"\nthis run would be faster locally, where such steps would compute for about {local:.1f} s"
        return text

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
