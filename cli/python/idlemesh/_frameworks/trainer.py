"""Connects a transformers Trainer to the mesh.

The trainer's loop, scheduler and callbacks run as they do locally. Its training_step only queues the batch, and a log is
put off until the mesh reports that step.
"""

import ast
import functools
import inspect
import math
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from typing import Any, NoReturn

import torch
import transformers

from .._base.errors import InvalidInput, warn
from .._base.progress import say
from .._capture.objects import HIDDEN, is_optimizer
from .._training.submission import warn_of_quote
from .budget import Attachment
from .deferred import Deferred
from .entries import Metrics
from .trainer_checks import check
from .trainer_evaluation import Evaluation
from .trainer_generation import Generation, generates
from .trainer_steps import TrainingStep, position_of, replacing, report, reporting_attributes, schedule_of

_READ_BY_STEPS = {"args", "model", "compute_loss_func", "label_smoother"}
_HOOKS = ("train", "training_step", "_maybe_log_save_evaluate", "evaluation_loop", "prediction_step", "log")
_REQUESTS = ("should_training_stop", "should_epoch_stop", "should_save", "should_evaluate")


@functools.cache
def _attributes_of_loop() -> set[str]:
    """Names the attributes that Trainer's own methods assign, which belong to its loop and not to a step's state."""
    nodes = ast.walk(ast.parse(inspect.getsource(sys.modules[transformers.Trainer.__module__])))
    stores = (x for x in nodes if isinstance(x, ast.Attribute) and isinstance(x.ctx, ast.Store))
    return {x.attr for x in stores if isinstance(x.value, ast.Name) and x.value.id == "self"}


class OnMesh:
    """The hooks of one trainer."""

    def __init__(self, trainer: Any, attachment: Attachment) -> None:
        if HIDDEN in vars(trainer):
            raise InvalidInput("the trainer is attached already; create a new one for other options")
        self._trainer, self._attachment = trainer, attachment
        self._deferred: Deferred | None = None
        self._model = None  # that of the deferred steps
        self._is_training = self._is_quoted = False
        self._has_updated = False  # since the last chance to log
        self._keeps_pace = False  # whether each log waits for its step
        self._loss = self._norm = 0.0  # since the last log, and of the last update
        hidden = _attributes_of_loop() - _READ_BY_STEPS | {HIDDEN, *_HOOKS, "_gen_kwargs"}
        vars(trainer)[HIDDEN] = hidden
        for name, hook in (("train", self._train), ("evaluation_loop", self._evaluation_loop)):
            original = getattr(trainer, name)
            vars(trainer)[name] = functools.update_wrapper(functools.partial(hook, original), original)

    def _begin(self, optimizer: Any, step: Callable[..., Any]) -> Deferred:
        trainer = self._trainer
        check(trainer)
        self._end()
        vars(trainer)[HIDDEN].update(reporting_attributes(trainer))
        objects = {"model": trainer.model, "trainer": trainer}
        updates = trainer.state.global_step
        self._deferred = Deferred(self._attachment, objects, optimizer, step, trainer.args.seed + updates, updates)
        self._model = trainer.model
        self._is_training = optimizer is not None
        return self._deferred

    def _end(self) -> None:
        if self._deferred is not None:
            self._deferred.refresh()
        self._deferred = None

    def _train(self, original: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
        trainer = self._trainer
        check(trainer)
        self._end()
        if generates(trainer):
            Generation(trainer, self._attachment).check_training()
        self._is_training = self._is_quoted = False
        self._loss = 0
        with ExitStack() as undo:
            hooks = {
                "training_step": functools.partial(self._training_step, trainer.training_step, undo),
                "_maybe_log_save_evaluate": functools.partial(self._after_step, trainer._maybe_log_save_evaluate),
            }
            undo.enter_context(replacing(trainer, **hooks))
            if self._attachment.dry_run:  # The evaluation's quote would end the script before that of the training.
                undo.enter_context(replacing(trainer.args, eval_on_start=False))
            try:
                result = original(*args, **kwargs)
            except BaseException:
                if self._deferred is not None:
                    self._deferred.abandon()
                raise
        if self._deferred is not None:
            self._deferred.finish()
        return result

    def _training_step(self, original: Callable[..., Any], undo: ExitStack, model: Any, *arguments: Any) -> Any:
        trainer, deferred = self._trainer, self._deferred
        if not model.training:
            model.train()
        if deferred is None or not self._is_training:
            optimizer = trainer.optimizer
            while not is_optimizer(optimizer):
                optimizer = optimizer.optimizer
            deferred = self._begin(optimizer, TrainingStep(trainer, original, optimizer))
            step = functools.update_wrapper(
                functools.partial(self._update, deferred, optimizer), trainer.optimizer.step
            )
            undo.enter_context(replacing(trainer.optimizer, step=step))
        position = position_of(trainer)
        entry = deferred.add((arguments, trainer.current_gradient_accumulation_steps))
        entry.context = position, schedule_of(trainer)
        entry.receivers.append(functools.partial(self._receive, position))
        return torch.zeros((), device=trainer.args.device)

    def _update(self, deferred: Deferred, optimizer: Any) -> None:
        optimizer._opt_called = self._trainer.optimizer._opt_called = True  # Schedulers warn unless this is set.
        deferred.note_update()
        self._has_updated = True
        if self._is_quoted:
            return
        self._is_quoted = True
        steps = self._trainer.state.max_steps - self._trainer.state.global_step
        quote = replace(deferred.quote().scaled(steps), timeout=None)
        warn_of_quote(quote, steps)
        self._attachment.quote = quote
        say(f"idlemesh: {steps:,} steps like the first, without evaluations: {quote}")
        if self._attachment.dry_run:
            self._end_dry_run(deferred)
        if deferred.carried:
            self._keep_pace(f"the step changes {deferred.carried}, which other code sees only at logs and evaluations")

    def _end_dry_run(self, deferred: Deferred) -> NoReturn:
        """Also quotes an evaluation, whose step a real run may first trace when the training has been paid for."""
        deferred.abandon()
        if self._trainer.eval_dataset is not None:
            self._trainer.evaluate()
        raise SystemExit(0)

    def _keep_pace(self, reason: str) -> None:
        if not self._keeps_pace:
            warn(f"{reason}; each log now ends a job, so raise logging_steps if that is slow")
        self._keeps_pace = True

    def _receive(self, position: dict[str, Any], metrics: Metrics) -> None:
        trainer, loss = self._trainer, metrics["loss"]
        if trainer.args.logging_nan_inf_filter and not math.isfinite(loss):
            # Trainer counts such a batch with the mean loss since the last log.
            loss = self._loss / (1 + position["global_step"] - trainer._globalstep_last_logged)
        self._loss += loss
        self._norm = metrics.get("grad_norm", self._norm)
        trainer._total_loss_scalar += loss
        with self._back_at(position):
            report(trainer, metrics)

    @contextmanager
    def _back_at(self, position: dict[str, Any]) -> Iterator[None]:
        """Shows callbacks the trainer as it was at an earlier step, and passes on what they request."""
        trainer = self._trainer
        with (
            replacing(trainer, control=transformers.TrainerControl(should_log=True)),
            replacing(trainer.state, **position),
            replacing(trainer.model, training=True),
        ):
            yield
            requests = [name for name in _REQUESTS if getattr(trainer.control, name)]
        vars(trainer.control).update(dict.fromkeys(requests, True))
        steps = f"at step {position['global_step']:,}, when the mesh was at {trainer.state.global_step:,}"
        if requests and position["global_step"] < trainer.state.global_step:
            self._keep_pace(f"on_log has set {requests[0]} {steps}")
        if self._deferred is not None and self._deferred.has_refreshed_early:
            self._keep_pace(f"on_log has read the weights {steps}")

    def _after_step(self, original: Callable[..., Any], loss: Any, norm: Any, *args: Any, **kwargs: Any) -> None:
        trainer, deferred = self._trainer, self._deferred
        position = position_of(trainer)

        def log(_: Metrics) -> None:
            if position["global_step"] <= trainer._globalstep_last_logged:
                return
            total, self._loss = torch.tensor(self._loss), 0
            trainer._total_loss_scalar -= total.item()  # The log adds it again.
            with self._back_at(position):
                original(total, None if norm is None else self._norm, *args, **kwargs)

        if deferred is None:
            original(loss, norm, *args, **kwargs)
            return
        if trainer.control.should_log:
            trainer.control.should_log = False
            if self._keeps_pace and deferred.carried:
                deferred.refresh()
            elif self._keeps_pace:
                deferred.flush()
            if deferred.queue:
                deferred.queue[-1].receivers.append(log)
            else:
                log({})
        original(loss, norm, *args, **kwargs)
        ends_epoch, self._has_updated = not self._has_updated, False
        if ends_epoch and self._is_last_epoch(loss, norm, *args, **kwargs):
            deferred.refresh()

    def _is_last_epoch(self, *args: Any, **kwargs: Any) -> bool:
        """Takes the arguments of _maybe_log_save_evaluate. The state's epoch falls short if an epoch has ended early."""
        trainer = self._trainer
        given = inspect.signature(transformers.Trainer._maybe_log_save_evaluate).bind(trainer, *args, **kwargs)
        is_last = given.arguments["epoch"] + 1 >= trainer.state.num_train_epochs
        return bool(is_last or trainer.control.should_training_stop)

    def _evaluation_loop(self, original: Callable[..., Any], dataloader: Any, *args: Any, **kwargs: Any) -> Any:
        evaluation = Evaluation(self._trainer, self._attachment, self._deferred_of_model, dataloader)
        return evaluation.run(original, *args, **kwargs)

    def _deferred_of_model(self) -> Deferred:
        if self._deferred is None or self._model is not self._trainer.model:
            return self._begin(None, bool)
        return self._deferred
