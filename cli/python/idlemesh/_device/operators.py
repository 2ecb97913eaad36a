"""Rewrites a few operators into calls with the same results, because they would otherwise wait or be slow."""

import functools
import math
from collections.abc import Sequence
from typing import Any, cast

import torch
from torch.optim.adam import _single_tensor_adam

from .._base.interrupts import deferring_interrupt
from .._base.source import Location, describe, here
from .._capture.fused_optimizers import ADAMW_STEP, ROW_LENGTH, adamw_hyperparameters
from .._capture.placeholder import Layout
from .._ops.aten import aten, bind
from .._ops.checks import ASSERTIONS, failure_of_assertion, failure_of_test
from .._ops.cross_entropy import CROSS_ENTROPY
from .buffers import Buffer, Zeros
from .dispatcher import Dispatcher
from .tensor import DeviceTensor

_PUTS = (aten.index_put.default, aten.index_put_.default, aten._index_put_impl_.default)
_LOSSES = (aten.nll_loss_forward.default, aten.nll_loss2d_forward.default, CROSS_ENTROPY)
_MIN_TERMS = 4
_MAX_TERM_ELEMENTS = 256
_ADAMS = (aten._fused_adam_, aten._fused_adamw_)


class Operators:
    """Registers its handlers with a dispatcher when it is created."""

    def __init__(self, dispatcher: Dispatcher) -> None:
        self._dispatcher = dispatcher
        self._term_counts: dict[Location, int | None] = {}  # None marks a line at which the count has varied.
        dispatcher.handlers |= dict.fromkeys((aten.cat.default, aten.stack.default), self._join)
        dispatcher.handlers |= dict.fromkeys((aten.index.Tensor, *_PUTS), self._index)
        dispatcher.handlers |= {getattr(op, name): self._adam for op in _ADAMS for name in ("default", "tensor_lr")}
        dispatcher.handlers |= dict.fromkeys(ASSERTIONS, self._assert)
        dispatcher.handlers |= dict.fromkeys(_LOSSES, self._loss)
        dispatcher.handlers[aten.embedding.default] = self._embedding
        dispatcher.handlers[aten._is_all_true.default] = self._is_all_true
        dispatcher.handlers[aten._is_any_true.default] = lambda _, args, __: aten.any.default(args[0])
        dispatcher.handlers[aten.masked_select.default] = self._masked_select
        dispatcher.handlers[aten.native_layer_norm.default] = self._layer_norm
        dispatcher.handlers[aten.native_layer_norm_backward.default] = self._layer_norm_backward

    def _assert(self, op: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> None:
        if args[0].numel() == 1:
            self._dispatcher.require(args[0], failure_of_assertion(args))
        else:
            self._dispatcher.run_on_client(op, args, kwargs, None)  # PyTorch raises its error.

    def _is_all_true(self, op: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> torch.Tensor:
        self._dispatcher.require(args[0], failure_of_test())
        with self._dispatcher.outside_script():
            return torch.tensor(True)

    def _join(self, op: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
        """Joins the small terms of a loss on the client if their number varies, as over the steps of an episode.

        That costs at most one wait, whereas each number of operands would need a graph of its own.
        """
        terms = args[0]
        if len(terms) >= _MIN_TERMS and self._dispatcher.step.has_begun and not self._dispatcher.step.model_depth:
            with torch._C.DisableTorchFunction():
                is_loss = all(x.requires_grad and x.numel() <= _MAX_TERM_ELEMENTS for x in terms)
            if is_loss and self._term_counts.setdefault(here(), len(terms)) != len(terms):
                self._term_counts[here()] = None
                return self._dispatcher.run_on_client(op, args, kwargs, None)
        return self._dispatcher.call(op, args, kwargs)

    def _loss(self, op: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
        """Raises PyTorch's error for a bad label that the client has, before the script can go on with its step."""
        logits, labels = args[:2]
        ignored = args[2] if op is CROSS_ENTROPY else bind(op, args, kwargs)["ignore_index"]
        classes = logits.shape[min(logits.dim(), 2) - 1] if logits.dim() else 1
        for label in self._out_of_range(labels, classes):
            if label != ignored:
                error = IndexError(f"Target {label} is out of bounds.")
                error.add_note(f"the label is out of range for {classes} classes{describe(here())}")
                raise error
        return self._dispatcher.call(op, args, kwargs)

    def _embedding(self, op: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
        table, indices = args[:2]
        if table.dim() and self._out_of_range(indices, table.shape[0]):
            raise IndexError("index out of range in self")
        return self._dispatcher.call(op, args, kwargs)

    def _out_of_range(self, indices: torch.Tensor, size: int) -> list[int]:
        """Returns the distinct indices that are negative or too large, or none if only the device has them."""
        if isinstance(indices, DeviceTensor) and indices._value.buffer.mirror is None:
            return []
        with self._dispatcher.outside_script():
            if indices.dtype not in (torch.int32, torch.int64) or not torch._C._has_storage(indices):
                return []
            elements = self._on_host(indices).numpy()
            return list(dict.fromkeys(elements[(elements < 0) | (elements >= size)].tolist()))

    def _index(self, op: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
        """Indexes with a boolean mask, whose result has a shape that depends on the mask's elements.

        Only the mask is downloaded, and is replaced by the positions that it selects. The indexed tensor stays on the
        device.
        """
        x, indices, *rest = args
        masks = [i for i in indices if i is not None and i.dtype in (torch.bool, torch.uint8)]
        if not masks or op in _PUTS and not rest[0].dim():  # One number can fill a mask without a wait.
            return self._dispatcher.call(op, args, kwargs)
        with torch._C.DisableTorchFunction():
            positions: list[torch.Tensor | None] = []
            for index in indices:
                if not any(index is mask for mask in masks):
                    positions.append(index)
                elif index.dim() and index.shape == x.shape[len(positions) :][: index.dim()]:
                    positions += self._on_host(index).nonzero().unbind(1)
                else:
                    return self._dispatcher.run_on_client(op, args, kwargs, None)  # PyTorch raises its error.
            return op(x, positions, *rest, **kwargs)

    def _masked_select(self, op: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
        x, mask = args
        if mask.dtype is not torch.bool or mask.shape != x.shape or not x.dim():
            return self._dispatcher.run_on_client(op, args, kwargs, None)
        return self._index(aten.index.Tensor, (x, [mask]), {})

    def _on_host(self, tensor: torch.Tensor) -> torch.Tensor:
        return self._dispatcher.read(tensor) if isinstance(tensor, DeviceTensor) else tensor

    def _layer_norm(self, op: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
        results = self._dispatcher.call(op, args, kwargs)
        if isinstance(results[1], DeviceTensor):
            results[1]._owner.epsilon = args[4]
        return results

    def _layer_norm_backward(self, op: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
        """Queues the gradient of a layer norm.

        The runner takes epsilon from the forward call, which must be in the same graph. If a wait has already sent that
        call, it is queued once more.
        """
        gradient, x, shape, mean, rstd, *rest = args
        epsilon = getattr(getattr(mean, "_owner", None), "epsilon", None)
        if epsilon is not None and self._dispatcher.is_stored(mean):
            _, mean, rstd = self._dispatcher.call(aten.native_layer_norm.default, (x, shape, *rest[:2], epsilon), {})
        return self._dispatcher.call(op, (gradient, x, shape, mean, rstd, *rest), kwargs)

    def _adam(self, op: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> None:
        """Handles PyTorch's fused Adam and AdamW by queueing the runner's kernel for each parameter.

        The counts of steps stay on the host, which computes the bias corrections from them.
        """
        given = bind(op, args, kwargs)
        if given["grad_scale"] is not None or given["found_inf"] is not None:
            self._dispatcher.run_on_client(op, args, kwargs, "the mesh does not scale gradients")
            return
        is_decoupled = op.overloadpacket is aten._fused_adamw_
        rows: dict[float, DeviceTensor] = {}
        # The kernel works in place, so an interrupt must not separate it from the copies that follow it.
        with torch._C.DisableTorchFunction(), deferring_interrupt(is_breakable=False):
            operands = zip(*(given[name] for name in ("self", "grads", "exp_avgs", "exp_avg_sqs", "state_steps")))
            for i, (parameter, gradient, first, second, count) in enumerate(operands):
                state = None if given["amsgrad"] else self._stacked(parameter, first, second)
                if state is None:
                    _plain_adam(given, i, is_decoupled)
                    continue
                step = float(count)
                if step not in rows:
                    rows[step] = self._dispatcher.copy_of(_adam_row(given, step, is_decoupled))
                if given["maximize"]:
                    gradient = -gradient
                if given["weight_decay"] and not is_decoupled:
                    gradient = gradient.add(parameter, alpha=given["weight_decay"])
                # Lowering removes clones, so updating the result of a queued clone in place would overwrite its source.
                # Only inputs of the graph are updated in place.
                in_place = self._is_graph_input(parameter) and self._is_graph_input(state)
                results = self._dispatcher.call(ADAMW_STEP, (parameter, gradient, rows[step], state, in_place), {})
                for target, result in zip((parameter, state), results):
                    self._dispatcher.call(aten.copy_.default, (target, result), {})

    def _is_graph_input(self, tensor: DeviceTensor) -> bool:
        return tensor._value.buffer.upload is not None or self._dispatcher.is_stored(tensor)

    def _stacked(self, parameter: Any, first: Any, second: Any) -> DeviceTensor | None:
        """Returns Adam's two moments stacked in one tensor, as the kernel takes them, or None if that is impossible.

        At the first step, the optimizer's own two tensors are turned into views of the stacked one.
        """
        if not all(isinstance(x, DeviceTensor) for x in (parameter, first, second)) or not parameter.numel():
            return None
        shape, _, _, dtype = parameter._value.layout
        layout = _layout_of_moments(shape, dtype)
        if parameter._value.parent is not None:
            return None
        whole = first._value.parent
        if whole is not None and whole is second._value.parent and whole.parent is None and whole.layout == layout:
            offsets = first._value.layout.offset, second._value.layout.offset
            return self._dispatcher.whole(first) if offsets == (0, math.prod(shape)) else None
        if not all(self._dispatcher.is_only_name(x) for x in (first, second)):
            return None
        if all(_is_zeros(x._value.buffer) for x in (first, second)):
            state = self._dispatcher.zeros(layout, first._value.buffer.device)
        else:
            state = cast(DeviceTensor, torch.stack([first, second]).clone(memory_format=torch.contiguous_format))
        for i, moment in enumerate((first, second)):
            moment.rebind(self._dispatcher.call(aten.select.int, (state, 0, i), {}))
        return state


@functools.lru_cache(maxsize=1024)  # Each step asks for this layout for every parameter.
def _layout_of_moments(shape: tuple[int, ...], dtype: torch.dtype) -> Layout:
    return Layout.of_shape((2, *shape), dtype)


def _is_zeros(buffer: Buffer) -> bool:
    return buffer.upload is Zeros.ZEROS and not buffer.is_written


def _adam_row(given: dict[str, Any], step: float, is_decoupled: bool) -> torch.Tensor:
    decay = given["weight_decay"] if is_decoupled else 0
    numbers = adamw_hyperparameters(float(given["lr"]), given["beta1"], given["beta2"], given["eps"], decay, step)
    return torch.tensor(numbers + [0] * (ROW_LENGTH - len(numbers)), dtype=torch.float32)


def _plain_adam(given: dict[str, Any], i: int, is_decoupled: bool) -> None:
    """Updates one parameter with PyTorch's unfused formula, which counts the step itself."""
    tensors = [given[name][i : i + 1] for name in ("self", "grads", "exp_avgs", "exp_avg_sqs", "max_exp_avg_sqs")]
    options = {name: given[name] for name in ("amsgrad", "beta1", "beta2", "lr", "weight_decay", "eps", "maximize")}
    options |= {"has_complex": False, "capturable": False, "differentiable": False}
    if "decoupled_weight_decay" in _single_tensor_adam.__code__.co_varnames:
        options["decoupled_weight_decay"] = is_decoupled
    elif is_decoupled:  # Older versions have another function for AdamW.
        tensors[0][0].mul_(1 - given["lr"] * options["weight_decay"])
        options["weight_decay"] = 0
    arguments: list[Any] = [*tensors, [given["state_steps"][i] - 1], None, None]
    _single_tensor_adam(*arguments, **options)
