"""Compares the first logits of the steps with those of the model's own generate, on a small part of a batch.

The steps call the model otherwise than generate does: with padding, and with a cache of a fixed length. A model whose
code assumes anything else would give wrong tokens without an error.
"""

import copy
import math
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

import torch
import transformers
from torch import Tensor

from ..._base.errors import Unsupported
from ..._capture.environment import compiling
from .cache import fixed_layers, from_tree, to_tree
from .inputs import Inputs, Step
from .request import language_model, prepare
from .steps import Decoding, decode, prefill

_ROWS, _TOKENS, _STEPS = 2, 11, 3
_TOLERANCE, _16_BIT_TOLERANCE = 1e-3, 0.1  # These tolerances are fractions of the norm of a row's logits.
_NOISE = 1000  # A single value of this size shows among thousands of others.
_PER_TOKEN = ("inputs", "input_ids", "attention_mask", "position_ids", "token_type_ids")


class _Enough(Exception):
    """Ends the model's own loop."""


def _shrunk(arguments: Mapping[str, Any], has_encoder: bool) -> dict[str, Any]:
    """Returns the arguments of generate for the first few rows of a batch, on the CPU.

    A text is also cut to a few tokens, and its mask gets one position of padding.
    """
    small = dict(arguments)
    is_text = not any(isinstance(x, Tensor) and x.is_floating_point() for x in arguments.values())
    for name, x in arguments.items():
        if isinstance(x, Tensor):
            small[name] = (x[:_ROWS] if x.dim() > 1 else x).to("cpu", copy=True)
            if is_text and name in _PER_TOKEN:
                small[name] = small[name][:, :_TOKENS] if has_encoder else small[name][:, -_TOKENS:]
        elif name in ("language", "decoder_start_token_id") and isinstance(x, (list, tuple)):
            small[name] = x[:_ROWS]
    mask = small.get("attention_mask")
    if is_text and mask is not None and mask.shape[1] > 1:  # Later batches may have padding even if this one has none.
        mask.fill_(1)
        mask[-1, -1 if has_encoder else 0] = 0
    return small


class Reference:
    """The first few steps of the model's own decoding loop, with their logits."""

    def __init__(self, model: Any, arguments: Mapping[str, Any]) -> None:
        self._model = language_model(model)
        arguments = _shrunk(arguments, self._model.config.is_encoder_decoder)
        self._request = prepare(model, arguments)
        self._steps: list[tuple[Tensor, Tensor]] = []  # Each pair has the tokens so far, and the logits after them.
        self._logits = Tensor()
        arguments["logits_processor"] = transformers.LogitsProcessorList([self._note_step])
        with suppress(_Enough), self._model.register_forward_hook(self._note_logits):
            model.generate(**arguments)

    def _note_logits(self, model: Any, inputs: Any, output: Any) -> None:
        self._logits = output.logits[:, -1].to(torch.float32, copy=True)

    def _note_step(self, input_ids: Tensor, scores: Tensor) -> Tensor:
        self._steps.append((input_ids, self._logits))
        if len(self._steps) == min(_STEPS, self._request.max_length - self._request.prompt.shape[1]):
            raise _Enough
        is_end = torch.isin(torch.arange(scores.shape[1]), torch.tensor(self._request.end_tokens))
        return self._logits.masked_fill(is_end, -math.inf)

    def compare(self, pads: bool, capacity: int) -> None:
        """Raises Unsupported unless the steps agree with the loop."""
        model = self._model
        inputs = Inputs(model, self._request, pads, capacity)
        is_16_bit = any(x.element_size() < 4 for x in model.parameters())
        tolerance = _16_BIT_TOLERANCE if is_16_bit else _TOLERANCE
        with torch.no_grad(), compiling(True):
            logits, state = prefill(model, inputs.step(0), inputs.prompt)
            for number, (tokens, expected) in enumerate(self._steps):
                if number:
                    state.tokens[:, : tokens.shape[1]] = tokens
                    logits, state = decode(model, inputs.step(number), state)
                if not _agree(logits, expected, tolerance):
                    advice = "; call model.eval()" if model.training else ""
                    raise Unsupported(f"its logits for token {number + 1} differ from those of its own loop{advice}")
            if inputs.count > 1:
                _check_windows(model, inputs.step(1), state)


def _check_windows(model: Any, step: Step, state: Decoding) -> None:
    """Refuses a model whose mask shows the values that a sliding layer of its own cache would have dropped."""
    name, position = next(iter(state.carried)), step.mask.shape[1] - 2
    cache = from_tree(copy.deepcopy(state.carried[name]))
    windows = [(x, getattr(x, "sliding_window", position + 1)) for x in fixed_layers(cache) if x.values is not None]
    dropped = [x.values[..., : position + 1 - window, :] for x, window in windows if window <= position]
    if not dropped:
        return
    for values in dropped:
        values.normal_(std=_NOISE)
    step = step._replace(position=torch.tensor(position))
    spoiled = state._replace(carried=state.carried | {name: to_tree(cache)})
    if not _agree(decode(model, step, spoiled)[0], decode(model, step, state)[0], _TOLERANCE):
        raise Unsupported("its mask lacks the sliding window, which the text may exceed")


def _agree(logits: Tensor, expected: Tensor, tolerance: float) -> bool:
    """Reports whether each row of logits is within a relative tolerance of the expected one.

    Equal elements do not count towards the row's norm, because some models rule tokens out with huge logits.
    """
    differs = logits != expected
    error, size = (torch.where(differs, x, 0).norm(dim=1) for x in (logits - expected, expected))
    return bool((error <= tolerance * size).all())
