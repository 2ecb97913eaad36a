"""The jobs, the spending and the options that belong to one run of a script."""

import secrets
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from .._base import cache
from .._base.errors import InsufficientFunds
from .._base.options import labels_of
from .._client import jobs, meshctl
from .._client.jobs import MICROCREDITS, Job, JobStatus, PathLike, Quote
from .._format.contract import MODEL_FILE
from .._format.onnx import sources_in
from .._format.precision import Precision, runner_arguments

RUN_PREFIX = "run-"
RUN_LABEL = "idlemesh.script"  # This label holds the ID that all jobs of the run share.
SPENT_LABEL = "idlemesh.spent"  # This label holds the microcredits of the run's earlier jobs, which may get erased.
RELEASE_LABEL = "idlemesh.release"  # This label identifies the package, which decides what a script queues.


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

    def charge(self, status: JobStatus) -> None:
        """Adds the price of a job that has ended."""
        self.spent = round(self.spent * MICROCREDITS + status["spent_ucr"]) / MICROCREDITS


class Submitter:
    """Submits the jobs of a run within its budget."""

    def __init__(self, options: Mapping[str, Any], precision: Precision, usage: Usage) -> None:
        self.usage = usage
        self.weights: Path | None = None
        """The directory of the model that has the weights."""
        self.precision = precision
        self._options = options

    def submit(self, inputs: Mapping[str, PathLike], is_service: bool) -> Job:
        """Submits a job of the run. It bypasses jobs.submit, whose hook is for a script's own jobs."""
        options = {**self._next_options(), "service": is_service, "detach": True}
        model, inputs = self._with_model(inputs)
        command = jobs.submit_command(model, runner_arguments(self.precision), inputs, options)
        job = Job(meshctl.query(*command)["job"])
        self.usage.jobs.append(job.id)
        return job

    def quote(self, inputs: Mapping[str, PathLike]) -> Quote:
        model, inputs = self._with_model(inputs)
        return jobs.quote(model, runner_arguments(self.precision), inputs=inputs, **self._next_options())

    def _with_model(self, inputs: Mapping[str, PathLike]) -> tuple[Path, dict[str, PathLike]]:
        assert self.weights is not None, "Link.start comes first"
        return self.weights / MODEL_FILE, {**sources_in(self.weights), **inputs}

    def _next_options(self) -> dict[str, Any]:
        """Returns the options with what is left of the budget. Only that budget limits a job's time by default."""
        spent = round(self.usage.spent * MICROCREDITS)
        labels = labels_of(self._options) | {RUN_LABEL: self.usage.id, SPENT_LABEL: spent}
        labels[RELEASE_LABEL] = cache.package_key()
        options = {"timeout": "24h", **self._options, "label": labels}
        total = options.get("max_total")
        if total is None or not spent:
            return options
        left = round(total * MICROCREDITS) - spent
        if left <= 0:
            raise InsufficientFunds(f"the script has spent its max_total of {total:g} credits; raise that")
        return options | {"max_total": left / MICROCREDITS}
