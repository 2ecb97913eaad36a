"""Connects a Lightning trainer to the mesh.

Lightning's loops, schedulers and callbacks run as they do locally, but its strategy only queues each training batch.
The queue runs at a validation, at the end of an epoch, and when a hook reads a weight or a step's result.
"""

import functools
import math
import sys
from collections import UserDict
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import replace
from typing import Any

import torch

from .._base.errors import InvalidInput, Unsupported, warn
from .._base.progress import say
from .._base.source import is_plumbing
from .._capture.objects import HIDDEN
from .._training.submission import warn_of_quote
from .budget import Attachment
from .deferred import Deferred
from .lightning_checks import check
from .lightning_evaluation import evaluate
from .lightning_queue import Queue, wrap
from .lightning_steps import counters_of, values_at
from .trainer_steps import replacing

_STEPS_WITHOUT_END = 1000  # that are quoted for a training of unknown length
_MAX_RESULT_BYTES = 256 << 20  # The tensors that steps report stay on the device until their job ends.
_MAX_SINGLE_STEPS = 3  # jobs in a row, before a warning


def hook_into(trainer: Any, attachment: Attachment) -> None:
    if HIDDEN in vars(trainer):
        raise InvalidInput("the trainer is attached already; create a new one for other options")
    trainer._run_stage = functools.partial(_run_stage, trainer, attachment, trainer._run_stage)
    vars(trainer)[HIDDEN] = set()


def _run_stage(trainer: Any, attachment: Attachment, original: Callable[[], Any]) -> Any:
    """Runs fit, validate, test or predict, once Lightning has set up the model and has restored any checkpoint."""
    check(trainer)
    vars(trainer)[HIDDEN].update(vars(trainer))
    loops = (
        (trainer.fit_loop.epoch_loop.val_loop, "validation"),
        (trainer.validate_loop, "validation"),
        (trainer.test_loop, "test"),
        (trainer.predict_loop, "predict"),
    )
    with ExitStack() as undo:
        queue = Queue(trainer, attachment, undo)
        for loop, stage in loops:
            wrap(undo, loop, "run", functools.partial(evaluate, queue, loop, stage))
        if trainer.training:
            _Training(queue, undo)
        try:
            result = original()
        except BaseException:
            queue.abandon()
            queue.close()  # Lightning's teardown reads the weights in any case.
            raise
        queue.finish()
        return result


class _Outputs(UserDict[str, Any]):
    """What on_train_batch_end gets from a queued step. A read waits for that step."""

    # Hooks test for a dict. The package must not take it for one, or looking at a model that holds it would read it.
    __class__ = property(lambda self: type(self) if is_plumbing(sys._getframe(1).f_code.co_filename) else dict)

    def __init__(self, queue: Queue) -> None:
        self.received: dict[str, Any] | None = None
        self._queue = queue
        vars(self)[HIDDEN] = {HIDDEN, *vars(self)}

    @property
    def data(self) -> dict[str, Any]:  # type: ignore[override]
        if self.received is None:
            self._queue.wait()
        return self.received or {}

    def copy(self) -> Any:
        return dict(self.data)


class _Training:
    """The hooks of the training loop."""

    def __init__(self, queue: Queue, undo: ExitStack) -> None:
        trainer = queue.trainer
        self._queue, self._trainer = queue, trainer
        self._waiting: tuple[Any, ...] | None = None  # a step of which it is not yet known whether it updates
        self._outputs = _Outputs(queue)
        self._is_quoted = False
        self._single_steps = 0
        for optimizer in trainer.optimizers:
            optimizer._opt_called = True  # Schedulers warn unless this is set.
        wrap(undo, trainer.fit_loop.epoch_loop.automatic_optimization, "run", self._run_batch)
        wrap(undo, trainer.fit_loop.epoch_loop.manual_optimization, "run", self._run_manual_batch)
        wrap(undo, trainer.strategy, "training_step", self._training_step)
        wrap(undo, trainer.strategy, "backward", lambda *_: None)
        wrap(undo, trainer.strategy, "optimizer_step", self._optimizer_step)
        wrap(undo, trainer.fit_loop, "on_advance_end", self._end_epoch)

    def _run_batch(self, original: Callable[..., Any], *args: Any) -> _Outputs:
        self._outputs = _Outputs(self._queue)
        original(*args)
        if self._waiting is not None:
            self._add(updates=False)
        return self._outputs

    def _run_manual_batch(self, original: Callable[..., Any], *args: Any) -> _Outputs:
        self._outputs = _Outputs(self._queue)
        original(*args)
        self._add(updates=True)
        progress = self._trainer.fit_loop.epoch_loop.manual_optimization.optim_step_progress
        for _ in range(self._queue.steps.manual_updates or 0):
            progress.increment_ready()
            progress.increment_completed()
        return self._outputs

    def _training_step(self, _: Any, *arguments: Any) -> torch.Tensor:
        if self._waiting is not None:
            raise Unsupported("optimizer_step must call its closure once; use idlemesh.loop for several passes")
        self._waiting = arguments, values_at(counters_of(self._trainer)), self._trainer.accumulate_grad_batches
        return torch.zeros(())

    def _optimizer_step(self, _: Any, optimizer: Any, closure: Callable[[], Any], **options: Any) -> None:
        closure()
        if self._waiting is None or options:
            raise Unsupported("optimizer_step must call optimizer.step once, and with only its closure")
        self._add(updates=True)

    def _add(self, updates: bool) -> None:
        queue, trainer, outputs = self._queue, self._trainer, self._outputs
        item, self._waiting = (*(self._waiting or ()), updates), None
        if not updates and not trainer.fit_loop._should_accumulate():
            raise Unsupported("optimizer_step must call optimizer.step; use accumulate_grad_batches to skip updates")
        self._warn_if_slow()
        if len(queue) * queue.steps.result_bytes > _MAX_RESULT_BYTES:
            queue.wait()
        deferred = queue.open()
        entry = deferred.add(item)
        deferred.note_update()  # A job may end after any batch, because Lightning can validate between two updates.
        batch = entry.batch[0][0]

        def replay(results: Any) -> None:
            outputs.received = queue.steps.epilogues.replay(batch, results)

        entry.receivers.append(queue.as_of_now(replay))
        if not self._is_quoted:
            self._quote(deferred)

    def _warn_if_slow(self) -> None:
        is_first = self._trainer.fit_loop.epoch_loop.batch_idx == 0
        self._single_steps = 0 if self._queue or is_first else self._single_steps + 1
        if self._single_steps == _MAX_SINGLE_STEPS:
            warn(
                "a hook reads the weights, the outputs or the metrics after every batch, so each batch is a job, which "
                "is slow; move that code into training_step, or run it only every few hundred batches"
            )

    def _quote(self, deferred: Deferred) -> None:
        """Quotes the first group of accumulated batches ahead of time, because a hook may start a job after any."""
        trainer, attachment = self._trainer, self._queue.attachment
        self._is_quoted = True
        (first,) = deferred.queue
        last = replace(first, batch=(*first.batch[:-1], True))
        with replacing(deferred, queue=[first] * (trainer.accumulate_grad_batches - 1) + [last]):
            quote = deferred.quote()
        total = trainer.estimated_stepping_batches
        has_end = 0 < total < math.inf
        updates = self._queue.steps.manual_updates or 1  # global_step and max_steps count each optimizer's steps.
        if trainer.max_steps > 0:
            total = min(total, math.ceil(trainer.max_steps / updates))
        steps = max(total - trainer.global_step // updates, 1) if has_end else _STEPS_WITHOUT_END
        attachment.quote = replace(quote.scaled(steps), timeout=None)
        warn_of_quote(attachment.quote, steps)
        say(
            f"idlemesh: {'' if has_end else 'every '}{steps:,} steps like the first, without evaluations: {attachment.quote}"
        )
        if attachment.dry_run:
            raise SystemExit(0)

    def _end_epoch(self, original: Callable[[], None]) -> None:
        self._queue.wait()
        original()
