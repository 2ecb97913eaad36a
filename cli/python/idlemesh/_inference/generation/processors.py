"""Implements transformers' logits processors with shapes that are the same in every step.

The originals read the length of the text in Python, and sort or scatter whole vocabularies, which the runner does off
the device. The versions here take the length as a tensor, and leave the scores on the device.
"""

import math
import sys
from collections.abc import Callable, Iterable, Sequence
from typing import Any, NamedTuple

import numpy as np
import torch
from torch import Tensor

from ..._base.errors import Unsupported

_ALWAYS = range(sys.maxsize)
# The bisection for top-p finds a score this far below the best one, to about the precision of float32.
_SCORE_RANGE, _BISECTIONS = 32.0, 24


class Text(NamedTuple):
    """The tokens so far, in rows of a fixed length."""

    tokens: Tensor
    length: Tensor

    def last(self, count: int) -> Tensor:
        """Returns the last tokens of each row, with -1 for those before its start."""
        positions = self.length + torch.arange(-count, 0)
        return torch.where(positions >= 0, self.tokens.index_select(1, positions.clamp(min=0)), -1)


class Processor(NamedTuple):
    """A function of the scores, the text and some settings."""

    function: Callable[..., Tensor]
    settings: tuple[Any, ...] = ()
    lengths: range = _ALWAYS
    """The lengths of the text at which it applies. They are data, so prompts of many lengths share a graph."""
    data: tuple[Tensor, ...] = ()
    """Further arguments, which differ from batch to batch."""

    def key(self) -> tuple[Any, ...]:
        return self.function, self.settings, self.lengths == _ALWAYS


def process(
    processors: Sequence[Processor], scores: Tensor, text: Text, applies: Tensor, data: Sequence[Any]
) -> Tensor:
    for i, processor in enumerate(processors):
        processed = processor.function(scores, text, *processor.settings, *data[i])
        scores = processed if processor.lengths == _ALWAYS else torch.where(applies[i], processed, scores)
    return scores


def _indicator(scores: Tensor, tokens: Sequence[int]) -> Tensor:
    return torch.from_numpy(np.isin(np.arange(scores.shape[1]), tokens).astype(np.float32)) > 0


def _scattered(scores: Tensor, tokens: Tensor, weights: Tensor) -> Tensor:
    """Returns the sum of the weights for each token. A prompt may have tokens that the model never predicts."""
    size = scores.shape[1]
    weights = torch.where(tokens < size, weights.float(), 0)
    return torch.zeros_like(scores).scatter_add(1, tokens.clamp(0, size - 1), weights)


def _suppress(scores: Tensor, _: Text, *tokens: int) -> Tensor:
    return scores.masked_fill(_indicator(scores, tokens), -math.inf)


def _force(scores: Tensor, _: Text, *tokens: int) -> Tensor:
    return torch.where(_indicator(scores, tokens), 0.0, -math.inf).expand_as(scores)


def _penalize_repetition(scores: Tensor, text: Text, penalty: float, start: Tensor) -> Tensor:
    positions = torch.arange(text.tokens.shape[1])
    counts = _scattered(scores, text.tokens, (positions >= start) & (positions < text.length))
    return torch.where(counts > 0, torch.where(scores < 0, scores * penalty, scores / penalty), scores)


def _ban_ngrams(scores: Tensor, text: Text, size: int) -> Tensor:
    count = text.tokens.shape[1] - size + 1
    if count < 1:
        return scores
    matches, last = torch.arange(count) + size <= text.length, text.last(size)
    for i in range(size - 1):
        matches = matches & (text.tokens[:, i : i + count] == last[:, i + 1, None])
    return scores.masked_fill(_scattered(scores, text.tokens[:, size - 1 :], matches) > 0, -math.inf)


def _bias_sequences(scores: Tensor, text: Text, *biases: tuple[tuple[int, ...], float]) -> Tensor:
    longest = max(len(sequence) for sequence, _ in biases)
    table = torch.tensor([[-1] * (longest + 1 - len(sequence)) + list(sequence) for sequence, _ in biases])
    prefixes = table[:, :-1]
    matches = ((text.last(longest)[:, None] == prefixes) | (prefixes < 0)).all(-1)
    weights = torch.where(matches, torch.tensor([bias for _, bias in biases]), 0)
    return scores + _scattered(scores, table[:, -1].expand_as(weights), weights)


def _divide(scores: Tensor, _: Text, temperature: float) -> Tensor:
    return scores / temperature


def _normalize(scores: Tensor, _: Text) -> Tensor:
    return scores.log_softmax(-1)


def _top_k(scores: Tensor, _: Text, k: int) -> Tensor:
    return scores if k >= scores.shape[1] else scores.masked_fill(scores < scores.topk(k).values[:, -1:], -math.inf)


def _top_p(scores: Tensor, _: Text, p: float, k: int = sys.maxsize) -> Tensor:
    """Keeps the fewest of the best k tokens that have the share p of their probability, and any ties."""
    gaps = scores - scores.amax(-1, keepdim=True)
    candidates = gaps.topk(k).values if k < scores.shape[1] else gaps
    probabilities = candidates.softmax(-1)
    threshold = torch.full_like(scores[:, :1], -_SCORE_RANGE)
    for i in range(1, _BISECTIONS + 1):
        higher = threshold + _SCORE_RANGE / 2**i
        share = torch.where(candidates >= higher, probabilities, 0).sum(-1, keepdim=True)
        threshold = torch.where(share >= p, higher, threshold)
    return scores.masked_fill(gaps < torch.maximum(threshold, candidates.amin(-1, keepdim=True)), -math.inf)


def _min_p(scores: Tensor, _: Text, p: float) -> Tensor:
    return scores.masked_fill((scores - scores.amax(-1, keepdim=True)).exp() < p, -math.inf)


def _tokens(x: Any) -> tuple[int, ...]:
    return tuple(torch.as_tensor(x).flatten().tolist())


def _only(length: int) -> range:
    return range(length, length + 1)


def _repetition_penalty(original: Any) -> Processor:
    start = original.prompt_ignore_length  # transformers 5 has a start for each row, which skips its padding.
    starts = torch.as_tensor(0 if start is None else start).cpu().reshape(-1, 1)
    return Processor(_penalize_repetition, (original.penalty,), data=(starts,))


_CONVERSIONS: dict[str, Callable[[Any], Processor]] = {
    "MinLengthLogitsProcessor": lambda x: Processor(_suppress, _tokens(x.eos_token_id), range(x.min_length)),
    "MinNewTokensLengthLogitsProcessor": lambda x: Processor(
        _suppress, _tokens(x.eos_token_id), range(x.prompt_length_to_skip + x.min_new_tokens)
    ),
    "SuppressTokensLogitsProcessor": lambda x: Processor(_suppress, _tokens(x.suppress_tokens)),
    "SuppressTokensAtBeginLogitsProcessor": lambda x: Processor(
        _suppress, _tokens(x.begin_suppress_tokens), _only(x.begin_index)
    ),
    "ForcedBOSTokenLogitsProcessor": lambda x: Processor(_force, _tokens(x.bos_token_id), _only(1)),
    "ForcedEOSTokenLogitsProcessor": lambda x: Processor(_force, _tokens(x.eos_token_id), _only(x.max_length - 1)),
    "RepetitionPenaltyLogitsProcessor": _repetition_penalty,
    "NoRepeatNGramLogitsProcessor": lambda x: Processor(_ban_ngrams, (x.ngram_size,)),
    "SequenceBiasLogitsProcessor": lambda x: Processor(_bias_sequences, tuple(x.sequence_bias.items())),
    "NoBadWordsLogitsProcessor": lambda x: Processor(_bias_sequences, tuple(x.sequence_bias.items())),
    "TemperatureLogitsWarper": lambda x: Processor(_divide, (x.temperature,)),
    "TopKLogitsWarper": lambda x: Processor(_top_k, (x.top_k,)),
    "TopPLogitsWarper": lambda x: Processor(_top_p, (x.top_p,)),
    "MinPLogitsWarper": lambda x: Processor(_min_p, (x.min_p,)),
    "LogitNormalization": lambda _: Processor(_normalize),
}
# A refusal names the argument that has created a processor.
_ARGUMENTS = {
    "TypicalLogitsWarper": "typical_p",
    "EpsilonLogitsWarper": "epsilon_cutoff",
    "EtaLogitsWarper": "eta_cutoff",
    "TopHLogitsWarper": "top_h",
    "EncoderRepetitionPenaltyLogitsProcessor": "encoder_repetition_penalty",
    "EncoderNoRepeatNGramLogitsProcessor": "encoder_no_repeat_ngram_size",
    "ExponentialDecayLengthPenalty": "exponential_decay_length_penalty",
    "InfNanRemoveLogitsProcessor": "remove_invalid_values",
    "UnbatchedClassifierFreeGuidanceLogitsProcessor": "guidance_scale",
    "WhisperTimeStampLogitsProcessor": "return_timestamps, which audio of over 30 s needs",
}


def _is_ordinary(x: Any) -> bool:
    return (
        type(x).__module__.startswith("transformers.")
        and getattr(x, "filter_value", -math.inf) == -math.inf
        and getattr(x, "min_tokens_to_keep", 1) == 1
    )


def convert(originals: Iterable[Any]) -> list[Processor]:
    """Returns the equivalents of transformers' logits processors, or raises Unsupported.

    A top-k that is directly followed by a top-p becomes one processor.
    """
    processors: list[Processor] = []
    for original in originals:
        name = type(original).__name__
        if name not in _CONVERSIONS or not _is_ordinary(original):
            cause = _ARGUMENTS.get(name, f"this {name} in logits_processor")
            raise Unsupported(f"generate on the mesh does not support {cause}")
        processor = _CONVERSIONS[name](original)
        if processor.function is _top_p and processors and processors[-1].function is _top_k:
            processor = Processor(_top_p, processor.settings + processors.pop().settings)
        processors.append(processor)
    return processors
