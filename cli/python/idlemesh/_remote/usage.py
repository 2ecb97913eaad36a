"""The jobs, the spending and the options that belong to one run of a script."""

import secrets
import sys
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from .._base import cache
from .._base.errors import InsufficientFunds
from .._base.options import labels_of
from .._base.progress import say
from .._client import jobs, meshctl
from .._client.jobs import MICROCREDITS, Job, JobStatus, PathLike, Quote
from .._format.contract import MODEL_FILE
from .._format.onnx import sources_in
from .._format.precision import FORMAT_LABEL, Precision, format_labels, runner_arguments
from .budget import DEFAULT_TOTAL, SWEEP_LABEL, Budget
from .watcher import Watcher

RUN_PREFIX = "run-"
RUN_LABEL = "idlemesh.script"  # This label holds the ID that all jobs of the run share.
SPENT_LABEL = "idlemesh.spent"  # This label holds the microcredits of the run's earlier jobs, which may get erased.
RELEASE_LABEL = "idlemesh.release"  # This label identifies the package, which decides what a script queues.
AUTOCAST_LABEL = "idlemesh.autocast"  # The jobs of a run have this label if it computes in 16 bits where it asks to.

# These are the parts of the free credits with which a job starts. The command's own leaves some for its children.
_OWN_SHARE, _CHILDS_SHARE = 1 / 2, 1 / 16
# The market lowers the price limit of a job whose budget would not pay for a minute.
_LEAST_HOURS = 1 / 50


def _new_id() -> str:
    return RUN_PREFIX + secrets.token_hex(6)


@dataclass
class Usage:
    """What a run has used of the mesh, in this process and in those that it continues."""

    id: str = field(default_factory=_new_id)
    """The value of resume that continues the run."""
    jobs: list[str] = field(default_factory=list)
    """The IDs of the jobs, oldest first."""
    spent: float = 0
    """The credits that the ended jobs have cost."""
    idle_seconds: float = 0
    """The time in which the started device had nothing in flight."""
    running: dict[str, float] = field(default_factory=dict)
    """The credits that each job which has not ended had cost when it was last seen."""
    sent_bytes: int = 0
    received_bytes: int = 0
    start_seconds: float = 0
    """The time for which the script has waited for quotes, the upload of its weights and a provider."""
    send_seconds: float = 0
    """The time for which the script was held up by sending its requests."""
    autocasts: bool = True
    """Whether products compute in 16 bits where the script asks for them. A run keeps this from its first job on."""
    granted_format: str | None = None
    """The format of the large products in the run's ended jobs, which its later ones keep."""

    def charge(self, status: JobStatus) -> None:
        """Adds the price of a job that has ended."""
        self.running.pop(status["job"], None)
        self.granted_format = (status.get("labels") or {}).get(FORMAT_LABEL, self.granted_format)
        self.spent = round(self.spent * MICROCREDITS + status["spent_ucr"]) / MICROCREDITS


class Submitter:
    """Submits the jobs of a run within its max_total, and within its command's budget if it has one."""

    def __init__(
        self, options: Mapping[str, Any], precision: Precision, usage: Usage, budget: Budget | None = None
    ) -> None:
        self.usage = usage
        self.weights: Path | None = None
        """The directory of the model that has the weights."""
        self.precision = precision
        self.stops_when_exhausted = False
        """Whether a job that has spent the whole budget is stopped. It otherwise waits for a manual top-up."""
        self.is_exhausted = False
        """Whether the last job has spent the whole budget."""
        self._options = options
        self._budget = budget
        self._watcher: Watcher | None = None

    def submit(self, inputs: Mapping[str, PathLike], is_service: bool) -> Job:
        """Submits a job of the run. It bypasses jobs.submit, whose hook is for a script's own jobs."""
        options = {**self._next_options(), "service": is_service, "detach": True}
        if self._budget is not None:
            options["max_total"] = self._first_share(self._budget) / MICROCREDITS
        model, inputs = self._with_model(inputs)
        command = jobs.submit_command(model, self._arguments(), inputs, options)
        job = Job(meshctl.query(*command)["job"])
        self.usage.jobs.append(job.id)
        self.is_exhausted = False
        if self._budget is not None:
            self._budget.note_job(self.usage.id, job.id)
            self.usage.running[job.id] = 0
            self._watcher = Watcher(job, self._note_status, lambda: self.usage.sent_bytes)
            self._watcher.start()
        return job

    def settle(self) -> None:
        """Returns the rest of the last job's share to the budget. That job must have been charged."""
        watcher, self._watcher = self._watcher, None
        if watcher is not None:
            watcher.stop()
        if self._budget is not None and not self.usage.running:
            self._budget.settle(self.usage.id, round(self.usage.spent * MICROCREDITS))

    def _first_share(self, budget: Budget) -> int:
        self.settle()
        budget.end_orphans()
        price = max(float(self._options.get("max_price") or 0), DEFAULT_TOTAL)
        fraction = _OWN_SHARE if budget.id == self.usage.id else _CHILDS_SHARE
        share = budget.reserve(self.usage.id, round(price * _LEAST_HOURS * MICROCREDITS), fraction, self._left())
        if not share:
            raise InsufficientFunds(f"the runs of {budget.id} have spent or reserved its max_total; raise that")
        return share

    def _note_status(self, job: Job, status: JobStatus) -> None:
        """Doubles the limit of a job that has spent half of it, as far as the budget allows."""
        assert self._budget is not None
        spent, limit = status["spent_ucr"], status["max_total_ucr"]
        if job.id in self.usage.running:
            self.usage.running[job.id] = spent / MICROCREDITS
        is_paused = any(task["state"] == "paused" for task in status.get("tasks") or [])
        if not is_paused and 2 * spent < limit:
            return
        self._budget.end_orphans()
        more = self._budget.reserve(self.usage.id, limit, 0, max(self._left() - limit, 0))
        if more:
            self._top_up(self._budget, job, more)
        elif is_paused and not self.is_exhausted:
            self.is_exhausted = True
            if self.stops_when_exhausted:
                job.stop()
            else:
                say(f"idlemesh: max_total is used up; to go on, run: meshctl account top-up {job.id} CREDITS")

    def _top_up(self, budget: Budget, job: Job, amount: int) -> None:
        try:
            meshctl.run("account", "top-up", "--", job.id, f"{amount / MICROCREDITS:.6f}")
        except InsufficientFunds:  # After any other error, the ledger may have the entry all the same.
            budget.release(self.usage.id, amount)
            raise

    def quote(self, inputs: Mapping[str, PathLike]) -> Quote:
        model, inputs = self._with_model(inputs)
        return jobs.quote(model, self._arguments(), inputs=inputs, **self._next_options())

    def _arguments(self) -> list[str]:
        return runner_arguments(self.precision, self.usage.autocasts)

    def _with_model(self, inputs: Mapping[str, PathLike]) -> tuple[Path, dict[str, PathLike]]:
        assert self.weights is not None, "Link.start comes first"
        return self.weights / MODEL_FILE, {**sources_in(self.weights), **inputs}

    def _left(self) -> int:
        """Returns the microcredits that the ended jobs have left of the run's own max_total."""
        total = self._options.get("max_total")
        return sys.maxsize if total is None else round(total * MICROCREDITS) - round(self.usage.spent * MICROCREDITS)

    def _next_options(self) -> dict[str, Any]:
        """Returns the options with what is left of the budget. Only that budget limits a job's time by default."""
        spent = round(self.usage.spent * MICROCREDITS)
        labels = labels_of(self._options) | {RUN_LABEL: self.usage.id, SPENT_LABEL: spent}
        labels[RELEASE_LABEL] = cache.package_key()
        labels |= format_labels(self.usage.granted_format)
        if self.usage.autocasts:
            labels[AUTOCAST_LABEL] = 1
        if self._budget is not None:
            labels[SWEEP_LABEL] = self._budget.id
        options = {"timeout": "24h", **self._options, "label": labels}
        total = options.get("max_total")
        if total is None or not spent:
            return options
        if self._left() <= 0:
            raise InsufficientFunds(f"the script has spent its max_total of {total:g} credits; raise that")
        return options | {"max_total": self._left() / MICROCREDITS}
