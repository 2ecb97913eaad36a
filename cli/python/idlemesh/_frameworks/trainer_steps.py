"""Calls the steps of a transformers Trainer while they are traced, and brings back the numbers that they report.

A step reports numbers through the trainer's log, or by adding them to TRL's tables. They travel as metrics.
"""

import json
from collections import defaultdict
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any

import torch
import transformers

from .._base.errors import InvalidInput
from .._base.tree import Structure, flatten
from .._capture.operands import as_metric
from .._capture.placeholder import refuse
from .context import withholding

_TABLES = ("_metrics", "_stored_metrics")  # TRL keeps a list for each mode and name in these.
_TOKENS, _TOKENS_METRIC = "_total_train_tokens", "num_tokens"
_LOG = "log"
_POSITION = ("global_step", "epoch", "num_input_tokens_seen")
_SCHEDULE = ("_last_lr", "last_epoch")


@contextmanager
def replacing(x: Any, **values: Any) -> Iterator[None]:
    """Gives an object other attributes for the context."""
    attributes = vars(x)
    saved = {name: attributes[name] for name in values if name in attributes}
    attributes.update(values)
    try:
        yield
    finally:
        for name in values.keys() - saved.keys():
            del attributes[name]
        attributes.update(saved)


def position_of(trainer: Any) -> dict[str, Any]:
    """Returns the fields of the trainer's state that its loop advances."""
    return {name: getattr(trainer.state, name) for name in _POSITION}


def _scheduler_of(trainer: Any) -> Any:
    return getattr(trainer.lr_scheduler, "scheduler", trainer.lr_scheduler)  # Accelerate may have wrapped it.


def schedule_of(trainer: Any) -> dict[str, Any]:
    """Returns the fields of the scheduler that a step may read."""
    return {name: x for name, x in vars(_scheduler_of(trainer)).items() if name in _SCHEDULE}


@contextmanager
def _in_context(trainer: Any, context: Any) -> Iterator[None]:
    """Shows a step the position and the schedule with which it was queued."""
    state, scheduler = trainer.state, _scheduler_of(trainer)
    if context is None:
        with withholding(state, _POSITION), withholding(scheduler, _SCHEDULE):
            yield
    else:
        position, schedule = context
        with replacing(state, **position), replacing(scheduler, **schedule):
            yield


def reporting_attributes(trainer: Any) -> set[str]:
    is_trl = any(kind.__module__.startswith("trl.") for kind in type(trainer).__mro__)
    return vars(trainer).keys() & {*_TABLES, _TOKENS} if is_trl else set()


@contextmanager
def _reporting(trainer: Any) -> Iterator[dict[str, Any]]:
    """Yields a dict that afterwards has what a step has reported, under names that say where each number belongs."""
    own = reporting_attributes(trainer)
    tables: dict[str, Any] = {name: defaultdict(lambda: defaultdict(list)) for name in _TABLES if name in own}
    logs: list[Mapping[str, Any]] = []
    numbers: dict[str, Any] = {}
    with replacing(trainer, log=lambda x, *_: logs.append(dict(x)), **tables, **dict.fromkeys(own & {_TOKENS}, 0)):
        yield numbers
    for name, table in tables.items():
        for mode, lists in table.items():
            numbers |= {json.dumps([name, mode, key, i]): x for key in lists for i, x in enumerate(lists[key])}
    for number, log in enumerate(logs):
        numbers |= {json.dumps([_LOG, number, key, 0]): x for key, x in log.items()}


@contextmanager
def _without_repeated_hooks() -> Iterator[None]:
    """Keeps DPO from adding another copy of a hook in each step, after which no two steps would share a trace."""
    kind: Any = transformers.PreTrainedModel
    enable = kind.enable_input_require_grads

    def enable_once(model: Any) -> None:
        handle = getattr(model, "_require_grads_hook", None)
        if handle is None or handle.id not in (handle.hooks_dict_ref() or ()):
            enable(model)

    kind.enable_input_require_grads = enable_once
    try:
        yield
    finally:
        kind.enable_input_require_grads = enable


def report(trainer: Any, metrics: Mapping[str, Any]) -> None:
    """Puts a step's numbers where the step would have put them."""
    logs: dict[int, dict[str, float]] = defaultdict(dict)
    for name in metrics:
        if not name.startswith("["):
            continue
        table, mode, key, _ = json.loads(name)
        value = float(metrics[name])
        if table == _LOG:
            logs[mode][key] = value
        elif key == _TOKENS_METRIC and hasattr(trainer, _TOKENS):
            vars(trainer)[_TOKENS] += int(value)
            vars(trainer)[table][mode][key] = [vars(trainer)[_TOKENS]]
        else:
            vars(trainer)[table][mode][key].append(value)
    for log in logs.values():
        trainer.log(log)


class TrainingStep:
    """The trainer's own training_step, followed by the update that its loop would make."""

    def __init__(self, trainer: Any, original: Any, optimizer: torch.optim.Optimizer) -> None:
        self._trainer, self._original, self._optimizer = trainer, original, optimizer

    def __call__(self, batch: Any, updates: bool, context: Any = None) -> dict[str, Any]:
        arguments, accumulation = batch
        trainer, model = self._trainer, self._trainer.model
        with (
            _in_context(trainer, context),
            replacing(trainer, current_gradient_accumulation_steps=accumulation),
            replacing(trainer.accelerator.gradient_state, sync_gradients=updates),
            _without_repeated_hooks(),
            _reporting(trainer) as metrics,
        ):
            metrics["loss"] = self._original(model, *arguments)
        if not updates:
            return metrics
        limit = trainer.args.max_grad_norm
        if limit is not None and limit > 0:
            metrics["grad_norm"] = torch.nn.utils.clip_grad_norm_(model.parameters(), limit)
        else:
            metrics["grad_norm"] = torch.nn.utils.get_total_norm(
                [p.grad for p in model.parameters() if p.grad is not None]
            )
        self._optimizer.step()
        model.zero_grad()
        return metrics


class PredictionStep:
    """The trainer's own prediction_step, whose results become named tensors."""

    def __init__(self, trainer: Any, only_loss: bool, ignore_keys: list[str] | None) -> None:
        self._trainer, self._only_loss, self._ignored = trainer, only_loss, ignore_keys
        self._structure: Structure | None = None
        self._count = 0  # of the structure's tensors

    def __call__(self, inputs: Any) -> dict[str, torch.Tensor]:
        trainer = self._trainer
        with _without_repeated_hooks(), _reporting(trainer) as numbers:
            loss, logits, labels = trainer.prediction_step(
                trainer.model, inputs, self._only_loss, ignore_keys=self._ignored
            )
        if logits is not None and trainer.preprocess_logits_for_metrics is not None:
            logits = trainer.preprocess_logits_for_metrics(logits, labels)
        tensors, structure = flatten((loss, logits, labels))
        if self._structure not in (None, structure) or any(x is not None for x in structure.constants()):
            refuse("prediction_step must return only tensors, and the same ones for each batch; set use_cache=False")
        self._structure, self._count = structure, len(tensors)
        named = {name: x if isinstance(x, torch.Tensor) else as_metric(x) for name, x in numbers.items()}
        return {name: x[None] for name, x in ({str(i): x for i, x in enumerate(tensors)} | named).items()}

    def result_of(self, tensors: Mapping[str, torch.Tensor]) -> Any:
        """Returns what prediction_step would have returned, and reports its numbers."""
        assert self._structure is not None
        if sum(map(str.isdigit, tensors)) != self._count:
            raise InvalidInput(
                "an evaluation of the run that is continued has returned other tensors, as after a change of "
                "compute_metrics; undo the change, or pass resume_from_checkpoint to skip that evaluation"
            )
        report(self._trainer, tensors)
        return self._structure.fill([tensors[str(i)][0] for i in range(self._count)])
