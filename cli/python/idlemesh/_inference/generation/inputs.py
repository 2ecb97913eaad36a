"""Makes the inputs of the steps from a request. It pads them to a few lengths, so that batches share their graphs."""

import sys
from typing import Any, NamedTuple

import torch
import torch.nn.functional as F
from torch import Tensor

from ..._base.tree import flatten
from .cache import has_only_attention, to_tree
from .request import CACHE_NAMES, UNKNOWN_LANGUAGE, Request, parameters_of

_SHORTEST = 16
# Masked padding does not change these encoders. With sparse attention it can, and only beyond the comparison's length.
_DENSE_ENCODERS = ("t5", "mt5", "umt5", "t5gemma", "bart", "mbart", "plbart", "marian", "pegasus", "m2m_100")


class Step(NamedTuple):
    """What a step needs to know besides the state."""

    mask: Tensor
    """The attention mask, which is as long as the cache and zero for the prompt's own padding. All steps share it."""
    position: Tensor
    """The position of the last token so far."""
    applies: Tensor
    """Says for each logits processor whether it applies."""
    processor_data: list[tuple[Tensor, ...]]
    per_token: dict[str, Tensor]
    """The arguments of the model that have a number for each token, such as position_ids."""


class Prompt(NamedTuple):
    """What only the prefill needs."""

    tokens: Tensor
    encoder_inputs: dict[str, Any]
    cache: dict[str, Any]
    """The empty cache as a tree under its argument's name, unless the model creates one itself."""
    detects_language: bool


def _bucket(length: int) -> int:
    """Rounds up to 16, 24, 32, 48, 64 and so on."""
    unit = 1 << max(length.bit_length() - 2, 0)
    return max(_SHORTEST, -(-length // unit) * unit)


def _padded(x: Tensor, length: int, value: int = 0) -> Tensor:
    return F.pad(x, (0, length - x.shape[-1]), value=value)


def _on_cpu(x: Any) -> Any:
    tensors, structure = flatten(x)
    return structure.fill([tensor.to("cpu", copy=True).contiguous() for tensor in tensors])


class Inputs:
    """The inputs of all steps of a request.

    A prompt is padded on the right, where causal attention cannot see it, and the new tokens overwrite that padding.
    """

    def __init__(self, model: Any, request: Request, pads: bool, least_capacity: int = 0) -> None:
        self._request, self._length = request, request.prompt.shape[1]
        self.count = request.max_length - self._length
        """The most steps that the request takes."""
        has_encoder = model.config.is_encoder_decoder
        limit = getattr(model.config.get_text_config(), "max_position_embeddings", None) or sys.maxsize
        caches = {name: request.inputs[name] for name in CACHE_NAMES if name in request.inputs}
        width = self._length
        if pads and not has_encoder and any(map(has_only_attention, caches.values())):
            width = max(width, min(_bucket(width), limit))
        wanted = width + self.count if request.counts_new_tokens else width
        self.capacity = max(min(wanted, limit), request.max_length, least_capacity)
        """The length of the cache."""

        tokens = request.prompt.long()
        encoder_inputs = request.encoder_inputs
        if pads and model.config.model_type in _DENSE_ENCODERS:
            encoder_inputs = _padded_text(encoder_inputs, limit)
        detects_language = hasattr(model, "detect_language") and UNKNOWN_LANGUAGE in tokens
        self.prompt: Prompt = _on_cpu(Prompt(_padded(tokens, width), encoder_inputs, to_tree(caches), detects_language))
        mask = request.inputs.get("decoder_attention_mask" if has_encoder else "attention_mask")
        self._mask = _padded((torch.ones_like(tokens) if mask is None else mask).long().cpu(), self.capacity, 1)
        self._per_token = {} if has_encoder else self._extend(model)

    def _extend(self, model: Any) -> dict[str, Tensor]:
        """Continues the positions and the token types to the end of the cache."""
        extended = {}
        if "position_ids" in parameters_of(model):  # transformers 4 derives the positions in each step.
            extended["position_ids"] = (self._mask.cumsum(1) - 1).masked_fill(self._mask == 0, 1)
        offsets = torch.arange(1, self.capacity - self._length + 1)
        for name, increment in (("position_ids", 1), ("token_type_ids", 0)):
            if name in self._request.inputs:
                given = self._request.inputs[name].cpu()
                extended[name] = torch.cat([given, given[..., -1:] + increment * offsets], -1)
        return extended

    def step(self, number: int) -> Step:
        """Returns the inputs of a step. Step 0 is the prefill."""
        length = self._length + number
        columns = slice(length - 1, length) if number else slice(self.prompt.tokens.shape[1])
        applies = torch.tensor(
            [length in processor.lengths for processor in self._request.processors], dtype=torch.bool
        )
        per_token = {name: x[..., columns].contiguous() for name, x in self._per_token.items()}
        return Step(
            self._mask, torch.tensor(length - 1), applies, [x.data for x in self._request.processors], per_token
        )


def _padded_text(inputs: dict[str, Any], limit: int) -> dict[str, Any]:
    """Pads an encoder's inputs if they are tokens with a mask."""
    names = {name for name, x in inputs.items() if isinstance(x, Tensor)}
    if names != {"input_ids", "attention_mask"}:
        return inputs
    length = inputs["input_ids"].shape[1]
    return inputs | {name: _padded(inputs[name], max(length, min(_bucket(length), limit))) for name in names}
