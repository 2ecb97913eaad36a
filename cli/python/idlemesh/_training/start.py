"""Decides how a call relates to the run that it resumes, submits it, and connects the user's Run to its job."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any

import torch

from .._base.errors import NotFound, warn
from .._capture.objects import Finder
from .._checkpoint import origins
from .._checkpoint.checkpoint import Checkpoint
from .._client.jobs import Job, JobStatus, jobs
from .._client.parts import RESUMES_LABEL, has_finished, is_paused, part_of
from .epochs import Loop
from .preparation import NothingLeft, Preparation
from .run import Run, resumed_run
from .stream import Stream
from .submission import Prepared, check_options, submit_job, written


def start(loop: Loop, run: Run) -> Run:
    """Submits a loop, whether it is streamed or not, and fills in a run that has no ID yet."""
    try:
        if loop.stream:
            return _start_stream(loop, run)
        with prepared(loop) as ready:
            return start_prepared(ready, run, {})
    except NothingLeft as e:
        if not e.is_final or loop.dry_run:
            raise
        run._objects = e.objects
    run.id = resumed_run(loop.resume)[0].id
    run._roots = loop.roots
    warn(f"{run.id} has trained all steps of this call already; to train further, call its wait and leave out resume")
    return run


@contextmanager
def prepared(loop: Loop) -> Iterator[Prepared]:
    """Traces and quotes a loop, and leaves the user's objects as they were. The files last as long as the context."""
    limits = check_options(loop)
    preparation, _ = _begin(loop)
    with written(preparation, limits) as ready:
        yield ready


def start_prepared(ready: Prepared, run: Run, configuration: Mapping[str, Any]) -> Run:
    """Submits the job, with a configuration as labels, and fills in a run that has no ID yet."""
    preparation = ready.preparation
    loop = preparation.loop
    run.configuration, run.quote = configuration, ready.quote
    _connect(run, preparation)
    if loop.dry_run:
        return run
    run.id = submit_job(preparation, ready.job, configuration)
    run._has_parts, run._first_lines = False, preparation.lines
    # train leaves the scheduler at the end of the run as soon as it submits. Run.wait restores it if the run fails.
    if loop.is_train and loop.resume is None:
        preparation.schedule.steps.optimizers.settings.restore()
        run._restore_schedule = preparation.first_settings.restore
    return run


def _connect(run: Run, preparation: Preparation) -> None:
    loop, steps = preparation.loop, preparation.schedule.steps
    run.compared = "train" in steps.compared
    run._roots, run._objects = loop.roots, steps.journal.objects
    run._locations = preparation.locations
    run._holds_back = loop.validation is not None or loop.divides_step


def _start_stream(loop: Loop, run: Run) -> Run:
    """Submits the first part of a loop, or continues the paused run that the loop resumes."""
    limits = check_options(loop)
    preparation, status = _begin(loop)
    stream = Stream(preparation, limits)
    if status is not None and is_paused(status) and not loop.dry_run:
        stream.continue_after(status)
    else:
        run.quote = stream.begin()
    _connect(run, preparation)
    if not loop.dry_run:
        run.id, run._stream, run._has_parts = stream.run, stream, True
    return run


def _begin(loop: Loop) -> tuple[Preparation, JobStatus | None]:
    """Returns the preparation of a loop.

    If the loop finishes an earlier run from its latest checkpoint, the second result is that run's status.
    """
    if loop.resume is None:
        return Preparation(loop), None
    earlier, name = resumed_run(loop.resume)
    status = None if name or earlier._file else _await_end(earlier)
    try:
        checkpoint = earlier._checkpoint(name, status, is_whole=False)
    except NotFound as e:
        if status is None:
            raise
        raise NotFound(f"{e}\nif it has trained nothing, repeat the call that has submitted it") from None
    if checkpoint.is_final and not _may_repeat(loop, checkpoint, status):
        return Preparation(loop, checkpoint), None

    preparation = Preparation(loop, checkpoint, finishes=True)
    with preparation.tracing():
        _warn_of_successor(checkpoint, status)
    if earlier._stream is not None and not earlier._stream.is_broken and status is not None and is_paused(status):
        warn(f"this call only finishes {earlier.id}; for a further stage, call that run's wait first")
    return preparation, status


def _await_end(run: Run) -> JobStatus:
    """Returns the final status of a run's newest job. If it has to wait for that, it raises the job's failure."""
    status = run._job_status()
    return status if status["ended"] is not None else Job(status["job"]).wait()


def _may_repeat(loop: Loop, checkpoint: Checkpoint, status: JobStatus | None) -> bool:
    """Reports whether a call may be meant to finish a run, although that run has taken its last step.

    The user cannot know whether a stop has come in time, or whether a lost process has submitted a stream's last part.
    """
    header = checkpoint.header
    if status is None or tuple(header.plan) != (loop.epochs, loop.length):
        return False
    if not has_finished(status):
        return True
    finder = Finder(loop.roots)
    tensors = (finder.find(header.originals[name]) for name in header.changed)
    are_new = not any(isinstance(x, torch.Tensor) and origins.was_submitted(x, header.key) for x in tensors)
    return loop.stream and part_of(status) is not None and isinstance(loop.resume, str) and are_new


def _warn_of_successor(checkpoint: Checkpoint, status: JobStatus | None) -> None:
    if status is None or checkpoint.is_final:
        return
    for later in jobs(label={RESUMES_LABEL: checkpoint.job}, limit=1):
        warn(f"{later.id} has resumed this run before; resume that one instead, unless its steps should be repeated")
