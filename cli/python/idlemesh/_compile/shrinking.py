"""Makes a call cheap enough to run on the client's CPU: a smaller batch, a plain optimizer, and float32 matmuls."""

import functools
import math
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from typing import Any

import torch
from torch.utils import _pytree as pytree

from .._capture.function import Batch
from .._capture.objects import parameters_of
from .._capture.recording import Recording, arguments
from .._capture.signatures import without_shape_errors
from .._ops.aten import HALVES, aten

_ROWS = 2  # Batch norm needs more than one.
_LENGTH = 32
_LEARNING_RATE = 0.1  # The change of a weight must stand out from its rounding.
_MAX_WIDENED = 1 << 21  # At most this many elements of a weight are converted to float32 at a time.
_MATMULS = (aten.mm, aten.addmm, aten.bmm, aten.baddbmm, aten.convolution, aten.convolution_backward)

_Axis = tuple[int, int]  # An axis is given by its tensor's position in the batch, and its own position in that tensor.


def matmul_flop(recording: Recording) -> int:
    """Returns a lower bound of a call's work: that of its matmuls, and of its convolutions in the forward pass."""
    total = 0
    for call in recording.calls:
        kind = call.op.overloadpacket
        if kind not in _MATMULS or kind is aten.convolution_backward or call.op._overloadname != "default":
            continue
        shapes, _ = arguments(call, lambda number: recording.layouts[number].shape, int)
        depth = math.prod(shapes[1][1:]) if kind is aten.convolution else shapes[-1][-2]
        total += 2 * depth * math.prod(recording.layouts[call.results[0] or 0].shape)
    return total


def shrunk(batch: Batch, accepts: Callable[[Batch], bool]) -> Batch:
    """Cuts a batch to few rows, and its long axes to their start, as far as a function accepts that.

    Axes of equal size are cut together, as tokens and their mask must be.
    """
    sizes = {(i, axis): size for i, x in enumerate(batch.tensors) for axis, size in enumerate(x.shape)}
    rows = next(iter(sizes.values()), 0)
    attempts = [(tuple(axis for axis in sizes if axis[1] == 0 and sizes[axis] == rows), _ROWS)]
    for size in sorted(set(sizes.values()), reverse=True):
        equal = tuple(axis for axis in sizes if sizes[axis] == size)
        lengths = tuple((i, axis) for i, axis in equal if not _holds_features(batch.tensors[i], axis))
        attempts += [(lengths, _LENGTH), (equal, _LENGTH)]
    with without_shape_errors():
        for axes, size in dict.fromkeys(attempts):
            smaller = _cut(batch, axes, size)
            if smaller.sizes() != batch.sizes() and accepts(smaller):
                batch = smaller
    return batch


def _holds_features(x: torch.Tensor, axis: int) -> bool:
    """Guesses whether the weights fix the size of an axis: the channels of an image, or else the last one."""
    return x.is_floating_point() and axis == (1 if x.dim() > 3 else x.dim() - 1)


def _cut(batch: Batch, axes: Sequence[_Axis], size: int) -> Batch:
    tensors = list(batch.tensors)
    for i, axis in axes:
        tensors[i] = tensors[i].narrow(axis, 0, min(size, tensors[i].shape[axis])).clone()
    return replace(batch, tensors=tensors)


@contextmanager
def plain_descent(optimizers: Iterable[torch.optim.Optimizer]) -> Iterator[None]:
    """Makes optimizers take plain gradient steps, since their own time and memory do not shrink with the batch."""
    with ExitStack() as undo:
        for optimizer in optimizers:
            attributes = vars(optimizer)
            # A scheduler warns unless the method has the attributes of its own wrapper, and _opt_called is set.
            step = functools.update_wrapper(functools.partial(_descend, optimizer), optimizer.step)
            for name, value in {"step": step, "_opt_called": True}.items():
                if name in attributes:
                    undo.callback(attributes.__setitem__, name, attributes[name])
                else:
                    undo.callback(attributes.pop, name)
                attributes[name] = value
        yield


def _descend(optimizer: torch.optim.Optimizer, closure: Callable[[], Any] | None = None) -> Any:
    with torch.enable_grad():
        loss = closure() if closure else None
    with torch.no_grad():
        for parameter in parameters_of(optimizer):
            if parameter.grad is not None:
                parameter.sub_(parameter.grad, alpha=_LEARNING_RATE)
    return loss


def call_in_float32(op: Any, args: Sequence[Any], kwargs: Mapping[str, Any]) -> Any:
    """Calls an operator. A 16-bit matmul or convolution, which most CPUs emulate slowly, is rounded from float32."""
    if getattr(op, "overloadpacket", None) not in _MATMULS or op._overloadname != "default":
        return op(*args, **kwargs)
    dtype = args[0].dtype
    if dtype not in HALVES:
        return op(*args, **kwargs)
    if op in (aten.mm.default, aten.addmm.default) and args[-1].numel() > _MAX_WIDENED:
        return _by_columns(op, args, kwargs).to(dtype)
    results = op(*pytree.tree_map_only(torch.Tensor, torch.Tensor.float, args), **kwargs)
    return pytree.tree_map_only(torch.Tensor, lambda x: x.to(dtype), results)


def _by_columns(op: Any, args: Sequence[torch.Tensor], kwargs: Mapping[str, Any]) -> torch.Tensor:
    """Returns a matmul in float32, for which it widens only a block of the weight at a time."""
    *biases, left, weight = args
    left, width = left.float(), max(_MAX_WIDENED // len(weight), 1)
    result = left.new_empty(len(left), weight.shape[1])
    for start in range(0, weight.shape[1], width):
        columns = ..., slice(start, start + width)
        own = [bias.expand_as(result)[columns].float() for bias in biases]
        result[columns] = op(*own, left, weight[columns].float(), **kwargs)
    return result
