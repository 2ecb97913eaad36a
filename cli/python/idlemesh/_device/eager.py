"""Runs queued calls with PyTorch on the client."""

from collections.abc import Callable, Container, Sequence
from typing import Any

import torch

from .._capture.drawing import call_drawing_from, generator_from
from .._capture.recording import arguments, flattened
from .._ops.aten import aten
from .buffers import Buffer, Entry, Weight, Zeros


def pending_elements(buffer: Buffer) -> torch.Tensor | None:
    """Returns the elements that a buffer has before the queue runs, unless only the device has them."""
    if isinstance(buffer.upload, Zeros):
        return buffer.layout.empty().zero_()
    return buffer.upload.elements if isinstance(buffer.upload, Weight) else buffer.upload


def laid_out(elements: torch.Tensor, buffer: Buffer) -> torch.Tensor:
    """Returns the elements with the type and the strides for which the buffer's views were made."""
    shape, stride, offset, dtype = buffer.layout
    if (elements.shape, elements.stride(), 0, elements.dtype) == (shape, stride, offset, dtype):
        return elements
    return buffer.layout.empty().copy_(elements.reshape(shape) if elements.numel() else torch.empty(shape))


def evaluate(
    entries: Sequence[Entry], initial: Callable[[Buffer], torch.Tensor], wanted: Container[Buffer]
) -> dict[Buffer, torch.Tensor]:
    """Runs entries with PyTorch, and returns the final elements of the wanted buffers that they use.

    The function initial gives the elements of a buffer before the entries, which are not changed.
    """
    written = {entry.operands[i].buffer for entry in entries for i in entry.signature.written}
    last_uses = {value.buffer: entry for entry in entries for value in (*entry.operands, *entry.results)}
    elements: dict[Buffer, torch.Tensor] = {}
    for entry in entries:
        for buffer in (value.buffer for value in entry.operands):
            if buffer not in elements:
                elements[buffer] = initial(buffer).clone() if buffer in written else initial(buffer)
        signature = entry.signature
        operands = [value.within(elements[value.buffer]) for value in entry.operands]
        args, kwargs = arguments(signature.call, operands.__getitem__, entry.scalars.__getitem__)
        if signature.op is aten._ctc_loss_backward.Tensor:
            args = _with_ctc_table(*args)
        results = flattened(call_drawing_from(generator_from(entry.seed), signature.op, args, kwargs))
        if "empty" in signature.op.__name__:  # The runner fills a new tensor with zeros.
            results[0].zero_()
        created = (result for result, layout in zip(results, signature.created) if layout is not None)
        for value, result in zip(entry.results, created):
            buffer = value.buffer
            # The meta function may promise a result that the real operator leaves out.
            is_missing = result is None or result.numel() != buffer.layout.empty().numel()
            elements[buffer] = buffer.layout.empty().zero_() if is_missing else laid_out(result, buffer)
        for buffer in (value.buffer for value in (*entry.operands, *entry.results)):
            if last_uses[buffer] is entry and buffer not in wanted:
                elements.pop(buffer, None)
    return elements


def _with_ctc_table(gradient: torch.Tensor, *args: Any) -> list[Any]:
    """Repeats the forward pass of the CTC loss, whose table the mesh leaves out. PyTorch's kernel would overrun it."""
    operands, options = args[:4], args[6:]
    return [gradient, *operands, *aten._ctc_loss.Tensor(*operands, *options), *options]
