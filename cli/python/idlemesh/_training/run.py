"""A training job, and the way back into the user's objects."""

import math
import os
import time
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from .._base.errors import Error, InvalidInput, JobFailed, NotFound, StillRunning
from .._base.versions import check_torch
from .._checkpoint.keep import checkpoint_name
from .._client import meshctl
from .._client.jobs import Job, JobStatus, PathLike, Quote
from .._client.parts import RESUMES_LABEL, has_finished, is_paused, part_of, status_of_run
from .._format.locations import NodeLocations
from .._format.metrics import VALIDATION_PREFIX, by_name, steps_of
from .._format.tensors import SampleTensor

if TYPE_CHECKING:
    import torch

    from .._checkpoint.checkpoint import Checkpoint
    from .stream import Stream

StateArgument = list[Any] | tuple[Any, ...] | dict[str, Any]
Keep = str | int | Iterable[str | int]


class KeptCheckpoint(NamedTuple):
    """A checkpoint that a run has asked for with keep. Run.load, Run.save and the argument resume take it."""

    run: str
    """The ID of the run."""
    name: str
    steps: int
    """The number of training steps up to it."""


Resumable = Job | KeptCheckpoint | PathLike
Which = KeptCheckpoint | str | int | None


def roots_of_state(state: Any) -> dict[str, Any]:
    """Names the objects in the argument state."""
    if isinstance(state, (dict, list, tuple)):
        return {"state": state}
    raise InvalidInput(f"state must be a list such as [model, optimizer], or a dict, not {type(state).__name__}")


def roots_of_model(model: Any, optimizer: Any, scheduler: Any) -> dict[str, Any]:
    """Names the arguments of train. The model has no name, so its tensors are saved under their own."""
    roots = {"": model, "(optimizer)": optimizer, "(scheduler)": scheduler}
    return {label: root for label, root in roots.items() if root is not None}


def resumed_run(resume: Any) -> tuple["Run", str | None]:
    """Returns the run in the argument resume, and the name of its checkpoint unless that is the latest."""
    if isinstance(resume, KeptCheckpoint):
        return Run(resume.run), resume.name
    found = resume.id if isinstance(resume, Job) else resume
    if not isinstance(found, (str, os.PathLike)) or not found:
        raise InvalidInput(f"resume must be a submitted run, its ID, one of its checkpoints or a file, not {resume!r}")
    return resume if isinstance(resume, Run) else Run(found), None


def _is_file(name: PathLike) -> bool:
    """Reports whether a name is a path rather than a job's ID."""
    return not isinstance(name, str) or any(mark in name for mark in "./\\") or os.path.isfile(name)


class Run(Job):
    """A training job. It goes on when this process ends.

    Another process picks it up by its ID, with objects that are made as they were before the run:
    Run(id, state=[...]) for a run of loop, and Run(id, model, optimizer, scheduler) for one of train. The path of a
    file that save has written can stand for the ID, and load then reads that file.

    A run with stream=True gets its data only during wait and follow, in the process that has submitted it.
    """

    def __init__(
        self,
        id: PathLike,
        model: "torch.nn.Module | None" = None,
        optimizer: "torch.optim.Optimizer | None" = None,
        scheduler: "torch.optim.lr_scheduler.LRScheduler | None" = None,
        *,
        state: StateArgument | None = None,
    ) -> None:
        super().__init__(os.fspath(id))
        self._file = Path(id).expanduser() if _is_file(id) else None
        self.model: torch.nn.Module | None = model
        """The model of a run of train."""
        self.optimizer: torch.optim.Optimizer | None = optimizer
        """The optimizer of a run of train."""
        self.configuration: Mapping[str, Any] = {}
        """The run's entry in the list of a sweep."""
        self.quote: Quote | None = None
        """The quote from before the submission, in the process that submitted the run."""
        self.compared: bool = False
        """Whether the first step was compared with eager PyTorch, in the process that submitted the run."""
        self.steps: int = 0
        """The number of training steps whose state has been loaded."""
        self.metrics: dict[str, list[float]] = {}
        """The values of each metric up to the loaded step. A validation's mean has val_ in front of its name."""
        self.losses: list[float] = []
        """The metric loss."""
        self.validation_losses: list[float] = []
        """The metric val_loss, with one value for each epoch."""
        self.tensors: dict[str, dict[int, list[torch.Tensor]]] = {}
        """The tensors that validate has returned: for each name and each epoch from 1 on, those of all batches."""
        self._tensors_by_job: dict[str, list[SampleTensor]] = {}
        self._objects: Mapping[str, Any] = {}  # Checkpoint.objects describes this field.
        self._first_lines: Sequence[str] = ()  # These are the metrics of the run that this one finishes.
        self._scheduler = scheduler
        self._roots = roots_of_model(model, optimizer, scheduler) if state is None else roots_of_state(state)
        self._holds_back = True  # Another process cannot know.
        self._has_final_state = False
        self._restore_schedule: Callable[[], None] | None = None
        self._has_parts = True  # Another process cannot know.
        self._stream: Stream | None = None
        self._locations = NodeLocations()  # Only the process that has submitted the run has them.
        self._ended_as: str | None = None  # This is "stopped" or "cancelled" if this process has ended a streamed run.

    def __getstate__(self) -> dict[str, Any]:
        # The objects may be functions, which pickle refuses, and the locations are those of this process.
        return vars(self) | {"_objects": {}, "_locations": NodeLocations()}

    def __setstate__(self, state: dict[str, Any]) -> None:
        vars(self).update(vars(Run("")) | state)  # A pickle of an earlier release lacks some attributes.

    def _command(self, verb: str, *flags: str) -> tuple[str, ...]:
        return self._job()._command(verb, *flags)

    def _job(self) -> Job:
        """Returns the run's job, which for a streamed run is its newest part."""
        return Job(self._job_status()["job"] if self._has_parts or not self.id else self.id)

    def _job_status(self) -> JobStatus:
        if not self.id:
            raise InvalidInput("a dry run has only its quote; leave out dry_run to submit it")
        if self._file is not None:
            raise InvalidInput(f"{self.id} names a file and not a job; call load, or pass it as resume")
        return status_of_run(self.id) if self._has_parts else Job(self.id).status()

    def status(self) -> JobStatus:
        """Returns the run's state, its cost so far, and the progress of its tasks.

        A streamed run has the status of its newest part, with the cost of all. Between parts its state is "paused".
        """
        return self._status_from(self._job_status())

    def _status_from(self, status: JobStatus) -> JobStatus:
        """Returns the status of the whole run, given that of its newest job.

        A streamed run is a series of jobs, called parts. The label of each has the price of the earlier ones, which is
        added here. Between two parts the run is paused, unless this process has stopped or cancelled it.
        """
        part = part_of(status)
        if part is None:
            return status
        whole = status.copy()
        whole["spent_ucr"] += part.spent_ucr
        if is_paused(status) and self._ended_as == "stopped":
            whole["stopped"] = True
        elif is_paused(status) and self._ended_as == "cancelled":
            whole["state"] = "cancelled"
        elif is_paused(status):
            whole["state"], whole["ended"] = "paused", None
        return whole

    def stop(self) -> None:
        """Ends the run at its next step. It counts as a success, and wait loads the state of that step."""
        super().stop()
        self._end_stream("stopped")

    def cancel(self) -> None:
        """Cancels the run. Work that is already done is still charged."""
        super().cancel()
        self._end_stream("cancelled")

    def _end_stream(self, how: str) -> None:
        self._ended_as = self._ended_as or how
        if self._stream is not None:
            self._stream.close()
        self._stream = None

    def _feed(self, status: JobStatus) -> bool:
        """Submits the next part of a streamed run after a job has ended, and reports whether there is one."""
        part = part_of(status)
        if part is None or self._ended_as is not None:
            return False
        if not is_paused(status):
            if self._stream is not None:
                self._stream.end(status)
            return False
        if self._stream is None or self._stream.is_broken:
            raise StillRunning(
                f"{self.id} waits for more data, and holds no device; if its script has ended, run that again with "
                f"resume={self.id!r}, or call run.load() for the state so far"
            )
        self._stream.submit_after(status, part)
        return True

    def _lines(self) -> Generator[str, None, None]:
        """Yields the line of each sample from the first on."""
        yield from self._earlier_lines() if self._has_parts else self._first_lines
        while True:
            job = self._job()
            if self._stream is not None:
                self._stream.prepare()
            yield from meshctl.lines(*job._command("logs", "--follow"))
            if not self._has_parts or not self._feed(job.status()):
                return

    def _earlier_lines(self) -> Sequence[str]:
        """Returns the metrics from before the run's newest job, as far as they can be known."""
        status = self._job_status()
        if self._stream is not None:
            return self._stream.preparation.lines_before(status["job"])
        part = part_of(status)
        previous = part.previous if part else ""
        if previous and not has_finished(status):
            return self._checkpoint(None, Job(previous).status(), is_whole=False).lines
        if previous or RESUMES_LABEL in (status.get("labels") or {}):
            with suppress(NotFound):
                return self._checkpoint(None, status, is_whole=False).header.earlier_lines
        return ()

    def follow(self) -> Iterator[dict[str, float]]:
        """Yields the metrics of each training step from the first on, while the run goes on.

        The last step of an epoch also has the means of the validation, with val_ in front of their names. The
        iteration ends with the run, however that ends, and leaving it early does not stop the run.

        Example:
            >>> for metrics in run.follow():
            ...     if metrics["loss"] < 0.01:
            ...         run.stop()
        """
        with closing(self._lines()) as lines:
            yield from steps_of(lines, self._holds_back, self._is_complete)

    def wait(self, *, progress: bool = True, timeout: float | None = None) -> JobStatus:
        """Waits until the run has finished or you have stopped it, and loads its state and its metrics.

        Args:
            progress: Whether to show progress on standard error.
            timeout: The most seconds to wait.

        Returns:
            The job's last status.

        Raises:
            StillRunning: The timeout has passed. The run goes on. A streamed run also raises this if it waits for
                data that this process cannot give it.
            JobFailed: The run was cancelled or has failed, and the objects are as they were before it. Call load for
                its latest state. TimedOut and NotFinite are kinds of this.
            InvalidInput: The run's tensors do not fit the objects.
        """
        try:
            status = self._wait_for_parts(progress, timeout)
        except Error as e:
            if self._restore_schedule is not None and not self.steps and self.status()["ended"] is not None:
                self._restore_schedule()
            if not isinstance(e, JobFailed):
                raise
            self._locations.explain(e)
            advice = (
                "run.load() gives the state and the metrics up to the last step that was saved, and the same call "
                f"with resume={self.id!r} goes on from there"
            )
            e.args = (f"{e}\n{advice}",)
            raise
        if not self._has_final_state:
            try:
                self._load(None, status)
            except NotFound:
                if not status.get("stopped"):
                    raise
                if self._restore_schedule is not None:  # The run was stopped before its first step.
                    self._restore_schedule()
            self._has_final_state = True
        return status

    def _wait_for_parts(self, progress: bool, timeout: float | None) -> JobStatus:
        """Waits for the run's jobs, submitting each next part of a streamed run, and returns the whole run's status."""
        deadline = time.monotonic() + (math.inf if timeout is None else timeout)
        while True:
            if self._stream is not None:
                self._stream.prepare(deadline)
            status = self._job().wait(progress=progress, timeout=timeout)
            if timeout is not None:
                timeout = max(deadline - time.monotonic(), 0)
            if is_paused(status) and self._ended_as == "cancelled":
                raise JobFailed(f"{self.id} was cancelled")
            if is_paused(status) and self._ended_as is None and timeout == 0:
                raise StillRunning(f"{self.id} waits for more data; wait again, or stop it")
            if not self._feed(status):
                return self._status_from(status)

    def load(self, checkpoint: Which = None, *, strict: bool = True) -> int:
        """Loads a checkpoint and the metrics up to it, whether the run goes on or has ended in any way.

        Args:
            checkpoint: One that the run has kept: the number of an epoch, a rule such as "min val_loss", or an item of
                checkpoints. The default is the latest.
            strict: Whether to refuse objects whose frozen weights differ from those that the run was trained with.

        Returns:
            The number of training steps up to the checkpoint, which is also the attribute steps.

        Raises:
            NotFound: There is no such checkpoint yet.
            InvalidInput: The run's tensors do not fit the objects, which are then unchanged.
        """
        self._load(checkpoint, None if self._file else self._job_status(), strict)
        if checkpoint is not None:
            self._has_final_state = False
        return self.steps

    def checkpoints(self) -> list[KeptCheckpoint]:
        """Lists the checkpoints that the run has kept so far, the earliest first."""
        from .._checkpoint.checkpoint import count_lines

        status = self._job_status()
        try:
            latest = self._checkpoint(None, status, is_whole=False)
        except NotFound:
            if has_finished(status):
                raise
            return []
        steps = {name: count_lines(latest.lines[: place.samples], "train") for name, place in latest.kept.items()}
        return [KeptCheckpoint(self.id, name, steps[name]) for name in sorted(steps, key=steps.__getitem__)]

    def save(self, path: PathLike, checkpoint: Which = None) -> Path:
        """Writes a checkpoint to a file that outlasts the run's retention. The objects stay as they are.

        Unlike the objects, the file has all that the next step depends on. Pass it as resume, or to Run as the ID.

        Args:
            path: The file to write or to replace.
            checkpoint: One that the run has kept, as for load. The default is the latest.

        Returns:
            The file's path.

        Raises:
            NotFound: There is no such checkpoint yet.
        """
        from .._checkpoint.archive import write

        file = Path(path).expanduser()
        write(self._checkpoint(checkpoint, None, is_whole=True), file)
        return file

    def _is_complete(self) -> bool:
        return has_finished(self.status())

    def _checkpoint(self, which: Which, status: JobStatus | None, is_whole: bool) -> "Checkpoint":
        """Returns a checkpoint. A caller that has the newest job's status passes it, to save a query.

        Unless is_whole is set, large tensors are downloaded only when they are read.
        """
        check_torch()
        from .._checkpoint import archive
        from .._checkpoint.download import kept_checkpoint, latest_checkpoint

        if self._file is not None and which is None:
            return archive.read(self._file)
        status = status or self._job_status()
        if isinstance(which, KeptCheckpoint) and which.run != self.id:
            raise InvalidInput(f"the checkpoint {which.name!r} belongs to {which.run}, and not to {self.id}")
        if which is None:
            checkpoint = latest_checkpoint(status, is_whole)
        else:
            name = which.name if isinstance(which, KeptCheckpoint) else checkpoint_name(which)
            checkpoint = kept_checkpoint(status, name, is_whole)
        checkpoint.objects = self._objects
        return checkpoint

    def _load(self, which: Which, status: JobStatus | None, is_strict: bool = True) -> None:
        """Loads a checkpoint into the user's objects, and sets the metrics.

        It then erases a job with no_retention that has ended, unless another part of the run has to follow it.
        """
        check_torch()
        from .._checkpoint import legacy
        from . import saved_tensors

        if status is not None and which is None and legacy.is_without_journal(status):
            job = status["job"]
            if not self._has_final_state:  # Loading such a run twice would count its steps twice.
                self.metrics = legacy.load_run(status, self.model, self.optimizer, self._scheduler)
                self.steps, self._has_final_state = len(self.metrics["loss"]), True
        else:
            checkpoint = self._checkpoint(which, status, is_whole=True)
            job = checkpoint.job
            self._load_checkpoint(checkpoint, is_strict)
            if which is None and status is not None and has_finished(status) and not is_paused(status):
                saved_tensors.discard(span.job for span in checkpoint.spans)
        self.losses = self.metrics.get("loss", [])
        self.validation_losses = self.metrics.get(VALIDATION_PREFIX + "loss", [])
        if status is None or not status.get("no_retention") or status["ended"] is None:
            return
        # With no_retention, the job was kept only until its state was loaded.
        if self._ended_as or not is_paused(status):
            meshctl.run("job", "erase", "--", job)

    def _load_checkpoint(self, checkpoint: "Checkpoint", is_strict: bool) -> None:
        from .._checkpoint.load import load_state
        from .results import tensors_of

        tensors = tensors_of(checkpoint, self._tensors_by_job)
        load_state(self._roots, checkpoint, is_strict)
        if self._stream is not None:
            self._stream.preparation.note_load()
        is_validated = checkpoint.is_final if checkpoint.history.is_legacy else checkpoint.position.evaluating is None
        steps = list(steps_of(checkpoint.lines, True, lambda: is_validated))
        self.steps, self.metrics, self.tensors = len(steps), by_name(steps), tensors
