"""Feeds a run with its data while it trains.

The run is a chain of jobs; see the module _client.parts. While one part runs, the next is written and uploaded, and
parts are erased once a later one has finished. Between parts the run holds no device, so it pauses by itself if this
process goes away.
"""

import itertools
import math
import shutil
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from typing import Any

from .._base.errors import Error, JobFailed, TimedOut
from .._checkpoint.checkpoint import count_lines
from .._checkpoint.download import state_files
from .._client import meshctl
from .._client.jobs import MICROCREDITS, JobStatus, Quote
from .._client.parts import PART_LABEL, RUN_LABEL, Part, has_finished, part_of
from .._client.warm_up import compiling_runner
from . import saved_tensors
from .epochs import Schedule
from .job_files import TrainingJob
from .preparation import Preparation
from .submission import quote_job, submit_job, warn_of_quote

# A part ends at a size, or after a time of preparation. Both start small so that training begins soon, and double with
# each part, because the state passes through the gateway between two parts.
_FIRST_BYTES, _MAX_BYTES = 64 << 20, 4 << 30
_FIRST_SECONDS, _MAX_SECONDS = 30, 600
_MIN_BYTES = 1 << 20
# A part may take one share in this many of the storage quota, because the gateway holds the data of three parts, their
# states and the frozen weights.
_QUOTA_SHARE = 8
_DISK_SHARE = 4


class Stream:
    """The part of a streamed run's data that has yet to be submitted. The loader runs only within the methods."""

    def __init__(self, preparation: Preparation, limits: Quote) -> None:
        self.run = ""
        """The run's ID."""
        self.preparation = preparation
        loop = self._loop = preparation.loop
        self._limits = limits
        self._budget = loop.options.get("max_total") or (limits.max_total or 0) * loop.devices
        self._skipped = count_lines(preparation.lines, "train")
        self._number = 0  # This is the number of the next part.
        self._job: TrainingJob | None = None  # This is the next part, once it has been begun.
        self._is_ready = False  # This is true once that part has all of its samples and graphs.
        self._staged: str | None = None  # The next part's data is on the gateway under this ID.
        self._obsolete: list[str] = []  # These parts have yet to be erased.
        self.is_broken = False
        """Whether an error or an interrupt has left the loader at an unknown place."""

    @property
    def _schedule(self) -> Schedule:
        return self.preparation.schedule

    def begin(self) -> Quote:
        """Submits the first part, and returns the run's quote."""
        try:
            with compiling_runner():
                job = self._fill()
            with self._tracing():
                self.preparation.save(job)
            quoted = replace(self._extrapolate(quote_job(self.preparation, job)), timeout=self._limits.timeout)
            warn_of_quote(quoted, (self._loop.length or self._schedule.trained) - self._skipped)
            if not self._loop.dry_run:
                self.run = self._submit(job, "", 0, 0)
        finally:
            self.close()
        return quoted

    def continue_after(self, status: JobStatus) -> None:
        """Takes over a paused run, given its newest part's status. The preparation must be at the end of that part."""
        part: Any = part_of(status)
        self.run = (status.get("labels") or {}).get(RUN_LABEL, status["job"])
        self._number = part.number + 1

    def prepare(self, deadline: float = math.inf) -> None:
        """Writes and uploads the next part, if there is one. It may return early at a deadline of time.monotonic."""
        if self._is_ready or self.is_broken or self._schedule.is_finished:
            return
        job = self._fill(deadline)
        options = self._loop.options
        # Staged data may reach any gateway and is retained there, which these options rule out.
        is_private = options.get("no_retention") or options.get("delegate")
        if self._is_ready and not is_private:
            with suppress(Error):  # The submission uploads the data otherwise, or reports the cause.
                flags = meshctl.flags({"retention": "24h", "region": options.get("region")})
                self._staged = meshctl.query("data", "put", *flags, "--", str(job.samples.rows))["id"]

    def submit_after(self, status: JobStatus, part: Part) -> None:
        """Submits the next part, given the newest one, which must have finished."""
        self.prepare()
        spent = part.spent_ucr + status["spent_ucr"]
        seconds = part.seconds + _seconds_of(status)
        if not self._limits.team and spent >= self._budget * MICROCREDITS:
            raise JobFailed(f"{self.run} has spent its max_total of {self._budget:g} credits")
        if seconds >= (self._limits.timeout or math.inf):
            raise TimedOut(f"{self.run} has reached its timeout of {self._limits.timeout:g} s")
        job, newest = self._fill(), status["job"]
        with suppress(OSError):  # The part is not erased until its tensors have been saved.
            self._save_tensors(newest)
        if not self.preparation.has_passed(newest):  # A submission that has failed can be repeated.
            lines = meshctl.run("job", "logs", "--", newest)[0].splitlines()
            self.preparation.pass_job(newest, lines, state_files(status))
        if not job.labels:
            with self._tracing():
                self.preparation.save(job)
        self._erase([part.previous] if part.previous else [])
        self._submit(job, newest, spent, seconds)
        self.close()

    def _save_tensors(self, job: str) -> None:
        if self._schedule.returned.tensors:
            saved_tensors.save(job)

    def end(self, status: JobStatus) -> None:
        """Drops everything that a run no longer needs once its newest part has ended it."""
        part = part_of(status)
        self._erase([part.previous] if part and part.previous and has_finished(status) else [])
        self.close()

    def close(self) -> None:
        """Deletes the next part's files."""
        if self._job is not None:
            self._job.close()
        if self._staged is not None:
            with suppress(Error):  # The data expires by itself.
                meshctl.run("data", "rm", "--", self._staged)
        self._job, self._staged, self._is_ready = None, None, False

    @contextmanager
    def _tracing(self) -> Iterator[None]:
        self.is_broken = True
        with self.preparation.tracing():
            yield
        self.is_broken = False

    def _fill(self, deadline: float = math.inf) -> TrainingJob:
        """Returns the next part, which is ready unless the deadline has come first."""
        if self._job is not None and self._is_ready:
            return self._job
        growth = 2 ** min(self._number, 16)
        size = min(_FIRST_BYTES * growth, self._largest_part())
        until = time.monotonic() + min(_FIRST_SECONDS * growth, _MAX_SECONDS)
        with self._tracing():
            schedule = self._schedule
            if self._job is None:
                self._job = self.preparation.new_job()
            samples = self._job.samples

            def is_full() -> bool:
                # A job holds its checkpoints on the device, so each epoch that is kept ends a part.
                keeps = schedule.keeping.has_epoch_after(schedule.samples - len(samples))
                return len(samples) > 0 and (keeps or samples.size >= size or time.monotonic() >= until)

            self.preparation.fill(self._job, lambda: is_full() or time.monotonic() >= deadline)
            if schedule.is_finished or is_full():
                schedule.steps.traces.audit()
                self.preparation.complete(self._job)
                self._is_ready = True
        return self._job

    def _largest_part(self) -> int:
        quota = (self._limits.free_storage or _MAX_BYTES * _QUOTA_SHARE) // _QUOTA_SHARE
        disk = shutil.disk_usage(tempfile.gettempdir()).free // _DISK_SHARE
        return max(min(quota, disk, _MAX_BYTES), _MIN_BYTES)

    def _submit(self, job: TrainingJob, previous: str, spent: int, seconds: float) -> str:
        """Submits a job as the run's next part, with what is left of its budget and time, and returns the job's ID.

        previous is the ID of the part before it. spent and seconds are the earlier parts' microcredits and time.
        """
        schedule = self._schedule
        part = Part(
            number=self._number,
            previous=previous,
            is_last=schedule.is_finished,
            samples=schedule.samples,
            schedule="",
            seed=schedule.seed,
            spent_ucr=spent,
            seconds=round(seconds, 3),
        )
        labels = {PART_LABEL: part.encode()} | ({RUN_LABEL: self.run} if self.run else {})
        left: dict[str, Any] = {}
        if not self._limits.team:
            left["max_total"] = round(self._budget - spent / MICROCREDITS, 6)
        if self._limits.timeout:
            left["timeout"] = f"{math.ceil(self._limits.timeout - seconds)}s"
        submitted = submit_job(self.preparation, job, labels, **left)
        self._number += 1
        return submitted

    def _erase(self, parts: list[str]) -> None:
        """Erases parts that a later one has replaced.

        A part stays until a later call if it has a kept checkpoint, or if its validation tensors cannot be saved.
        """
        pending = dict.fromkeys(self._obsolete + parts)
        keeping = {place.job for place in self.preparation.kept.values()}
        self._obsolete = [part for part in pending if part in keeping]
        for part in itertools.filterfalse(keeping.__contains__, pending):
            try:
                self._save_tensors(part)
                meshctl.run("job", "erase", "--", part)
            except Error, OSError:
                self._obsolete.append(part)

    def _extrapolate(self, first: Quote) -> Quote:
        """Returns the run's quote, given that of its first part."""
        if self._schedule.is_finished:
            return first
        length = self._loop.length
        if length is None or self._job is None:
            return replace(first.scaled(None), upload_bytes=None)
        factor = max(length - self._skipped, 1) / max(self._schedule.trained - self._skipped, 1)
        data = sum(path.stat().st_size for path in self._job.inputs.values())
        return replace(first.scaled(factor), upload_bytes=(first.upload_bytes or 0) + int(data * (factor - 1)))


def _seconds_of(status: JobStatus) -> float:
    """Returns for how long a job's longest task has run."""
    receipts = (task.get("receipt") or {} for task in status.get("tasks") or ())
    return float(max((receipt.get("usage", {}).get("wall_ms", 0) for receipt in receipts), default=0)) / 1000
