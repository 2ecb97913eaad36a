"""Finds the parts of a streamed run.

Each part is an ordinary job that starts from the outputs of the one before it. The run's ID is that of its first part,
and a label of each part says where it stands, so any process can find the newest one.
"""

import json
from typing import NamedTuple

from .jobs import Job, JobStatus, jobs

RUN_LABEL = "idlemesh.run"  # This label holds the run's ID in every part but the first.
PART_LABEL = "idlemesh.part"
RESUMES_LABEL = "idlemesh.resumes"  # This label holds the ID of the job from whose checkpoint a run has started.


class Part(NamedTuple):
    """The place of one job in a streamed run, as its label PART_LABEL states it."""

    number: int
    previous: str
    """The ID of the part before this one, or an empty string."""
    is_last: bool
    samples: int
    """The number of the run's samples up to the end of this part."""
    schedule: str
    """An empty string. The field keeps its position because the labels of earlier releases have a digest here."""
    seed: int
    spent_ucr: int
    """The price of the earlier parts."""
    seconds: float
    """The time for which the earlier parts have run."""

    def encode(self) -> str:
        return json.dumps(self, separators=(",", ":"))


def part_of(status: JobStatus) -> Part | None:
    """Returns a job's place in its streamed run, or None if it has no such label."""
    label = (status.get("labels") or {}).get(PART_LABEL)
    return None if label is None else Part(*json.loads(label)[: len(Part._fields)])


def status_of_run(run: str) -> JobStatus:
    """Returns the status of a run's job, which for a streamed run is its newest part."""
    status = Job(run).status()
    has_labels = bool(status.get("labels"))  # A part loses them when it is erased.
    if has_labels and part_of(status) is None:
        return status
    later = jobs(label={RUN_LABEL: status["job"]}, limit=1)
    return later[0].status() if later else status


def has_finished(status: JobStatus) -> bool:
    """Reports whether a job has run all of its samples."""
    return status["state"] == "done" and not status.get("stopped")


def is_paused(status: JobStatus) -> bool:
    """Reports whether a job is a part that has succeeded, and that another must follow."""
    part = part_of(status)
    return part is not None and not part.is_last and has_finished(status)


def first_task(status: JobStatus) -> str:
    """Returns the start of the paths of the first task's outputs."""
    return "task-0/" if status["shards"] > 1 else ""
