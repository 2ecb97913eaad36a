"""A training job, and the way back into the user's objects."""

import math
import tempfile
import time
from collections.abc import Callable, Generator, Iterator, Mapping
from contextlib import closing
from typing import TYPE_CHECKING, Any

from .._base.errors import Error, InvalidInput, JobFailed, NotFinite, NotFound, StillRunning
from .._base.versions import check_torch
from .._client import meshctl
from .._client.jobs import Job, JobStatus, Quote
from .._client.parts import first_task, is_paused, part_of, status_of_run
from .._format.contract import STATE_DIRECTORY
from .._format.metrics import VALIDATION_PREFIX, by_name, steps_of

if TYPE_CHECKING:
    import torch

    from .stream import Stream

StateArgument = list[Any] | tuple[Any, ...] | dict[str, Any]

_NOT_FINITE = "is not finite"  # ends the text of onnx.ErrNotFinite


def roots_of_state(state: Any) -> dict[str, Any]:
    """Names the objects in the argument state."""
    if isinstance(state, (dict, list, tuple)):
        return {"state": state}
    raise InvalidInput(f"state must be a list such as [model, optimizer], or a dict, not {type(state).__name__}")


def roots_of_model(model: Any, optimizer: Any, scheduler: Any) -> dict[str, Any]:
    """Names the arguments of train. The model has no name, so its tensors are saved under their own."""
    roots = {"": model, "(optimizer)": optimizer, "(scheduler)": scheduler}
    return {label: root for label, root in roots.items() if root is not None}


def id_of(resume: Any) -> str | None:
    """Returns the ID of the run in the argument resume."""
    if resume is None:
        return None
    found = resume.id if isinstance(resume, Job) else resume
    if not isinstance(found, str) or not found:
        raise InvalidInput(f"resume must be a submitted run or its ID, not {resume!r}")
    return found


class Run(Job):
    """A training job. It goes on when this process ends.

    Another process picks it up by its ID, with objects that are made as they were before the run:
    Run(id, state=[...]) for a run of loop, and Run(id, model, optimizer, scheduler) for one of train.

    A run with stream=True gets its data only during wait and follow, in the process that has submitted it.
    """

    def __init__(
        self,
        id: str,
        model: "torch.nn.Module | None" = None,
        optimizer: "torch.optim.Optimizer | None" = None,
        scheduler: "torch.optim.lr_scheduler.LRScheduler | None" = None,
        *,
        state: StateArgument | None = None,
    ) -> None:
        super().__init__(id)
        self.model, self.optimizer = model, optimizer
        self.configuration: Mapping[str, Any] = {}
        """The run's entry in the list of a sweep."""
        self.quote: Quote | None = None
        """The quote from before the submission, in the process that submitted the run."""
        self.compared = False
        """Whether the first step was compared with eager PyTorch, in the process that submitted the run."""
        self.steps = 0
        """The number of training steps whose state has been loaded."""
        self.metrics: dict[str, list[float]] = {}
        """The values of each metric up to the loaded step. A validation's mean has val_ in front of its name."""
        self.losses: list[float] = []
        """The metric loss."""
        self.validation_losses: list[float] = []
        """The metric val_loss, with one value for each epoch."""
        self._scheduler = scheduler
        self._roots = roots_of_model(model, optimizer, scheduler) if state is None else roots_of_state(state)
        self._validates = True  # Another process cannot know.
        self._has_final_state = False
        self._restore_schedule: Callable[[], None] | None = None
        self._has_parts = True  # Another process cannot know.
        self._stream: Stream | None = None
        self._ended_as: str | None = None  # "stopped" or "cancelled", if this process has ended a streamed run

    def _command(self, verb: str, *flags: str) -> tuple[str, ...]:
        return self._job()._command(verb, *flags)

    def _job(self) -> Job:
        """Returns the run's job, which for a streamed run is its newest part."""
        return Job(self._job_status()["job"] if self._has_parts or not self.id else self.id)

    def _job_status(self) -> JobStatus:
        if not self.id:
            raise InvalidInput("a dry run has only its quote; leave out dry_run to submit it")
        return status_of_run(self.id) if self._has_parts else Job(self.id).status()

    def status(self) -> JobStatus:
        """Returns the run's state, its cost so far, and the progress of its tasks.

        A streamed run has the status of its newest part, with the cost of all. Between parts its state is "paused".
        """
        return self._status_from(self._job_status())

    def _status_from(self, status: JobStatus) -> JobStatus:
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
        """Reports whether another part follows a job that has ended, and submits it."""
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
        if self._has_parts:
            yield from self._earlier_lines()
        while True:
            job = self._job()
            if self._stream is not None:
                self._stream.prepare()
            yield from meshctl.lines(*job._command("logs", "--follow"))
            if not self._has_parts or not self._feed(job.status()):
                return

    def _earlier_lines(self) -> list[str]:
        if self._stream is not None:
            return self._stream.lines
        status = self._job_status()
        part = part_of(status)
        if part is None or not part.previous:
            return []
        from .resume import lines_before

        return lines_before(status, part)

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
            yield from steps_of(lines, self._validates, self._is_complete)

    def wait(self, *, progress: bool = True, timeout: float | None = None) -> JobStatus:
        """Waits until the run has finished or was stopped, and loads its state and its metrics.

        Args:
            progress: Whether to show a progress bar in a terminal or a notebook.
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
            kind = NotFinite if _NOT_FINITE in str(e) else type(e)
            raise kind(
                f"{e}\nrun.load() gives the state and the metrics up to the last step that was paid for"
            ) from None
        if not self._has_final_state:
            try:
                self._load(status, latest=bool(status.get("stopped")))
            except NotFound:
                if not status.get("stopped"):
                    raise
                if self._restore_schedule is not None:  # The run was stopped before its first step.
                    self._restore_schedule()
            self._has_final_state = True
        return status

    def _wait_for_parts(self, progress: bool, timeout: float | None) -> JobStatus:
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

    def load(self) -> int:
        """Loads the latest checkpoint and the metrics up to it, whether the run goes on or has ended in any way.

        Returns:
            The number of training steps up to the checkpoint, which is also the attribute steps.

        Raises:
            NotFound: There is no checkpoint yet.
            InvalidInput: The run's tensors do not fit the objects, which are then unchanged.
        """
        self._load(self.status(), latest=True)
        return self.steps

    def _is_complete(self) -> bool:
        status = self.status()
        return status["state"] == "done" and not status.get("stopped")

    def _load(self, status: JobStatus, latest: bool) -> None:
        is_erased = not status.get("name") and not status.get("labels")
        if is_erased and status.get("no_retention"):
            raise InvalidInput(f"{self.id} has been erased, because a run with no_retention can be loaded only once")
        loaded = status
        try:
            self._load_job(loaded, latest)
        except NotFound:
            part = part_of(status)
            if part is None or not part.previous:
                raise
            loaded = Job(part.previous).status()
            self._load_job(loaded, latest=False)
        # The mesh has the only copy until the load has succeeded.
        if status.get("no_retention") and status["ended"] is not None:
            meshctl.run("job", "erase", "--", loaded["job"])

    def _load_job(self, status: JobStatus, latest: bool) -> None:
        check_torch()
        from .._capture.journal import EARLIER_LINES, JOURNAL_LABEL
        from . import legacy
        from .load import NEEDS_MODEL, Variables, load_state, read_journal
        from .resume import RESUMES_LABEL, resumed

        labels = status.get("labels") or {}
        with tempfile.TemporaryDirectory(prefix="idlemesh-", ignore_cleanup_errors=True) as temporary:
            outputs = Job(status["job"])._download(temporary, latest=latest, keep=True) / first_task(status)
            if first_task(status) and not (outputs / STATE_DIRECTORY).exists():  # Only other ranks have ended.
                raise NotFound(f"{self.id} has no checkpoint")
            variables = Variables(outputs / STATE_DIRECTORY)
            if JOURNAL_LABEL in labels:
                journal = read_journal(variables, labels[JOURNAL_LABEL])
                stdout = outputs / "stdout"
                lines = stdout.read_text("utf-8").splitlines() if stdout.exists() else []
                with resumed(labels.get(RESUMES_LABEL), self._roots, keep=True):
                    is_complete = load_state(self._roots, journal, variables, len(lines))
                part = part_of(status)
                is_complete = is_complete and (part is None or part.is_last)
                steps = list(steps_of([*journal.get(EARLIER_LINES, ()), *lines], True, lambda: is_complete))
                self.steps, self.metrics = len(steps), by_name(steps)
            elif variables and self.model is None:
                raise InvalidInput(NEEDS_MODEL)
            elif not self._has_final_state:  # Loading such a run twice would count its steps twice.
                objects = self.model, self.optimizer, self._scheduler
                copies = {name: value.clone() for name, value in variables.items()}  # The optimizer keeps them.
                self.metrics = legacy.load_run(outputs, copies, labels, *objects)
                self.steps, self._has_final_state = len(self.metrics["loss"]), True
        self.losses = self.metrics.get("loss", [])
        self.validation_losses = self.metrics.get(VALIDATION_PREFIX + "loss", [])
