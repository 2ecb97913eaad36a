"""Loads the runs that have no journal, which release 6e6008bd of the package has submitted."""

import itertools
import statistics
import warnings
from collections.abc import Mapping
from typing import Any

import torch

from .._base.errors import InvalidInput
from .._client.jobs import JobStatus
from .._format.contract import STATE_DIRECTORY
from .._format.samples import load
from .download import Outputs
from .journal import JOURNAL_LABEL
from .load import NEEDS_MODEL

SCHEDULER_STEPS = "scheduler-steps"  # This label says how far the run has advanced its scheduler.
_VALIDATION, _UPDATE = 0, 1  # Each sample's output has its loss, and then its kind.
_STATE_SUFFIX = " (optimizer)"


def is_without_journal(status: JobStatus) -> bool:
    """Reports whether a job has never had a journal, unlike one that has lost its name and labels by being erased."""
    labels = status.get("labels") or {}
    return bool(labels or status.get("name")) and JOURNAL_LABEL not in labels


def load_run(status: JobStatus, model: Any, optimizer: Any, scheduler: Any) -> dict[str, list[float]]:
    """Copies a finished run's state into the objects, and returns its metrics."""
    outputs = Outputs(status, STATE_DIRECTORY + "/", is_whole=True, others=("loss/",))
    if outputs and model is None:
        raise InvalidInput(NEEDS_MODEL)
    # The optimizer keeps these tensors, so they must not stay mapped from the files.
    variables = {name: value.clone() for name, value in outputs.items()}
    scheduler_steps = int((status.get("labels") or {}).get(SCHEDULER_STEPS, 0))
    if scheduler is not None and not scheduler_steps:
        raise InvalidInput("the run has no record of a scheduler; pick it up without one")
    reports = [load(path).tolist() for path in sorted((outputs.root / "loss").glob("*.npy"))]
    _load_variables(variables, model, optimizer, sum(kind == _UPDATE for _, kind in reports))
    with warnings.catch_warnings():
        warnings.filterwarnings("ignore", "Detected call of `lr_scheduler.step")
        for _ in range(0 if scheduler is None else scheduler_steps):
            scheduler.step()
    passes = (group for kind, group in itertools.groupby(reports, lambda report: report[1]) if kind == _VALIDATION)
    return {
        "loss": [loss for loss, kind in reports if kind != _VALIDATION],
        "val_loss": [statistics.fmean(loss for loss, _ in group) for group in passes],
    }


def _load_variables(variables: Mapping[str, torch.Tensor], model: Any, optimizer: Any, steps: int) -> None:
    """Copies a run's variables into the model and the optimizer. It checks all shapes before it changes anything."""
    if not variables or model is None:
        raise InvalidInput("the job has no trained state" if model else "the run needs its model to be picked up")
    tensors = {**dict(model.named_parameters()), **dict(model.named_buffers())}
    for name, value in variables.items():
        target = tensors.get(name.removesuffix(_STATE_SUFFIX))
        if target is None or target.shape != value.shape[name.endswith(_STATE_SUFFIX) :]:
            raise InvalidInput(f"the run has a tensor {name} of shape {list(value.shape)}, but the model does not")
    for name, value in variables.items():
        target = tensors[name.removesuffix(_STATE_SUFFIX)]
        if not name.endswith(_STATE_SUFFIX):
            target.detach().copy_(value)
        elif isinstance(optimizer, torch.optim.SGD):
            optimizer.state[target]["momentum_buffer"] = value[0].to(target)
        elif optimizer is not None:
            state = optimizer.state[target]
            state["step"] = torch.tensor(float(state.get("step", 0) + steps))
            state["exp_avg"], state["exp_avg_sq"] = value.to(target)
