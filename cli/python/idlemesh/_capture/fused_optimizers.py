"""Runs PyTorch's SGD, Adam and AdamW as the runner's fused kernels. Every other optimizer is traced."""

from collections import defaultdict
from collections.abc import Mapping
from typing import Any, NamedTuple

import numpy as np
import torch

from .._base.errors import Unsupported
from .._base.tree import Array
from .._format.contract import SCHEMAS
from .objects import is_optimizer, parameters_of
from .placeholder import refuse

# The hyperparameters of one update are a *row* of floats: the kernel's own parameters, and then at _L2 a weight decay
# that the kernel cannot apply, which the graph adds to the gradient.
ROW_LENGTH = 8
_L2 = 7
_KINDS = (torch.optim.AdamW, torch.optim.Adam, torch.optim.SGD)
_UNFUSED_OPTIONS = ("dampening", "amsgrad", "maximize", "differentiable")


@torch.library.custom_op("idlemesh::SGDStep", mutates_args=(), schema=SCHEMAS["SGDStep"])
def sgd_step(
    parameter: torch.Tensor, gradient: torch.Tensor, row: torch.Tensor, state: torch.Tensor | None, in_place: bool
) -> tuple[torch.Tensor, torch.Tensor]:
    """Returns the new parameter and the new momentum. in_place allows the runner to overwrite the old ones."""
    rate, momentum, decay = row[:3].tolist()
    step = gradient + decay * parameter
    if state is not None:
        step = momentum * state[0] + step
    return parameter - rate * step, step[None]


@torch.library.custom_op("idlemesh::AdamWStep", mutates_args=(), schema=SCHEMAS["AdamWStep"])
def adamw_step(
    parameter: torch.Tensor, gradient: torch.Tensor, row: torch.Tensor, state: torch.Tensor, in_place: bool
) -> tuple[torch.Tensor, torch.Tensor]:
    """Returns the new parameter and both new moments. in_place allows the runner to overwrite the old ones."""
    rate, beta1, beta2, epsilon, decay, correction1, correction2 = row[:7].tolist()
    moments = state.clone()  # The rest works in place, since allocating large tensors takes longer than the arithmetic.
    first = moments[0].mul_(beta1).add_(gradient, alpha=1 - beta1)
    second = moments[1].mul_(beta2).addcmul_(gradient, gradient, value=1 - beta2)
    denominator = (second / correction2).sqrt_().add_(epsilon)
    return (parameter * (1 - rate * decay)).addcdiv_(first, denominator, value=-rate / correction1), moments


def adamw_hyperparameters(
    rate: float, beta1: float, beta2: float, epsilon: float, decay: float, step: float
) -> list[float]:
    """Returns the start of the row that adamw_step reads, with the bias corrections of a step that counts from 1."""
    return [rate, beta1, beta2, epsilon, decay, 1 - beta1**step, 1 - beta2**step]


def _step_shapes(parameter: Any, gradient: Any, row: Any, state: Any, in_place: bool) -> tuple[Any, Any]:
    return torch.empty_like(parameter), parameter.new_empty(1 if state is None else len(state), *parameter.shape)


sgd_step.register_fake(_step_shapes)
adamw_step.register_fake(_step_shapes)
SGD_STEP, ADAMW_STEP = torch.ops.idlemesh.SGDStep.default, torch.ops.idlemesh.AdamWStep.default


def is_fused(x: Any) -> bool:
    """Reports whether x is an optimizer whose step is exactly what a kernel does."""
    if not is_optimizer(x) or not isinstance(x, _KINDS):
        return False
    derived = (kind for kind in type(x).__mro__ if issubclass(kind, _KINDS) and kind not in _KINDS)
    own_step = vars(x).get("step")
    is_overridden = any("step" in vars(kind) for kind in derived)
    is_overridden |= own_step is not None and not hasattr(own_step, "_wrapped_by_lr_sched")
    has_hooks = x._optimizer_step_pre_hooks or x._optimizer_step_post_hooks
    has_options = any(group.get(option) for group in x.param_groups for option in _UNFUSED_OPTIONS)
    has_float64 = any(p.dtype is torch.float64 for group in x.param_groups for p in group["params"])
    return not (is_overridden or has_hooks or has_options or has_float64)


class Method(NamedTuple):
    """The choices of a parameter group that change the graph, and not only a number in it."""

    has_state: bool
    is_nesterov: bool
    adds_decay: bool
    """Whether the graph adds the weight decay to the gradient."""


class Bucket(NamedTuple):
    """Parameters that share their hyperparameters, because they have one group and have taken equally many steps."""

    group: int
    parameters: tuple[int, ...]
    method: Method


class FusedOptimizer:
    """The client's part of a fused optimizer: it counts the steps, and computes the hyperparameters of each."""

    def __init__(self, optimizer: torch.optim.Optimizer) -> None:
        self.optimizer, self.parameters = optimizer, parameters_of(optimizer)
        self.is_adam = not isinstance(optimizer, torch.optim.SGD)
        self.keys = ("exp_avg", "exp_avg_sq") if self.is_adam else ("momentum_buffer",)
        """The names of the tensors that the optimizer keeps for each parameter."""
        self.counts = np.array([int(optimizer.state.get(p, {}).get("step", 0)) for p in self.parameters])

    def initial_state(self, index: int) -> list[torch.Tensor] | None:
        """Returns the tensors that the optimizer has for a parameter, or None before its first step."""
        state = self.optimizer.state.get(self.parameters[index], {})
        return None if state.get(self.keys[0]) is None else [state[key] for key in self.keys]

    def plan(self) -> tuple[Bucket, ...]:
        """Divides the parameters that have a gradient into buckets, each of which shares its hyperparameters."""
        groups = self.optimizer.param_groups
        numbers = [number for number, group in enumerate(groups) for _ in group["params"]]
        if len(numbers) != len(self.parameters):
            refuse("the optimizer has got new parameters during the run; add them before it")
        buckets: dict[tuple[int, int], list[int]] = defaultdict(list)
        for index, parameter in enumerate(self.parameters):
            if parameter.grad is not None:
                buckets[numbers[index], int(self.counts[index]) * self.is_adam].append(index)
        return tuple(Bucket(group, tuple(own), self._method(groups[group])) for (group, _), own in buckets.items())

    def fits(self, plan: tuple[Bucket, ...]) -> bool:
        """Reports whether the buckets that plan has returned for an earlier step are still right for the next step."""
        counts = (self.counts[list(bucket.parameters)] for bucket in plan if self.is_adam)
        methods = (self._method(self.optimizer.param_groups[bucket.group]) == bucket.method for bucket in plan)
        return all(own.min() == own.max() for own in counts) and all(methods)

    def advance(self, bucket: Bucket) -> list[Array]:
        """Counts a step, and returns its rows of hyperparameters from the optimizer's current settings."""
        group = self.optimizer.param_groups[bucket.group]
        if self._method(group) != bucket.method:
            raise Unsupported("a scheduler turns the momentum or the weight decay on or off; keep it above zero")
        self.counts[list(bucket.parameters)] += 1
        rate, decay = float(group["lr"]), float(group["weight_decay"])
        rows = np.zeros((1 + bucket.method.is_nesterov, ROW_LENGTH), np.float32)
        if bucket.method.adds_decay:
            rows[0, _L2], decay = decay, 0
        if self.is_adam:
            beta1, beta2 = map(float, group["betas"])
            step = int(self.counts[bucket.parameters[0]])
            rows[0, :_L2] = adamw_hyperparameters(rate, beta1, beta2, group["eps"], decay, step)
        # Nesterov's step, rate * (momentum * buffer + gradient), takes two calls of the kernel.
        elif bucket.method.is_nesterov:
            rows[0, :2] = rate * group["momentum"], group["momentum"]
            rows[1, 0] = rate
        else:
            rows[0, :3] = rate, group["momentum"], decay
        return list(rows)

    def update(self, parameter: Any, state: Any, rows: list[Any], method: Method, in_place: bool) -> Any:
        """Records the update of one parameter, and returns the optimizer's new state for that parameter."""
        gradient = parameter.grad
        if method.adds_decay:
            gradient = gradient + parameter * rows[0][_L2]
        with torch._C._AutoDispatchBelowAutograd():  # Autograd's wrapper of a custom operator is slow Python code.
            new, state = (ADAMW_STEP if self.is_adam else SGD_STEP)(parameter, gradient, rows[0], state, in_place)
        if method.is_nesterov:
            new, _ = SGD_STEP(new, gradient, rows[1], None, in_place)
        parameter.copy_(new)
        return state

    def _method(self, group: Mapping[str, Any]) -> Method:
        is_decoupled = isinstance(self.optimizer, torch.optim.AdamW) or group.get("decoupled_weight_decay")
        is_nesterov = bool(group.get("nesterov"))
        is_coupled = is_nesterov or self.is_adam and not is_decoupled
        return Method(self.is_adam or bool(group["momentum"]), is_nesterov, is_coupled and bool(group["weight_decay"]))
