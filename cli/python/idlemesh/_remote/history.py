"""Finds the jobs and the last state of a run that an earlier process has started."""

from itertools import takewhile
from pathlib import Path

from .._base import cache
from .._base.errors import InvalidInput, NotFound
from .._client import meshctl
from .._client.jobs import MICROCREDITS, Job, JobStatus
from .._format.contract import HELD_FILE, JOURNAL_FILE
from .._format.precision import FORMAT_LABEL
from .budget import MAX_JOBS
from .service import end
from .usage import AUTOCAST_LABEL, RELEASE_LABEL, RUN_LABEL, RUN_PREFIX, SPENT_LABEL, Usage

OLD_RUN = "old_run"  # This is the code of the error for a run whose jobs have no journal.

_STRETCH_LABEL = "idlemesh.stretch"  # This label marks a job of the earlier releases, whose runs have no journal.


def id_of(resume: str) -> str:
    """Returns the ID of a run, given that or the ID of one of its jobs. It raises NotFound for an unknown one."""
    resume = resume.strip()
    if resume.startswith(RUN_PREFIX):
        _jobs_of(resume, limit=1)
        return resume
    labels = _labels(Job(resume).status())
    if RUN_LABEL not in labels:
        raise InvalidInput(f"{resume} is no job of a script, or was erased; take the newest from `meshctl job list`")
    return labels[RUN_LABEL]


def _labels(status: JobStatus) -> dict[str, str]:
    return status.get("labels") or {}


def _jobs_of(run: str, limit: int) -> list[JobStatus]:
    listed: list[JobStatus] = meshctl.query("job", "list", *meshctl.flags({"label": {RUN_LABEL: run}, "limit": limit}))
    if not listed:
        raise NotFound(f"the mesh has no job of {run}; if it has computed nothing, leave out resume")
    return listed


def take_over(usage: Usage) -> list[JobStatus]:
    """Ends the run's jobs that are still running, and returns the statuses of all its jobs, newest first.

    It also gives the usage those jobs, their price and their precision.
    """
    listed = _jobs_of(usage.id, MAX_JOBS)
    statuses = [end(Job(status["job"])) if status["ended"] is None else status for status in listed]
    spent = 0
    for status in reversed(statuses):
        spent = max(spent, int(_labels(status).get(SPENT_LABEL, 0))) + status["spent_ucr"]
    usage.jobs[:] = [status["job"] for status in reversed(statuses)]
    usage.spent = spent / MICROCREDITS
    usage.autocasts = AUTOCAST_LABEL in _labels(statuses[0])
    usage.granted_format = _labels(statuses[0]).get(FORMAT_LABEL)
    usage.running.clear()
    return statuses


def is_of_this_release(status: JobStatus) -> bool:
    return _labels(status).get(RELEASE_LABEL) == cache.package_key()


def download_state(run: str, statuses: list[JobStatus], directory: Path) -> JobStatus | None:
    """Saves the newest state that any of a run's jobs has, and returns that job, if there is one."""
    if _STRETCH_LABEL in _labels(statuses[0]):
        raise InvalidInput(
            f"an earlier release has started {run}, so it has no journal; keep resume, and also let the script start "
            "from its latest checkpoint",
            code=OLD_RUN,
        )
    for status in takewhile(lambda status: _STRETCH_LABEL not in _labels(status), statuses):
        own = directory / status["job"]
        try:
            Job(status["job"])._download(own, latest=True, keep=True, include=[HELD_FILE, JOURNAL_FILE])
        except NotFound:  # The job has ended before its first snapshot.
            continue
        if (own / JOURNAL_FILE).is_file():
            for path in own.iterdir():
                path.replace(directory / path.name)
            return status
    return None
