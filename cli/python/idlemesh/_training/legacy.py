"""Loads the runs that have no journal, which release 6e6008bd of the package has submitted."""

import itertools
import statistics
import warnings
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import torch

from .._base.errors import InvalidInput
from .._format.samples import load

SCHEDULER_STEPS = "scheduler-steps"  # the label that says how far the run has advanced its scheduler
_VALIDATION, _UPDATE = 0, 1  # Each sample's output has its loss, and then its kind.
_STATE_SUFFIX = " (optimizer)"


def load_run(
    outputs: Path,
    variables: Mapping[str, torch.Tensor],
    labels: Mapping[str, str],
    model: Any,
    optimizer: Any,
    scheduler: Any,
) -> dict[str, list[float]]:
    """Copies a finished run's state into the objects, and returns its metrics."""
    scheduler_steps = int(labels.get(SCHEDULER_STEPS, 0))
    if scheduler is not None and not scheduler_steps:
        raise InvalidInput("the run has no record of a scheduler; pick it up without one")
    reports = [load(path).tolist() for path in sorted((outputs / "loss").glob("*.npy"))]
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
