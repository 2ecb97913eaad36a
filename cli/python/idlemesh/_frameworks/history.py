"""Labels the jobs of a script, so that another process can continue it without paying for a step twice.

That process runs the script from its start. Each stretch of the loop that has a job already takes that job's results.
"""

import json
import secrets
from contextlib import suppress
from typing import TYPE_CHECKING, NamedTuple

from .._base import cache
from .._base.errors import Error, InvalidInput, JobFailed, NotFound
from .._client import meshctl
from .._client.jobs import Job, Quote

if TYPE_CHECKING:
    from .outcomes import Outcome

_SCRIPT_LABEL = "idlemesh.script"  # holds the ID that all jobs of the script share
_STRETCH_LABEL = "idlemesh.stretch"
_PREFIX = "run-"
_MAX_JOBS = 1_000_000


class Place(NamedTuple):
    """Where a stretch of the loop starts."""

    branch: str
    """Names the last failure that the script has caught. What follows that holds only for the same failure."""
    stage: int
    """The number of trainings and separate evaluations that the script has begun before."""
    updates: int
    evaluation: int
    """Counts from 1 the stretches that only evaluate at this update. It is 0 for the one that trains."""


class Stretch(NamedTuple):
    place: Place
    checksum: int


class Earlier(NamedTuple):
    """What earlier processes have done of a stretch."""

    spent_ucr: int = 0
    outcome: "Outcome | None" = None
    interrupted: str | None = None
    """The job whose checkpoint has part of the stretch."""
    seed: int | None = None


class History:
    """The jobs of one script, in this process and in those that it continues."""

    def __init__(self, resume: str | None) -> None:
        """resume is the ID of an earlier history, or of one of its jobs."""
        self.id = _PREFIX + secrets.token_hex(6) if resume is None else _id_of(resume.strip())
        self.branch = ""
        self.stages = 0
        self._jobs: dict[Stretch, list[str]] = {}  # oldest first
        self._replaced: list[Stretch] = []
        self._free: list[int] = []  # the bytes that the quota had left at the first and at the latest quote
        if resume is not None:
            self._list_jobs()
        self._earlier = {stretch.place: stretch for stretch in self._jobs}

    def _list_jobs(self) -> None:
        flags = meshctl.flags({"label": {_SCRIPT_LABEL: self.id}, "limit": _MAX_JOBS})
        for status in reversed(meshctl.query("job", "list", *flags)):
            place, checksum = json.loads(status["labels"][_STRETCH_LABEL])
            self.note_job(Stretch(Place(*place), checksum), status["job"])
        if not self._jobs:
            raise NotFound(f"the mesh has no job of {self.id}; if it has trained nothing, leave out resume")

    def labels(self, stretch: Stretch) -> dict[str, str]:
        return {_SCRIPT_LABEL: self.id, _STRETCH_LABEL: json.dumps(stretch)}

    def note_job(self, stretch: Stretch, job: str) -> None:
        self._jobs.setdefault(stretch, []).append(job)

    def note_quote(self, quote: Quote) -> None:
        if quote.free_storage is not None:
            self._free[1:] = [quote.free_storage]

    def note_replaced(self, job: str) -> None:
        """Says that only a repetition of the script can still need a job."""
        self._replaced += [stretch for stretch, jobs in self._jobs.items() if job in jobs]

    def earlier(self, stretch: Stretch) -> Earlier:
        """Finds what was paid for before, and waits for a job that still runs."""
        from .outcomes import Outcome

        place = stretch.place
        if place in self._earlier:
            self._require_same(stretch, self._earlier[place].checksum)
            return self._on_mesh(stretch)
        archived = cache.get(self._key_of(place)) if self._earlier else None
        if archived is not None:
            outcome = Outcome.decode(archived)
            self._require_same(stretch, outcome.checksum)
            return Earlier(outcome.spent_ucr, outcome, seed=outcome.seed)
        others = ((x.stage, x.updates) for x in self._earlier if x.branch == place.branch)
        if not place.evaluation and any(other > (place.stage, place.updates) for other in others):
            raise self._lacks(f"the job that follows step {place.updates:,}")
        return Earlier()

    def require_state(self, job: str) -> None:
        if not any(job in jobs for jobs in self._jobs.values()):
            raise self._lacks("the weights that the script reads here")

    def _lacks(self, what: str) -> Error:
        return NotFound(
            f"{self.id} no longer has {what}; keep resume, and also let the script start from its latest "
            "checkpoint, with resume_from_checkpoint or ckpt_path"
        )

    def _require_same(self, stretch: Stretch, checksum: int) -> None:
        if stretch.checksum != checksum:
            raise InvalidInput(
                f"after step {stretch.place.updates:,}, the script has other batches, learning rates or evaluations "
                f"than {self.id}; give it the same arguments, data and seed, or leave out resume"
            )

    def _on_mesh(self, stretch: Stretch) -> Earlier:
        from .._training.download import latest_checkpoint
        from .outcomes import Outcome

        with suppress(JobFailed):
            Job(self._jobs[stretch][-1]).wait()
        statuses = [Job(job).status() for job in self._jobs[stretch]]
        spent = sum(status["spent_ucr"] for status in statuses)
        for status in reversed(statuses):
            try:
                checkpoint = latest_checkpoint(status, is_whole=False)
            except NotFound:  # The job has ended before its first step.
                continue
            if checkpoint.is_final:
                return Earlier(spent, Outcome.of(checkpoint, stretch.checksum, spent), seed=checkpoint.header.seed)
            return Earlier(spent, interrupted=checkpoint.job, seed=checkpoint.header.seed)
        return Earlier(spent)

    def _key_of(self, place: Place) -> str:
        return cache.key("outcome", self.id, json.dumps(place))

    def free_quota(self) -> None:
        """Erases the replaced jobs once the script has used half of the free quota, and caches their outcomes."""
        if not self._free or 2 * self._free[-1] >= self._free[0]:
            return
        for stretch in self._replaced[:-1]:  # The newest may be the only one that keeps the frozen weights.
            with suppress(Error):
                outcome = self._on_mesh(stretch).outcome
                if outcome is not None:
                    cache.put(self._key_of(stretch.place), outcome.encode())
                self._erase(stretch)

    def finish(self) -> None:
        """Erases the replaced jobs of a script that needs no continuing."""
        for stretch in self._replaced[:-1]:
            with suppress(Error):
                self._erase(stretch)

    def _erase(self, stretch: Stretch) -> None:
        from .._training.stream import erasure_ends_check

        if any(map(erasure_ends_check, self._jobs[stretch])):
            return
        self._replaced.remove(stretch)
        for job in self._jobs.pop(stretch):
            meshctl.run("job", "erase", "--", job)


def _id_of(resume: str) -> str:
    if resume.startswith(_PREFIX):
        return resume
    labels = Job(resume).status().get("labels") or {}
    if _SCRIPT_LABEL not in labels:
        raise InvalidInput(f"{resume} is no job of a trainer, or was erased; take the newest from `meshctl job list`")
    return labels[_SCRIPT_LABEL]
