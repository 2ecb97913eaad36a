"""Joins a pipeline's calls of generate into batches, and gives each call the tokens that it would get alone."""

from collections.abc import Sequence
from typing import Any

import torch

from ..generation.request import language_model, parameters_of
from .batching import Batcher
from .libraries import Call

# Unless they have these values, the settings count or penalize the padding of a prompt.
_NEUTRAL = {
    "min_length": 0,
    "repetition_penalty": 1,
    "no_repeat_ngram_size": 0,
    "encoder_repetition_penalty": 1,
    "encoder_no_repeat_ngram_size": 0,
}


class PromptBatcher(Batcher):
    def __init__(self, model: Any, tokenizer: Any, size: int, example: Call) -> None:
        self._defaults = model.generation_config
        self._pads_left = not model.config.is_encoder_decoder
        super().__init__(model, tokenizer, size, example)

    def _setting(self, call: Call, name: str) -> Any:
        values = (call.get(name), *(getattr(x, name, None) for x in (call.get("generation_config"), self._defaults)))
        return next((x for x in values if x is not None), None)

    def _keeps_result(self, example: Call) -> bool:
        if not self._pads:
            return True
        if self._setting(example, "max_new_tokens") is None:
            return False
        is_neutral = all(self._setting(example, name) in (None, value) for name, value in _NEUTRAL.items())
        return is_neutral and self._ignores_padding()

    def _ignores_padding(self) -> bool:
        """Reports whether a decoder can be told its positions, which would otherwise count the padding."""
        return not self._pads_left or "position_ids" in parameters_of(language_model(self._module))

    def _padded_length(self, call: Call) -> int:
        return self._length(call)  # The generation rounds the lengths itself.

    def split(self, outputs: Any, calls: Sequence[Call]) -> list[Any]:
        if len(calls) == 1:
            return [outputs]
        rows = outputs.split(self._setting(calls[0], "num_return_sequences") or 1)
        longest = self._length(calls[0])
        return [self._trimmed(x, call, longest - self._length(call)) for x, call in zip(rows, calls)]

    def _trimmed(self, tokens: torch.Tensor, call: Call, padding: int) -> torch.Tensor:
        """Removes the prompt's padding, and the steps that only other calls have needed."""
        start = 1
        if self._pads_left:
            tokens, start = tokens[:, padding:], call["input_ids"].shape[1]
        ends = self._setting(call, "eos_token_id")
        is_end = torch.isin(tokens[:, start:].cpu(), torch.as_tensor([] if ends is None else ends))
        return tokens[:, : start + int((is_end.cumsum(1) == 0).any(0).sum()) + 1]
