"""The prefill and the decoding step, as functions of tensors whose shapes do not change from token to token."""

from typing import Any, NamedTuple

import torch
import torch.nn.functional as F
from torch import Tensor

from ..._base.errors import Unsupported
from ..._base.tree import flatten
from .cache import fixed_layers, from_tree, has_only_attention, reserve, seek, to_tree
from .inputs import Prompt, Step
from .positions import PositionRanges
from .processors import Text, process
from .request import CACHE_NAMES, UNKNOWN_LANGUAGE, Request, parameters_of


class Decoding(NamedTuple):
    """What stays on the device from step to step."""

    tokens: Tensor
    """The tokens so far. They are floats, because the runner computes with integers off the device."""
    finished: Tensor
    """A column that is 1 for each row that has ended."""
    carried: dict[str, Any]
    """The model's arguments with the cache as a tree, and with the encoder's results."""


def prefill(model: Any, step: Step, prompt: Prompt) -> tuple[Tensor, Decoding]:
    """Returns the logits after the prompt, and the state without the token that follows from them."""
    tokens, capacity = prompt.tokens, step.mask.shape[1]
    rows, width = tokens.shape
    encoded = _encode(model, prompt.encoder_inputs, rows) if model.config.is_encoder_decoder else {}
    if prompt.detects_language:
        languages = model.detect_language(encoder_outputs=encoded["encoder_outputs"])
        tokens = torch.where(tokens == UNKNOWN_LANGUAGE, languages[:, None], tokens)
    caches = from_tree(prompt.cache)
    for cache in caches.values():
        fixed_layers(cache)
    positions, last = torch.arange(width), step.position[None]
    mask = step.mask[:, :width] * (positions <= last)
    kept = {"logits_to_keep": last} if "logits_to_keep" in parameters_of(model) else {}
    output = _forward(model, tokens, mask, positions, **step.per_token, **encoded, **caches, **kept)
    logits = output.logits if output.logits.shape[1] == 1 else output.logits.index_select(1, last)

    name = next((name for name in CACHE_NAMES if name in output), None)
    if name is None:
        raise Unsupported("it returns no KV cache")
    reserve(output[name], capacity)
    seek(output[name], 0)
    text = F.pad(tokens.float(), (0, capacity - width))
    return logits[:, 0].float(), Decoding(text, torch.zeros(rows, 1), {name: to_tree(output[name]), **encoded})


def decode(model: Any, step: Step, state: Decoding) -> tuple[Tensor, Decoding]:
    """Returns the logits after the last token, and the state with that token in the KV cache."""
    name = next(iter(state.carried))
    cache, last = from_tree(state.carried[name]), step.position[None]
    seek(cache, step.position)
    mask = step.mask
    if has_only_attention(cache):  # A recurrent layer takes the mask's last column for that of the token.
        mask = mask * (torch.arange(mask.shape[1]) <= last)
    token = state.tokens.index_select(1, last).long()
    with PositionRanges(step.position, last=mask.shape[1] - 2):
        output = _forward(model, token, mask, last, **step.per_token, **(state.carried | {name: cache}))
    seek(output[name], 0)
    carried = state.carried | {name: to_tree(output[name])}
    if _form(carried) != _form(state.carried):
        raise Unsupported(f"its {type(cache).__name__} grows or counts in Python")
    return output.logits[:, -1].float(), state._replace(carried=carried)


def append(request: Request, step: Step, logits: Tensor, state: Decoding) -> Decoding:
    """Chooses the next token of each row."""
    length = step.position + 1
    scores = process(request.processors, logits, Text(state.tokens.long(), length), step.applies, step.processor_data)
    if request.samples:  # This is the Gumbel-max trick.
        scores = scores - torch.empty_like(scores).exponential_().log()
    chosen = scores.argmax(-1, keepdim=True).float()
    if request.samples:  # Scores that are no distribution give the token NaN, which needs no wait for a check.
        chosen = chosen + scores.amax(-1, keepdim=True) * 0
    token = torch.where(state.finished > 0, request.pad_token, chosen)
    finished = state.finished
    for end in request.end_tokens:
        finished = torch.where(token == end, 1, finished)
    tokens = torch.where(torch.arange(state.tokens.shape[1]) == length, token, state.tokens)
    return Decoding(tokens, finished, state.carried)


def _form(x: Any) -> Any:
    tensors, structure = flatten(x)
    return [tensor.shape for tensor in tensors], structure


def _encode(model: Any, inputs: dict[str, Any], rows: int) -> dict[str, Any]:
    output = model.get_encoder()(**inputs)
    tensors, structure = flatten({"encoder_outputs": output, "attention_mask": inputs.get("attention_mask")})
    copies = rows // len(output[0])  # num_return_sequences repeats each row.
    encoded = structure.fill([x.repeat_interleave(copies, 0) if copies > 1 else x for x in tensors])
    return {name: x for name, x in encoded.items() if x is not None}


def _forward(model: Any, tokens: Tensor, mask: Tensor, positions: Tensor, **arguments: Any) -> Any:
    prefix = "decoder_" if model.config.is_encoder_decoder else ""
    optional = {prefix + "attention_mask": mask, "cache_position": positions}
    arguments |= {name: x for name, x in optional.items() if name in parameters_of(model)}
    return model(**{prefix + "input_ids": tokens}, **arguments, use_cache=True, return_dict=True)
