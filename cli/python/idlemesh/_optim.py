"""Maps PyTorch's optimizers to the runner's kernels."""

from collections.abc import Mapping
from typing import Any

import numpy as np
import torch

from . import _onnx as onnx
from ._encode import Encoded
from ._errors import InvalidInput, Unsupported
from ._program import Program, value_name
from ._tree import Array, to_numpy

HYPERPARAMETERS = "hyperparameters"  # the input with two rows for each of Optimizer.rows
_L2 = 7  # the column with a weight decay that the kernel cannot apply


def state_name(parameter: str) -> str:
    """Returns the name of the variable with a parameter's momentum, or with both of Adam's moments."""
    return parameter + " (optimizer)"


def _row(program: Program, number: int, output: str) -> bytes:
    return onnx.node("Gather", [HYPERPARAMETERS, program.constants.number(number)], [output])


class Optimizer:
    """An SGD, Adam or AdamW optimizer of a module's parameters."""

    def __init__(self, optimizer: torch.optim.Optimizer, model: torch.nn.Module) -> None:
        if type(optimizer) not in (torch.optim.SGD, torch.optim.Adam, torch.optim.AdamW):
            raise Unsupported(f"the mesh has the optimizers SGD, Adam and AdamW, not {type(optimizer).__name__}")
        self.optimizer, self.is_adam = optimizer, type(optimizer) is not torch.optim.SGD
        if optimizer._optimizer_step_pre_hooks or optimizer._optimizer_step_post_hooks:
            raise Unsupported("the optimizer's step hooks cannot run on the mesh")
        names = {parameter: name for name, parameter in model.named_parameters()}
        self.parameters: dict[str, torch.nn.Parameter] = {}
        # Parameters share a row of hyperparameters if they have the same group and the same number of earlier steps.
        self.rows: list[tuple[int, int]] = []
        self._row_of: dict[str, int] = {}
        self._updated: set[str] | None = None
        for number, group in enumerate(optimizer.param_groups):
            for option in ("dampening", "amsgrad", "maximize"):
                if group.get(option):
                    raise Unsupported(f"the optimizer's option {option} is not supported")
            for parameter in (p for p in group["params"] if p.requires_grad):
                if parameter not in names:
                    raise InvalidInput("the optimizer has a parameter that is not the model's")
                if parameter._backward_hooks or parameter._post_accumulate_grad_hooks:
                    raise Unsupported(f"the gradient hooks of {names[parameter]} cannot run on the mesh")
                row = number, int(optimizer.state.get(parameter, {}).get("step", 0))
                self.rows += [] if row in self.rows else [row]
                self.parameters[names[parameter]], self._row_of[names[parameter]] = parameter, self.rows.index(row)
        if not self.parameters:
            raise InvalidInput("no parameter of the optimizer requires a gradient")

    def _group(self, name: str) -> dict[str, Any]:
        return self.optimizer.param_groups[self.rows[self._row_of[name]][0]]

    def _decoupled(self, group: Mapping[str, Any]) -> bool:
        return type(self.optimizer) is torch.optim.AdamW or bool(group.get("decoupled_weight_decay"))

    def hyperparameters(self, step: int) -> Array:
        """Returns the rows for a step of this run, counted from 1, from the optimizer's current settings."""
        table = np.zeros((2 * len(self.rows), _L2 + 1), np.float32)
        for row, lookahead, (number, earlier) in zip(table[::2], table[1::2], self.rows):
            group = self.optimizer.param_groups[number]
            rate, decay = float(group["lr"]), group["weight_decay"]
            if group.get("nesterov"):  # Its step, rate * (momentum * buffer + gradient), is two calls of the kernel.
                row[0], row[1], row[_L2], lookahead[0] = rate * group["momentum"], group["momentum"], decay, rate
                continue
            if not self.is_adam:
                row[:3] = rate, group["momentum"], decay
                continue
            first, second = map(float, group["betas"])
            corrections = 1 - first ** (earlier + step), 1 - second ** (earlier + step)
            decoupled, l2 = (decay, 0) if self._decoupled(group) else (0, decay)
            row[:] = rate, first, second, group["eps"], decoupled, *corrections, l2
        return table

    def _add_state(self, program: Program, name: str) -> str:
        """Returns the graph's name for a parameter's state, which is empty for SGD without momentum."""
        parameter, state = self.parameters[name], self.optimizer.state.get(self.parameters[name], {})
        keys = ["exp_avg", "exp_avg_sq"] if self.is_adam else ["momentum_buffer"]
        if not self.is_adam and not self._group(name)["momentum"]:
            return ""
        if state.get(keys[0]) is None:
            program.add_variable(state_name(name), [len(keys), *parameter.shape])
        elif state_name(name) not in program.variables:
            program.add_variable(state_name(name), np.stack([to_numpy(state[key]) for key in keys]))
        return value_name(state_name(name))

    def add_updates(self, program: Program, variant: Encoded, loss: str, gradients: Mapping[str, str]) -> str:
        """Appends an update for each gradient to a variant, and returns the name of the loss after them."""
        if self.is_adam and self._updated not in (None, set(gradients)):
            raise Unsupported("Adam counts steps for each parameter, so all batches must reach the same parameters")
        self._updated = set(gradients)
        prefix = f"{len(program.variants) - 1} update "
        for name, gradient in gradients.items():
            program.add_variable(name, to_numpy(self.parameters[name]))
            group, own, row = self._group(name), prefix + name, f"{prefix}{name} row"
            variant.nodes.append(_row(program, 2 * self._row_of[name], row))
            if group["weight_decay"] and (group.get("nesterov") or self.is_adam and not self._decoupled(group)):
                variant.nodes += [
                    onnx.node("Gather", [row, program.constants.number(_L2)], [own + " l2"]),
                    onnx.node("Mul", [value_name(name), own + " l2"], [own + " decay"]),
                    onnx.node("Add", [own + " decay", gradient], [own + " gradient"]),
                ]
                gradient = own + " gradient"
            inputs = [loss, value_name(name), gradient, row, self._add_state(program, name)]
            variant.nodes.append(onnx.node("idlemesh.AdamW" if self.is_adam else "idlemesh.SGD", inputs, [loss := own]))
            if group.get("nesterov"):
                variant.nodes += [
                    _row(program, 2 * self._row_of[name] + 1, row := own + " lookahead row"),
                    onnx.node("idlemesh.SGD", [loss, value_name(name), gradient, row], [loss := own + " lookahead"]),
                ]
        return loss

    def load(self, name: str, state: torch.Tensor, steps: int) -> None:
        """Stores a parameter's state after a run of the given number of steps."""
        parameter = self.parameters[name]
        own, state = self.optimizer.state[parameter], state.to(parameter)
        if self.is_adam:
            earlier = self.rows[self._row_of[name]][1]
            own["step"], own["exp_avg"], own["exp_avg_sq"] = torch.tensor(float(earlier + steps)), state[0], state[1]
        else:
            own["momentum_buffer"] = state[0]
