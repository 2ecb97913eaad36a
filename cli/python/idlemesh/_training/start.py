"""Submits a training loop, and connects the user's Run to its job."""

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from .._base.errors import InvalidInput
from .._client.parts import part_of, status_of_run
from .epochs import Loop
from .resume import RESUMES_LABEL
from .run import Run
from .stream import Stream
from .submission import Prepared, check_options, prepared, seed_of, submit_job


def start(loop: Loop, run: Run) -> Run:
    """Submits a loop, whether it is streamed or not, and fills in a run that has no ID yet."""
    if loop.stream:
        return _start_stream(loop, run)
    with prepared(loop) as ready:
        return start_prepared(ready, run, {})


def start_prepared(ready: Prepared, run: Run, configuration: Mapping[str, Any]) -> Run:
    """Submits the job, with a configuration as labels, and fills in a run that has no ID yet."""
    loop = ready.loop
    run.configuration, run.quote, run.compared = configuration, ready.quote, ready.compared
    run._roots, run._validates = loop.roots, loop.validation is not None
    if loop.dry_run:
        return run
    run.id = submit_job(loop, ready.job, configuration)
    run._has_parts = False
    # train advances its scheduler at once, and wait sets it back if the run fails.
    if loop.is_train and loop.resume is None:
        ready.schedules[1].restore()
        run._restore_schedule = ready.schedules[0].restore
    return run


def _start_stream(loop: Loop, run: Run) -> Run:
    """Submits the first part of a loop, or continues the paused run that the loop resumes."""
    limits = check_options(loop)
    run._roots, run._validates = loop.roots, loop.validation is not None
    status = None if loop.resume is None else status_of_run(loop.resume)
    part = None if status is None else part_of(status)
    if status is None or part is None or part.is_last:
        stream = Stream(loop, limits, seed_of(loop))
        run.quote, run.compared = stream.begin()
    elif loop.dry_run:
        raise InvalidInput("a paused run has no quote; leave out dry_run to continue it")
    else:
        earlier = (status.get("labels") or {}).get(RESUMES_LABEL)
        stream = Stream(replace(loop, resume=earlier, compare=False), limits, part.seed)
        stream.continue_after(status, part)
    if not loop.dry_run:
        run.id, run._stream, run._has_parts = stream.run, stream, True
    return run
