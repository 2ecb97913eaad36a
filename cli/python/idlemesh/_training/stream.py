"""Feeds a run with its data while it trains.

The run is a chain of jobs; see the module _client.parts. While one part runs, the next is written and uploaded, and
parts are erased once a later one has finished. Between parts the run holds no device, so it pauses by itself if this
process goes away.
"""

import math
import shutil
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from typing import Any

import torch

from .._base.errors import Error, InvalidInput, JobFailed, TimedOut
from .._capture.journal import JOURNAL
from .._capture.snapshot import Snapshot
from .._capture.state import State
from .._client import meshctl
from .._client.jobs import MICROCREDITS, Job, JobStatus, Quote
from .._client.parts import PART_LABEL, RUN_LABEL, Part, part_of
from .epochs import Loop, Schedule
from .job_files import TrainingJob
from .resume import Remote, lines_before, lines_of, resumed, state_files
from .submission import (
    advance_generator,
    compiling_runner,
    new_job,
    quote_job,
    submit_job,
    warn_of_quote,
)

# A part ends at a size, or after a time of preparation. Both start small so that training begins soon, and double with
# each part, because the state passes through the gateway between two parts.
_FIRST_BYTES, _MAX_BYTES = 64 << 20, 4 << 30
_FIRST_SECONDS, _MAX_SECONDS = 30, 600
_MIN_BYTES = 1 << 20
_QUOTA_SHARE = 8  # The gateway holds the data of three parts, their states and the frozen weights.
_MAX_AWAITING_CHECKS = 2  # further parts that the gateway holds, because erasing a part ends its check
_DISK_SHARE = 4


class Stream:
    """The data of a run that has not been submitted yet. The loader runs only during calls of the methods."""

    def __init__(self, loop: Loop, limits: Quote, seed: int) -> None:
        self.run = ""
        """The run's ID."""
        self.lines: list[str] = []
        """The metrics of the parts before the newest."""
        self._loop, self._limits, self._seed = loop, limits, seed
        self._budget = loop.options.get("max_total") or (limits.max_total or 0) * loop.devices
        self._state = State(loop.roots)
        self._schedule: Schedule
        self._remote: Remote  # the large tensors of the run that this one resumes
        self._position: Snapshot | None = None  # the objects after the last sample so far
        self._has_gradients = torch.is_grad_enabled()
        self._number = 0  # of the next part
        self._job: TrainingJob | None = None  # the next part, once it has been begun
        self._is_ready = False  # whether that part has all of its samples and graphs
        self._staged: str | None = None  # the ID under which its data is on the gateway
        self._obsolete: list[str] = []  # the parts that have yet to be erased
        self.is_broken = False
        """Whether an error or an interrupt has left the loader at an unknown place."""

    def begin(self) -> tuple[Quote, bool]:
        """Submits the first part. It returns the run's quote, and whether its first step was compared."""
        with compiling_runner():
            job = self._fill()
        try:
            with self._tracing() as remote:
                job.save(self._schedule.steps, remote)
            quoted = replace(self._extrapolate(quote_job(self._loop, job)), timeout=self._limits.timeout)
            warn_of_quote(quoted, self._loop.length or self._schedule.trained)
            if not self._loop.dry_run:
                self.run = self._submit(job, "", 0, 0)
        finally:
            self.close()
        return quoted, "train" in self._schedule.steps.compared

    def continue_after(self, status: JobStatus, part: Part) -> None:
        """Runs the loader up to the end of a part that another process has submitted."""
        if status["ended"] is not None and (status["state"] != "done" or status.get("stopped")):
            raise InvalidInput(f"the run has ended in {status['job']}; load its state, and leave out resume")
        with self._tracing():
            self._schedule.fill(None, lambda: self._schedule.samples >= part.samples)
            reached = self._schedule.samples, self._schedule.steps.hosts.digest()
        if reached != (part.samples, part.schedule) or self._schedule.is_finished:
            raise InvalidInput(
                "these arguments do not lead to the step at which the run has paused; "
                "create the objects and the loader as for that run, and do not load its state first"
            )
        self.run = (status.get("labels") or {}).get(RUN_LABEL, status["job"])
        self.lines = lines_before(status, part) if part.previous else []
        self._number = part.number + 1

    def prepare(self, deadline: float = math.inf) -> None:
        """Writes and uploads the next part, if there is one. It may return early at a time of time.monotonic."""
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
        if spent >= self._budget * MICROCREDITS:
            raise JobFailed(f"{self.run} has spent its max_total of {self._budget:g} credits")
        if seconds >= (self._limits.timeout or math.inf):
            raise TimedOut(f"{self.run} has reached its timeout of {self._limits.timeout:g} s")
        lines = self.lines + lines_of(status)
        job = self._fill()
        if not job.labels:  # A submission that has failed can be repeated.
            carried = {name: file for name, file in state_files(status).items() if name != JOURNAL}
            with self._tracing():
                job.save(self._schedule.steps, Remote(), carried, lines)
        self._erase([part.previous] if part.previous else [])
        self._submit(job, status["job"], spent, seconds)
        self.lines = lines
        self.close()

    def end(self, status: JobStatus) -> None:
        """Drops everything that a run no longer needs once its newest part has ended it."""
        part = part_of(status)
        has_state = status["state"] == "done" and not status.get("stopped")
        self._erase([part.previous] if part and part.previous and has_state else [])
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
    def _tracing(self) -> Iterator[Remote]:
        """Brings the objects to the last sample so far, and afterwards gives them back to the user."""
        loop, state = self._loop, self._state
        self.is_broken = True
        with (
            resumed(loop.resume, loop.roots) as remote,
            state.borrowed(keeps_gradients=not loop.is_train, continues=self._position),
            torch.set_grad_enabled(self._has_gradients),
        ):
            if self._position is None:
                state.changing.update(filter(None, map(state.name_of, remote.stand_ins)))  # Python must not read these.
                self._schedule, self._remote = Schedule(loop, state), remote
            self._schedule.steps.allow_loading(everything=loop.resume is not None)
            yield self._remote
            self._position = state.backup()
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
                self._job = new_job(self._loop)
                schedule.steps.journal.restart()
            samples = self._job.samples

            def is_full() -> bool:
                return len(samples) > 0 and (samples.size >= size or time.monotonic() >= until)

            schedule.fill(self._job, lambda: is_full() or time.monotonic() >= deadline)
            if schedule.is_finished or is_full():
                self._job.add_graphs(schedule.steps, self._seed, is_last=schedule.is_finished)
                self._is_ready = True
        if schedule.is_finished:
            advance_generator()
        return self._job

    def _largest_part(self) -> int:
        quota = (self._limits.free_storage or _MAX_BYTES * _QUOTA_SHARE) // _QUOTA_SHARE
        disk = shutil.disk_usage(tempfile.gettempdir()).free // _DISK_SHARE
        return max(min(quota, disk, _MAX_BYTES), _MIN_BYTES)

    def _submit(self, job: TrainingJob, previous: str, spent: int, seconds: float) -> str:
        schedule = self._schedule
        part = Part(
            number=self._number,
            previous=previous,
            is_last=schedule.is_finished,
            samples=schedule.samples,
            schedule=schedule.steps.hosts.digest(),
            seed=self._seed,
            spent_ucr=spent,
            seconds=round(seconds, 3),
        )
        labels = {PART_LABEL: part.encode()} | ({RUN_LABEL: self.run} if self.run else {})
        left: dict[str, Any] = {"max_total": round(self._budget - spent / MICROCREDITS, 6)}
        if self._limits.timeout:
            left["timeout"] = f"{math.ceil(self._limits.timeout - seconds)}s"
        submitted = submit_job(self._loop, job, labels, **left)
        self._number += 1
        return submitted

    def _erase(self, parts: list[str]) -> None:
        """Erases parts. One that is being checked is tried again with the next, unless too many are waiting."""
        pending, self._obsolete = dict.fromkeys(self._obsolete + parts), []
        for part in pending:
            try:
                if len(self._obsolete) < _MAX_AWAITING_CHECKS and _awaits_check(part):
                    self._obsolete.append(part)
                else:
                    meshctl.run("job", "erase", "--", part)
            except Error:
                self._obsolete.append(part)

    def _extrapolate(self, first: Quote) -> Quote:
        """Returns the run's quote, given that of its first part."""
        if self._schedule.is_finished:
            return first
        length = self._loop.length
        if length is None or self._job is None:
            return replace(first.scaled(None), upload_bytes=None)
        factor = length / self._schedule.trained
        data = sum(path.stat().st_size for path in self._job.inputs.values())
        return replace(first.scaled(factor), upload_bytes=(first.upload_bytes or 0) + int(data * (factor - 1)))


def _awaits_check(part: str) -> bool:
    return any(task.get("check", {}).get("result") == "pending" for task in Job(part).status().get("tasks") or ())


def _seconds_of(status: JobStatus) -> float:
    """Returns for how long a job's longest task has run."""
    receipts = (task.get("receipt") or {} for task in status.get("tasks") or ())
    return float(max((receipt.get("usage", {}).get("wall_ms", 0) for receipt in receipts), default=0)) / 1000
