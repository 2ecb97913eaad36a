"""A training job, and the way back into the user's objects."""

import tempfile
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing
from pathlib import Path
from typing import TYPE_CHECKING, Any

from . import _meshctl as meshctl
from ._errors import Error, InvalidInput, JobFailed, NotFinite, NotFound
from ._jobs import Job, JobStatus, Quote
from ._metrics import VALIDATION_PREFIX, by_name, steps_of
from ._versions import check_torch

if TYPE_CHECKING:
    import torch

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

    def _command(self, verb: str, *flags: str) -> tuple[str, ...]:
        if not self.id:
            raise InvalidInput("a dry run has only its quote; leave out dry_run to submit it")
        return super()._command(verb, *flags)

    def follow(self) -> Iterator[dict[str, float]]:
        """Yields the metrics of each training step from the first on, while the run goes on.

        The last step of an epoch also has the means of the validation, with val_ in front of their names. The
        iteration ends with the run, however that ends, and leaving it early does not stop the run.

        Example:
            >>> for metrics in run.follow():
            ...     if metrics["loss"] < 0.01:
            ...         run.stop()
        """
        with closing(meshctl.lines(*self._command("logs", "--follow"))) as lines:
            yield from steps_of(lines, self._validates, self._is_complete)

    def wait(self, *, progress: bool = True, timeout: float | None = None) -> JobStatus:
        """Waits until the run has finished or was stopped, and loads its state and its metrics.

        Args:
            progress: Whether to show a progress bar in a terminal or a notebook.
            timeout: The most seconds to wait.

        Returns:
            The job's last status.

        Raises:
            StillRunning: The timeout has passed. The run goes on.
            JobFailed: The run was cancelled or has failed, and the objects are as they were before it. Call load for
                its latest state. TimedOut and NotFinite are kinds of this.
            InvalidInput: The run's tensors do not fit the objects.
        """
        try:
            status = super().wait(progress=progress, timeout=timeout)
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
        check_torch()
        from . import _legacy
        from ._journal import JOURNAL_LABEL
        from ._load import STATE_DIRECTORY, Variables, load_state, read_journal
        from ._resume import RESUMES_LABEL, resumed

        labels = status.get("labels") or {}
        with tempfile.TemporaryDirectory(prefix="idlemesh-", ignore_cleanup_errors=True) as temporary:
            outputs = self.download(Path(temporary), latest=latest)
            variables = Variables(outputs / STATE_DIRECTORY)
            if JOURNAL_LABEL in labels:
                journal = read_journal(variables, labels[JOURNAL_LABEL])
                stdout = outputs / "stdout"
                lines = stdout.read_text("utf-8").splitlines() if stdout.exists() else []
                with resumed(labels.get(RESUMES_LABEL), self._roots, keep=True):
                    is_complete = load_state(self._roots, journal, variables, len(lines))
                steps = list(steps_of(lines, True, lambda: is_complete))
                self.steps, self.metrics = len(steps), by_name(steps)
            elif not self._has_final_state:  # Loading such a run twice would count its steps twice.
                objects = self.model, self.optimizer, self._scheduler
                copies = {name: value.clone() for name, value in variables.items()}  # The optimizer keeps them.
                self.metrics = _legacy.load_run(outputs, copies, labels, *objects)
                self.steps, self._has_final_state = len(self.metrics["loss"]), True
        self.losses = self.metrics.get("loss", [])
        self.validation_losses = self.metrics.get(VALIDATION_PREFIX + "loss", [])
