"""Traces training and validation steps, and writes the files of their job."""

import copy
import warnings
from collections.abc import Callable, Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any
from urllib.parse import unquote

import numpy as np
import torch

from . import _onnx as onnx
from ._errors import InvalidInput, Unsupported
from ._gradients import GROUP_SIZE, Accumulator, clip
from ._jobs import progress_bar
from ._optim import HYPERPARAMETERS, Optimizer, state_name
from ._program import Program, key_of, value_name
from ._samples import Samples, StepKind, load
from ._tree import flatten, to_numpy

# A task can create 65,536 files, and a step writes one. The rest is for the state.
MAX_STEPS = 60_000


class Steps:
    """The steps of one training job. Each is a sample, whose output holds its loss and its StepKind."""

    def __init__(
        self,
        model: torch.nn.Module,
        loss_fn: Callable[[Any, Any], Any],
        optimizer: torch.optim.Optimizer,
        directory: Path,
        clip_grad_norm: float | None,
        seed: int | None,
        accumulation_steps: int = 1,
    ) -> None:
        self.program, self.optimizer = Program(model, directory), Optimizer(optimizer, model)
        self.samples, self.updates = Samples(directory / "in"), 0
        self._accumulator = (
            Accumulator(self.program, self.optimizer, clip_grad_norm) if accumulation_steps > 1 else None
        )
        self._accumulation_steps = accumulation_steps
        self._loss_fn, self._max_norm = loss_fn, clip_grad_norm
        self._seed = int(torch.randint(2**31, ())) if seed is None else seed % 2**32

    def add(self, batch: Any, training: bool, group_size: int = 1) -> None:
        """Adds a step. A validation step runs in evaluation mode and changes nothing.

        A training step updates the parameters from the last group_size batches, unless that number is zero.
        """
        if self.samples.count == MAX_STEPS:
            raise Unsupported(f"a run has at most {MAX_STEPS:,} batches; call train again to continue")
        tensors, structure = flatten(batch)
        variant = self.program.find(key := (training, key_of(tensors, structure)))
        if variant is None:
            variant = len(self.program.variants)
            (self._trace_training if training else self._trace_validation)(key, (tensors, structure))
        self.updates += (updates := training and group_size > 0)
        more = {HYPERPARAMETERS: self.optimizer.hyperparameters(max(self.updates, 1))}
        if self._accumulator:
            more[GROUP_SIZE] = np.array(group_size, np.float32)
        self.samples.add(self.program.sample(variant, tensors, self._seed, self.samples.count, updates, **more))

    def _trace_training(self, key: Any, batch: Any) -> None:
        variant = self.program.add(key, self._loss_fn, batch, self._differentiate)
        report, *gradients = variant.results
        captured = {tensor.untyped_storage().data_ptr() for tensor in variant.captured}
        for name, tensor in self.program.tensors.items():
            changes = name in self.optimizer.parameters or value_name(name) in variant.assigned
            if changes and tensor.untyped_storage().data_ptr() in captured:
                raise Unsupported(f"{name} is used through a saved reference; read it from the model inside loss_fn")
        # The buffers change first, because their new values may be views of parameters.
        for name, tensor in self.program.tensors.items():
            if value_name(name) in variant.assigned:
                self.program.add_variable(name, to_numpy(tensor))
        assigned = [*variant.assigned, *variant.assigned.values()]
        variant.nodes.append(onnx.node("idlemesh.Assign", [report, *assigned], [report + " assigned"]))
        used = {name: gradient for name, gradient in zip(self.optimizer.parameters, gradients) if gradient}
        if self._accumulator:
            variant.results = [self._accumulator.add(variant, report + " assigned", used)]
        else:
            variant.results = [self.optimizer.add_updates(self.program, variant, report + " assigned", used)]

    def _differentiate(self, loss: Any, tensors: Mapping[str, torch.Tensor]) -> list[Any]:
        report = _report(loss, StepKind.ACCUMULATION if self._accumulator else StepKind.UPDATE)
        if not loss.requires_grad:
            raise InvalidInput("the loss does not depend on a parameter that requires a gradient")
        gradients = list(
            torch.autograd.grad(loss, [tensors[name] for name in self.optimizer.parameters], allow_unused=True)
        )
        return [report, *(gradients if self._accumulator else clip(gradients, self._max_norm))]

    def _trace_validation(self, key: Any, batch: Any) -> None:
        modes = {module: module.training for module in self.program.model.modules()}
        self.program.model.eval()
        try:
            with torch.no_grad():
                self.program.add(key, self._loss_fn, batch, lambda loss, _: [_report(loss, StepKind.VALIDATION)])
        finally:
            for module, mode in modes.items():
                module.training = mode

    def add_epochs(
        self, loader: Iterable[Any], epochs: int, validation: Iterable[Any] | None, scheduler: Any, per_epoch: bool
    ) -> None:
        """Adds all steps, and advances the scheduler as a local loop would."""
        if isinstance(scheduler, torch.optim.lr_scheduler.ReduceLROnPlateau):
            raise Unsupported("ReduceLROnPlateau needs the losses, but the schedule is computed before the run")
        for epoch in range(1, epochs + 1):
            before = self.updates
            batches = progress_bar(True, iterable=loader, desc=f"preparing epoch {epoch}", leave=False)
            for batch, group_size in _grouped(batches, self._accumulation_steps):
                self.add(batch, True, group_size)
                if group_size and not per_epoch:
                    advance(scheduler, 1)
            if self.updates == before:
                raise InvalidInput(f"the loader has no batches in epoch {epoch}; a generator lasts for one epoch")
            before = self.samples.count
            for batch in () if validation is None else validation:
                self.add(batch, training=False)
            if validation is not None and self.samples.count == before:
                raise InvalidInput(f"there are no validation batches in epoch {epoch}; pass a list or a loader")
            if per_epoch:
                advance(scheduler, 1)


def _grouped(batches: Iterable[Any], size: int) -> Iterator[tuple[Any, int]]:
    """Yields each batch with the size of the group that it ends, or with zero. The last group may be smaller."""
    held, count = None, 0
    for batch in batches:
        if count:
            yield held, 0
        if count := (count + 1) % size:
            tensors, structure = flatten(batch)  # A loader may reuse its buffers for the next batch.
            held = structure.fill([x.copy() if isinstance(x, np.ndarray) else x.clone() for x in tensors])
        else:
            yield batch, size
    if count:
        yield held, count


def advance(scheduler: Any, steps: int) -> None:
    """Advances a scheduler, if there is one, whose optimizer takes its steps on the mesh."""
    with warnings.catch_warnings():
        warnings.filterwarnings("ignore", "Detected call of `lr_scheduler.step")
        for _ in range(0 if scheduler is None else steps):
            scheduler.step()


def _report(loss: Any, kind: StepKind) -> torch.Tensor:
    if not isinstance(loss, torch.Tensor) or loss.numel() != 1:
        raise InvalidInput("loss_fn must return a tensor with one element")
    return torch.stack([loss.detach().float().reshape(()), torch.full((), float(kind))])


def saved_schedule(optimizer: torch.optim.Optimizer, scheduler: Any) -> Callable[[], None]:
    """Returns a function that undoes the scheduler's later steps."""
    groups = [{key: value for key, value in group.items() if key != "params"} for group in optimizer.param_groups]
    groups, state = copy.deepcopy((groups, None if scheduler is None else scheduler.state_dict()))

    def restore() -> None:
        for group, saved in zip(optimizer.param_groups, groups):
            group.update(saved)
        if scheduler is not None:
            scheduler.load_state_dict(state)

    return restore


def load_state(directory: Path, model: torch.nn.Module, optimizer: torch.optim.Optimizer | None, steps: int) -> None:
    """Copies a run's variables into the model and the optimizer. It changes neither unless all of them fit."""
    tensors = {**dict(model.named_parameters()), **dict(model.named_buffers())}
    adapter = None if optimizer is None else Optimizer(optimizer, model)
    owners = {state_name(name): name for name in tensors}
    state = {unquote(path.stem): torch.from_numpy(load(path)) for path in directory.glob("*.npy")}
    if not state:
        raise InvalidInput("the job has no trained state")
    for name, value in state.items():
        target = tensors.get(owners.get(name, name))
        if target is None or target.shape != value.shape[name in owners :]:
            raise InvalidInput(f"the run has a tensor {name} of shape {list(value.shape)}, but the model does not")
    with torch.no_grad():
        for name, value in state.items():
            if name not in owners:
                tensors[name].copy_(value)
            elif adapter is not None and owners[name] in adapter.parameters:
                adapter.load(owners[name], value, steps)
