"""Calls the steps of a LightningModule while they are traced, with the trainer as it was when the loop reached them."""

import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from typing import Any

import torch

from .._base.errors import InvalidInput
from .._capture.objects import HIDDEN
from .._capture.placeholder import refuse
from .epilogue import Epilogue, Epilogues, forced
from .lightning_effects import Effects
from .trainer_steps import replacing

Places = Sequence[tuple[Any, str]]
"""Objects, each with the name of an attribute."""


def package_of(trainer: Any) -> Any:
    """Returns lightning.pytorch or pytorch_lightning, which have separate copies of each class."""
    packages = filter(None, map(sys.modules.get, ("lightning.pytorch", "pytorch_lightning")))
    return next((package for package in packages if isinstance(trainer, package.Trainer)), None)


def has_own_hook(trainer: Any, name: str) -> bool:
    """Reports whether the model or a callback has a hook that is not Lightning's."""
    hooks = (getattr(x, name) for x in (trainer.lightning_module, *trainer.callbacks))
    return any(not getattr(hook, "__module__", "").startswith(package_of(trainer).__name__ + ".") for hook in hooks)


def counters_of(trainer: Any) -> Places:
    """Returns what the training loop advances within an epoch."""
    loop = trainer.fit_loop.epoch_loop
    batches = loop.batch_progress
    schedulers = [config.scheduler for config in trainer.lr_scheduler_configs]
    return [
        (loop, "_batches_that_stepped"),
        (loop.automatic_optimization.optim_progress.optimizer.step.total, "completed"),
        (loop.manual_optimization.optim_step_progress.total, "completed"),
        (loop.manual_optimization.optim_step_progress.current, "completed"),
        (batches, "is_last_batch"),
        (trainer, "should_stop"),
        *((x, name) for x in (batches.current, batches.total) for name in vars(x)),
        *((x, name) for x in schedulers for name in ("_last_lr", "last_epoch") if name in vars(x)),
    ]


def values_at(places: Places) -> tuple[Any, ...]:
    return tuple(getattr(owner, name) for owner, name in places)


@contextmanager
def back_at(places: Places, values: Sequence[Any]) -> Iterator[None]:
    with ExitStack() as stack:
        for (owner, name), value in zip(places, values, strict=True):
            stack.enter_context(replacing(owner, **{name: value}))
        yield


def _refuse_step(*_: Any, **__: Any) -> None:
    refuse("the step advances a scheduler; do that in on_train_batch_end or on_train_epoch_end")


class Steps:
    """The functions that the mesh runs for one stage of a trainer."""

    def __init__(self, trainer: Any, effects: Effects, note_carried: Callable[[str], None]) -> None:
        """The function gets the name of each attribute of the model that a step changes."""
        self.epilogues = Epilogues()
        self.epilogue: Epilogue | None = None
        """That of the step that is being traced."""
        self.result_bytes = 0
        """The most that a training step returns."""
        self.manual_updates: int | None = None
        """The optimizer steps for each batch under manual optimization, once a step has been traced."""
        self._trainer, self._model, self._effects = trainer, trainer.lightning_module, effects
        self._stage, self._note_carried = trainer.state.stage, note_carried
        self._updates = 0  # of the step that is being traced

    @contextmanager
    def _tracing(self, hook: str, batch: Any) -> Iterator[Epilogue]:
        trainer, model = self._trainer, self._model
        should_stop = trainer.should_stop
        epilogue = Epilogue(self.epilogues, batch)
        with ExitStack() as stack:
            stack.enter_context(replacing(self, epilogue=epilogue))
            stack.enter_context(replacing(model, _current_fx_name=hook))
            stack.enter_context(torch.autograd.set_detect_anomaly(False))  # The mesh has its own check for NaN.
            for config in trainer.lr_scheduler_configs:
                stack.enter_context(replacing(config.scheduler, step=_refuse_step))
            stack.enter_context(self._effects.diverted(epilogue))
            before = dict(vars(model))
            yield epilogue
            changed = [name for name, x in vars(model).items() if name not in before or before[name] is not x]
            for name in sorted(set(changed) - vars(model)[HIDDEN]):
                vars(model)[name] = forced(vars(model)[name])
                self._note_carried(name)
        if trainer.should_stop is not should_stop:
            refuse(f"{hook} sets trainer.should_stop; set it in a hook such as on_train_batch_end")

    def train(self, item: Any, _: bool) -> dict[str, torch.Tensor]:
        arguments, counters, accumulation, updates = item
        trainer = self._trainer
        with (
            back_at(counters_of(trainer), counters),
            replacing(trainer.state, stage=self._stage),
            replacing(trainer.strategy, backward=self._backward, optimizer_step=self._update),
            self._tracing("training_step", arguments[0]) as epilogue,
        ):
            if self._model.automatic_optimization:
                outputs = self._automatic_step(arguments, accumulation, updates)
            else:
                outputs = self._manual_step(arguments)
        if not has_own_hook(trainer, "on_train_batch_end"):  # Nothing would read the rest, which may be large.
            outputs = {name: x for name, x in outputs.items() if name == "loss"}
        results = epilogue.finish(outputs)
        self.result_bytes = max(self.result_bytes, sum(x.nbytes for x in results.values()))
        return results

    def _training_step(self, arguments: Sequence[Any]) -> dict[str, Any]:
        self._updates = 0
        returned = self._model.training_step(*arguments)
        if returned is None:
            return {}
        return dict(returned) if isinstance(returned, Mapping) else {"loss": returned}

    def _automatic_step(self, arguments: Sequence[Any], accumulation: int, updates: bool) -> dict[str, Any]:
        (optimizer,) = self._trainer.optimizers
        outputs = self._training_step(arguments)
        if outputs:
            loss = forced(outputs.get("loss"))
            if not isinstance(loss, torch.Tensor):
                raise InvalidInput('training_step must return the loss, a dict with the key "loss", or None')
            outputs["loss"] = self._backward(loss / accumulation, optimizer)
        if updates:
            self._update(optimizer)
            optimizer.zero_grad()  # It may have tensors that the model has not registered.
            self._model.zero_grad()
        return outputs

    def _manual_step(self, arguments: Sequence[Any]) -> dict[str, Any]:
        loop, optimizers = self._trainer.fit_loop.epoch_loop, self._trainer.strategy._lightning_optimizers
        count = loop.manual_optimization.optim_step_progress.increment_completed
        with ExitStack() as stack:
            for optimizer in optimizers:
                stack.enter_context(replacing(optimizer, _on_before_step=lambda: None, _on_after_step=count))
                # The wrapper's own method would read internals of the optimizer, which costs a trace in every step.
                stack.enter_context(replacing(optimizer, zero_grad=optimizer.optimizer.zero_grad))
            outputs = self._training_step(arguments)
        if self.manual_updates not in (None, self._updates):
            refuse(
                "training_step must step its optimizers equally often for each batch, because the loop counts "
                "global_step ahead of the mesh; use idlemesh.loop"
            )
        self.manual_updates = self._updates
        return outputs

    def _backward(self, loss: Any, *args: Any, **kwargs: Any) -> Any:
        strategy = self._trainer.strategy
        return type(strategy).backward(strategy, forced(loss), *args, **kwargs)

    def _update(self, optimizer: Any, closure: Callable[[], Any] = lambda: None, **options: Any) -> Any:
        """Calls the closure itself, because an optimizer that gets one is traced in every step."""
        loss = closure()
        self._trainer.precision_plugin._after_closure(self._model, optimizer)
        optimizer.step(**options)
        self._updates += 1
        return loss

    def evaluator(self, stage: str) -> Callable[[Any], dict[str, torch.Tensor]]:
        """Returns the step of the stage "validation", "test" or "predict"."""
        model = self._model
        modes = [(module, "training") for module in model.modules() if module.training]  # as for Monte Carlo dropout
        has_reader = stage == "predict" or has_own_hook(self._trainer, f"on_{stage}_batch_end")

        def evaluate(arguments: Any) -> dict[str, torch.Tensor]:
            named = (*vars(model).items(), *model.named_buffers())
            tensors = {name: (x, x._version) for name, x in named if torch.is_tensor(x) and not x.is_inference()}
            with back_at(modes, [True] * len(modes)), self._tracing(f"{stage}_step", arguments[0]) as epilogue:
                returned = getattr(model, f"{stage}_step")(*arguments)
            for name, (tensor, version) in tensors.items():
                if tensor._version != version:
                    self._note_carried(name)
            return {name: x[None] for name, x in epilogue.finish(returned if has_reader else None).items()}

        return evaluate
