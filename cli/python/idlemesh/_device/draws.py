"""Draws random numbers such that a seed gives the same ones wherever a tensor's elements are.

PyTorch draws them on the client, from the generator of the named device. Two kinds of the GPU's numbers would be too
large to upload in every step, and come from the runner's generator: the masks of dropout, and the samples from a large
vocabulary. The CPU's masks must be those that an ordinary tensor gets, so large ones are uploaded as bits.
"""

import math
from collections.abc import Callable, Sequence
from typing import Any

import numpy as np
import torch
from torch import Tensor

from .._capture.drawing import call_drawing_from, generator_from, with_generator
from .._capture.signatures import draw_seed
from .._ops.aten import aten, bind, tensors_in
from .dispatcher import Dispatcher, can_move
from .generators import generator_of
from .names import CPU, GPU, named
from .tensor import DeviceTensor, with_device

_MIN_VOCABULARY = 1 << 12
_MIN_PACKED = 1 << 14  # A mask with at least this many elements is uploaded as bits.
_WORD_BITS = 16  # One float carries up to this many bits of a mask.
_DROPOUT = (aten.bernoulli_.float, aten.native_dropout.default)
# These operators read only the layout of their first operand.
_FILLS = (aten.cauchy_, aten.exponential_, aten.geometric_, aten.log_normal_, aten.normal_, aten.random_, aten.uniform_)
_LIKES = (aten.rand_like, aten.randint_like, aten.randn_like)


class Draws:
    """Handles the random calls of a dispatcher, with which it registers when it is created."""

    def __init__(self, dispatcher: Dispatcher) -> None:
        self._dispatcher = dispatcher
        dispatcher.draw = self._draw

    def _draw(self, op: Any, args: Sequence[Any], kwargs: dict[str, Any], device: torch.device) -> Any:
        """Runs a random call of a named device. Its operands may be on the mesh or on the host."""
        with torch._C.DisableTorchFunction():
            on_mesh = [x for x in tensors_in([args, *kwargs.values()]) if isinstance(x, DeviceTensor)]
            is_large = op in _DROPOUT or op is aten.multinomial.default and args[0].shape[-1:] >= (_MIN_VOCABULARY,)
            is_repeated = bool(on_mesh) and self._dispatcher.is_generating
            if (is_large and device is GPU or is_repeated) and self._dispatcher.has_mesh:
                return self._on_runner(op, args, kwargs, device, is_on_mesh=bool(on_mesh))
            if on_mesh:
                return self._on_client(op, args, kwargs, device, on_mesh)
            return call_drawing_from(generator_of(device), op, args, kwargs)

    def _on_runner(
        self, op: Any, args: Sequence[Any], kwargs: dict[str, Any], device: torch.device, is_on_mesh: bool
    ) -> Any:
        """Queues a call with a seed from PyTorch's generator.

        torch.manual_seed, a restored generator state and activation checkpointing then repeat the runner's numbers too.
        """
        options = dict(kwargs)
        seed = draw_seed(options.pop("generator", None) or generator_of(device))
        if is_on_mesh:
            return self._dispatcher.call(op, args, options, seed=seed)
        first, *rest = args
        if not can_move(first):
            return call_drawing_from(generator_from(seed), op, args, options)
        moved = self._dispatcher.move(first.clone(), device)
        result = self._dispatcher.call(op, (moved, *rest), options, seed=seed)
        return first.copy_(self._dispatcher.read(moved)) if result is moved else result

    def _on_client(
        self, op: Any, args: Sequence[Any], kwargs: dict[str, Any], device: torch.device, on_mesh: list[DeviceTensor]
    ) -> Any:
        """Gives PyTorch's numbers to a call on the mesh, without a wait if they do not depend on its operands."""
        generator = generator_of(device)
        args, kwargs = with_generator(generator, op, args, kwargs)
        first, *rest = args
        packet = op.overloadpacket
        if op is aten.bernoulli_.float:
            return first.copy_(self._uploaded_mask(op(_host_like(first), *rest, **kwargs)))
        if (packet in _FILLS or packet in _LIKES) and len(on_mesh) == 1 and on_mesh[0] is first:
            options = {**kwargs, "device": CPU} if named(kwargs.get("device")) is GPU else kwargs
            drawn = call_drawing_from(generator, op, [_host_like(first), *rest], options)
            return first.copy_(drawn) if packet in _FILLS else with_device(drawn, device)
        formula = _FORMULAS.get(op)
        is_plain = all(x.dtype is torch.float32 and x.numel() for x in tensors_in(args))
        result = formula(*bind(op, args, kwargs).values()) if formula is not None and is_plain else None
        if result is None:
            reason = "its random numbers depend on its operands"
            return self._dispatcher.run_on_client(op, args, kwargs, reason, generator)
        return result

    def _uploaded_mask(self, mask: Tensor) -> Tensor:
        """Returns a tensor with a mask's zeros and ones. A large mask is packed here, and unpacked on the mesh."""
        if mask.numel() < _MIN_PACKED:
            return mask
        # A padded last word would make the size a rounded quotient, and each length of a batch would need a graph.
        bits = math.gcd(mask.numel(), _WORD_BITS)
        flags = mask.bool().reshape(-1, bits).numpy()
        if bits < _WORD_BITS:
            flags = np.pad(flags, ((0, 0), (0, _WORD_BITS - bits)))
        words = torch.tensor(np.packbits(flags, bitorder="little").view("<u2").astype(np.float32), device=CPU)
        scales = torch.tensor([0.5**bit for bit in range(bits)], dtype=torch.float32, device=CPU)
        shifted = self._dispatcher.move(words, CPU).view(-1, 1) * scales
        return (shifted.floor() - (shifted * 0.5).floor() * 2).view(mask.shape)


def _host_like(tensor: Tensor) -> Tensor:
    return torch.empty_strided(tensor.shape, tensor.stride(), dtype=tensor.dtype)


# Each of these formulas consumes the same random numbers as PyTorch's kernel for the CPU. It returns None for arguments
# that it leaves to that kernel. The dispatcher checks the operands' elements.


def _bernoulli(probabilities: Tensor, generator: torch.Generator | None) -> Tensor | None:
    if not probabilities.is_contiguous():
        return None
    return (probabilities > torch.rand(probabilities.shape, generator=generator)).float()


def _multinomial(weights: Tensor, count: int, replacement: bool, generator: torch.Generator | None) -> Tensor | None:
    if weights.dim() not in (1, 2) or not 0 < count <= weights.shape[-1] or replacement and count > 1:
        return None
    scores = weights / torch.empty_like(_host_like(weights)).exponential_(generator=generator)
    return scores.argmax(-1, keepdim=True) if count == 1 else scores.topk(count).indices


def _normal(mean: Tensor | float, std: Tensor | float, generator: torch.Generator | None) -> Tensor | None:
    operands = list(tensors_in([mean, std]))
    if not all(x.is_contiguous() for x in operands):
        return None
    noise = torch.empty(torch.broadcast_shapes(*(x.shape for x in operands)))
    if not isinstance(std, Tensor):
        return noise.normal_(0, std, generator=generator) + mean
    return noise.normal_(generator=generator) * std + mean


_FORMULAS: dict[Any, Callable[..., Tensor | None]] = {
    aten.bernoulli.default: _bernoulli,
    aten.multinomial.default: _multinomial,
    **dict.fromkeys((aten.normal.Tensor_float, aten.normal.float_Tensor, aten.normal.Tensor_Tensor), _normal),
}
