"""Keeps Lightning's logs and metrics in the order of the steps, while its loop runs ahead of the mesh.

Code that writes a log waits in the queue behind its step. Code that reads a step's result makes the queue run first.
"""

import functools
import sys
from collections.abc import Callable
from contextlib import ExitStack
from typing import Any

import torch

from .._base.errors import warn
from .._base.tree import flatten
from .._capture.placeholder import refuse
from .budget import Attachment
from .deferred import Deferred
from .lightning_effects import Effects
from .lightning_steps import Steps, back_at, counters_of, package_of, values_at
from .trainer_steps import replacing

# In every step, a progress bar shows the newest metrics, and LearningRateMonitor adds to them.
_NEVER_WAIT = (".callbacks.progress.", ".callbacks.lr_monitor")
_SEEDS = 1 << 31


def wrap(undo: ExitStack, owner: Any, name: str, hook: Callable[..., Any]) -> None:
    """Replaces a method of an object or of a class until undo is closed. The hook's first argument is the original."""
    original = getattr(owner, name)
    if name in vars(owner):
        undo.callback(setattr, owner, name, vars(owner)[name])
    else:
        undo.callback(delattr, owner, name)
    setattr(owner, name, lambda *args, **kwargs: hook(original, *args, **kwargs))


def _log_in(hook: str, log: Callable[..., None], model: Any, /, *args: Any, **kwargs: Any) -> None:
    with replacing(model, _current_fx_name=hook):
        log(model, *args, **kwargs)


def _warn_of_gradient() -> None:
    warn("between batches, a parameter's .grad is None on the mesh; read it in the module's on_before_optimizer_step")


class Queue:
    """The deferred steps of one call of fit, validate, test or predict. Its hooks last until undo is closed."""

    def __init__(self, trainer: Any, attachment: Attachment, undo: ExitStack) -> None:
        self.trainer, self.attachment = trainer, attachment
        self.read_by_steps: set[str] = set()
        """The attributes of the model that a traced step has used."""
        self._model = trainer.lightning_module
        self._optimizers = list(trainer.optimizers) if trainer.training else None
        self._effects = Effects(self._model, undo)
        self.steps = Steps(trainer, self._effects, self._note_carried)
        self._deferred: Deferred | None = None
        self._carried: set[str] = set()
        self._changed_by_evaluation: set[str] = set()
        self._is_replaying = False
        # The call counts as one stage however often it is opened, because a start from a checkpoint changes that.
        self._stage = attachment.history.stages
        attachment.history.stages += 1
        self._hook_writes(undo)
        self._hook_reads(undo)

    def __len__(self) -> int:
        return len(self._deferred.queue) if self._deferred else 0

    def open(self) -> Deferred:
        """Returns the steps to which a batch or an evaluation can be added."""
        if not self or not self.trainer.training:
            self._effects.update(before_change=self.close)
        if self._deferred is None:
            batches = self.trainer.fit_loop.epoch_loop.batch_progress.total.processed
            seed = (torch.initial_seed() + batches + self._stage) % _SEEDS
            objects = {"model": self._model}
            with replacing(self.attachment.history, stages=self._stage):
                self._deferred = Deferred(self.attachment, objects, self._optimizers, self.steps.train, seed, batches)
            self._deferred.on_gradient = _warn_of_gradient
        return self._deferred

    def close(self) -> None:
        """Runs the queue, and brings the state back."""
        if self._deferred is not None:
            self._deferred.refresh()
        self._deferred = None

    def finish(self) -> None:
        if self._deferred is not None:
            self._deferred.finish()

    def abandon(self) -> None:
        if self._deferred is not None:
            self._deferred.abandon()

    def wait(self) -> None:
        """Runs the queue, so that the logs, the metrics and the model's Python values are current."""
        if self._deferred is None or not self or self._is_replaying:
            return
        self._deferred.flush()
        if self._deferred.carried:
            self._deferred.refresh()

    def as_of_now(self, function: Callable[[Any], Any]) -> Callable[[Any], None]:
        """Returns a receiver of a step's results that calls a function with the trainer as it is now."""
        trainer = self.trainer
        places = [*counters_of(trainer), (trainer.state, "stage"), (trainer._logger_connector, "_first_loop_iter")]
        places += [(trainer._results, "batch"), (trainer._results, "batch_size"), (self._model, "_current_fx_name")]
        values = values_at(places)

        def receive(results: Any) -> None:
            with back_at(places, values), replacing(self, _is_replaying=True):
                function(results)

        return receive

    def _note_carried(self, name: str) -> None:
        self._carried.add(name)
        if not self.trainer.training:
            self._changed_by_evaluation.add(name)
        if self._deferred is not None:
            self._deferred.carried = self._deferred.carried or f"model.{name}"

    def _is_carried(self, name: str) -> bool:
        """Reports whether steps change an attribute of the model, or a value within it."""
        inner = self._deferred and self._deferred.carried or ""
        return name in self._carried or name != "__class__" and inner.startswith((f"model.{name}.", f"model.{name}["))

    def _hook_writes(self, undo: ExitStack) -> None:
        trainer = self.trainer
        for name in ("on_batch_end", "update_train_step_metrics"):
            wrap(undo, trainer._logger_connector, name, self._in_order)
        for logger in trainer.loggers:
            wrap(undo, logger, "log_metrics", self._in_order)
        for name in ("log", "log_dict"):  # A hook on the model itself would be copied and pickled with it.
            wrap(undo, package_of(trainer).LightningModule, name, self._log)
            for callback in trainer.callbacks:
                undo.enter_context(replacing(callback, **{name: getattr(self._model, name)}))

    def _in_order(self, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> None:
        if self._deferred is None or not self or self._is_replaying or not self.trainer.training:
            function(*args, **kwargs)
            return
        leaves, structure = flatten((args, kwargs), torch.is_tensor)
        args, kwargs = structure.fill([x.detach().clone() for x in leaves])  # The caller may go on to change them.
        if self:
            self._deferred.queue[-1].receivers.append(self.as_of_now(lambda _: function(*args, **kwargs)))
        else:  # One of the tensors was a weight, so the queue has run.
            function(*args, **kwargs)

    def _log(self, original: Callable[..., None], model: Any, /, *args: Any, **kwargs: Any) -> None:
        if self.steps.epilogue is None:
            self._in_order(original, model, *args, **kwargs)
        else:
            self.steps.epilogue.call(_log_in, model._current_fx_name, original, model, *args, **kwargs)

    def _hook_reads(self, undo: ExitStack) -> None:
        package = package_of(self.trainer)
        for name in ("__getattribute__", "__setattr__"):
            wrap(undo, package.LightningModule, name, self._use_attribute)
        for name in ("callback_metrics", "logged_metrics", "progress_bar_metrics"):
            original = getattr(package.Trainer, name)
            undo.callback(setattr, package.Trainer, name, original)
            setattr(package.Trainer, name, property(functools.partial(self._read_metrics, original.fget, name)))

    def _use_attribute(self, original: Callable[..., Any], model: Any, name: str, *value: Any) -> Any:
        if model is self._model and self.steps.epilogue is not None:
            self.read_by_steps.add(name)
        elif model is self._model and (name in self._effects.attributes or self._is_carried(name)):
            hook = vars(model)["_current_fx_name"] or ""
            if name in self._changed_by_evaluation and "_batch_" in hook and not self.trainer.training:
                refuse(f"{hook} uses self.{name}, which all batches change together; use it at the epoch's end")
            self.wait()
        return original(model, name, *value)

    def _read_metrics(self, original: Callable[[Any], Any], name: str, trainer: Any) -> Any:
        if self.steps.epilogue is not None:
            refuse(f"the step reads trainer.{name}, which is filled only after the step; read it in a hook")
        reader = sys._getframe(1).f_globals.get("__name__", "")
        if not any(reader.startswith(package_of(trainer).__name__ + module) for module in _NEVER_WAIT):
            self.wait()
        return original(trainer)
