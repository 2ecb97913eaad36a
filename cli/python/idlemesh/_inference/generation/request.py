"""Lets a model's own generate do everything before and after its decoding loop, and refuses what the mesh lacks."""

import inspect
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack
from dataclasses import dataclass
from typing import Any, NoReturn
from unittest.mock import patch

import torch
import transformers
from torch import Tensor
from transformers.modeling_outputs import BaseModelOutput

from ..._base.errors import InvalidInput, Unsupported
from ..._base.tree import flatten
from ..._ops.checks import INVALID_PROBABILITIES
from .processors import Processor, convert

UNKNOWN_LANGUAGE = -1
"""Stands in Whisper's prompt for the language that the prefill detects."""
CACHE_NAMES = ("cache", "past_key_values", "cache_params")

_REFUSED = (
    *("assistant_model", "streamer", "synced_gpus", "custom_generate", "prefix_allowed_tokens_fn", "adapter_names"),
    *("return_dict_in_generate", "stop_strings", "max_time", "token_healing", "penalty_alpha", "dola_layers"),
    *("constraints", "force_words_ids", "prompt_lookup_num_tokens", "assistant_early_exit", "watermarking_config"),
    *("return_timestamps", "return_token_timestamps", "return_segments", "monitor_progress"),
    *("compression_ratio_threshold", "logprob_threshold", "no_speech_threshold"),
    *("inputs_embeds", "encoder_outputs", "pixel_values_videos", "cache_position", *CACHE_NAMES),
)
_EXACT_CACHES = (None, "dynamic", "static", "hybrid", "hybrid_chunked", "sliding_window")
_FORWARDED = {
    *("attention_mask", "position_ids", "token_type_ids", "decoder_attention_mask", "encoder_outputs"),
    *("use_cache", "logits_to_keep", "cache_position", *CACHE_NAMES),
}


@dataclass
class Request:
    """What generate has passed to its decoding loop."""

    prompt: Tensor
    inputs: dict[str, Any]
    """The other arguments of the model."""
    encoder_inputs: dict[str, Any]
    processors: list[Processor]
    samples: bool
    end_tokens: tuple[int, ...]
    pad_token: int
    max_length: int
    counts_new_tokens: bool
    """Whether max_length grows with the prompt."""

    def trimmed(self, tokens: Tensor) -> Tensor:
        """Turns the floats of the decoding steps into tokens, and cuts those off where generate would have stopped."""
        if tokens[:, : self.max_length].isnan().any():
            raise RuntimeError(INVALID_PROBABILITIES)
        tokens = tokens.long()
        start = self.prompt.shape[1]
        is_end = torch.isin(tokens[:, start : self.max_length], torch.tensor(self.end_tokens, dtype=torch.long))
        unfinished = int((is_end.cumsum(1) == 0).any(0).sum())
        return tokens[:, : min(start + unfinished + 1, self.max_length)].contiguous()


class _Prepared(Exception):
    """Carries a request out of generate."""


def language_model(model: Any) -> Any:
    """Returns the model of transformers within wrappers such as peft's."""
    modules = model.modules() if isinstance(model, torch.nn.Module) else ()
    found = next((x for x in modules if isinstance(x, transformers.GenerationMixin)), None)
    if found is None or not hasattr(model, "generate"):
        raise InvalidInput(f"expected a model of transformers that can generate, not {type(model).__name__}")
    if tuple(map(int, transformers.__version__.split(".")[:2])) < (4, 57):
        raise Unsupported(f"transformers {transformers.__version__} is not supported; install 4.57 or a version 5")
    return found


def parameters_of(model: Any) -> Mapping[str, Any]:
    return inspect.signature(model.forward).parameters


def _setting(model: Any, arguments: Mapping[str, Any], name: str) -> Any:
    given = getattr(arguments.get("generation_config"), name, None)
    return arguments.get(name, getattr(model.generation_config, name, None) if given is None else given)


def _is_set(value: Any) -> bool:
    return value is not None and value is not False and not (isinstance(value, dict) and not value)


def problems(model: Any, arguments: Mapping[str, Any]) -> Iterator[str]:
    """Names the arguments, and the defaults of the model, that the mesh cannot honour."""
    beams = _setting(model, arguments, "num_beams")
    if beams not in (None, 1):
        yield f"beam search with num_beams={beams} (set it to 1)"
    yield from (name for name in _REFUSED if _is_set(_setting(model, arguments, name)))
    if _setting(model, arguments, "cache_implementation") not in _EXACT_CACHES:
        yield "cache_implementation"
    if "pixel_values" in arguments and not model.config.is_encoder_decoder:
        yield "pixel_values"
    adapter = getattr(model, "active_peft_config", None)
    if getattr(adapter, "is_prompt_learning", False) or getattr(adapter, "alora_invocation_tokens", None):
        yield f"this {type(adapter).__name__} of peft"


def _refuse(*names: str) -> NoReturn:
    raise Unsupported(f"generate on the mesh does not support {', '.join(names)}")


def arguments_of(model: Any, batch: Any, shared: Mapping[str, Any]) -> dict[str, Any]:
    """Returns all arguments of generate for a batch. They are copies, because a loader may reuse its buffers."""
    if isinstance(batch, Tensor):
        batch = {language_model(model).main_input_name: batch}
    if not isinstance(batch, Mapping):
        raise InvalidInput(f"a batch must be a tensor or a tokenizer's result, not {type(batch).__name__}")
    arguments = {**shared, **batch, "use_cache": True}
    arguments.pop("labels", None)
    if not isinstance(arguments.get("input_ids", Tensor()), Tensor):
        raise InvalidInput('input_ids must be a tensor; pass return_tensors="pt" to the tokenizer')
    found = list(problems(model, arguments))
    if found:
        _refuse(*found)
    if _setting(model, arguments, "cache_implementation"):
        arguments["cache_implementation"] = "dynamic"
    return {name: x.detach().clone() if isinstance(x, Tensor) else x for name, x in arguments.items()}


def _generate(model: Any, arguments: Mapping[str, Any], loop: Callable[..., Tensor], seen: dict[str, Any]) -> Any:
    """Calls generate with another decoding loop. The encoder computes nothing, and puts its arguments into seen."""
    core = language_model(model)

    def encode(**inputs: Any) -> Any:
        seen.update(inputs)
        states: Any = torch.zeros(len(inputs.get(core.main_input_name, flatten(inputs)[0][0])), 1, 1)
        return BaseModelOutput(last_hidden_state=states)

    def detect_language(input_features: Tensor, **_: Any) -> Tensor:
        return torch.full([len(input_features)], UNKNOWN_LANGUAGE)

    with ExitStack() as stack:
        if core.config.is_encoder_decoder:
            encoder = core.get_encoder()
            vars(encode)["__signature__"] = inspect.signature(encoder.forward)
            stack.enter_context(patch.object(encoder, "forward", encode))
        if hasattr(core, "detect_language"):
            stack.enter_context(patch.object(core, "detect_language", detect_language))
        return model.generate(**arguments, custom_generate=loop)


def prepare(model: Any, arguments: Mapping[str, Any]) -> Request:
    """Runs generate up to its decoding loop."""
    encoder_inputs: dict[str, Any] = {}
    own_loop = f"the loop of {type(model).__name__}.generate"

    def loop(core: Any, input_ids: Tensor, **model_kwargs: Any) -> Tensor:
        if core is not language_model(model):
            _refuse(own_loop)
        raise _Prepared(request_of(input_ids, encoder_inputs, **model_kwargs))

    try:
        _generate(model, arguments, loop, encoder_inputs)
    except _Prepared as e:
        request: Request = e.args[0]
        return request
    except ValueError as e:
        raise InvalidInput(str(e)) from e
    _refuse(own_loop)


def request_of(
    prompt: Tensor,
    encoder_inputs: dict[str, Any],
    logits_processor: Any,
    stopping_criteria: Any,
    generation_config: Any,
    **inputs: Any,
) -> Request:
    """Takes the arguments of a decoding loop, and raises Unsupported unless the steps can honour them."""
    mode = generation_config.get_generation_mode().value
    if mode not in ("greedy_search", "sample"):
        _refuse(mode.replace("_", " "))
    inputs = {name: x for name, x in inputs.items() if _is_set(x)}
    if inputs.keys() - _FORWARDED:
        _refuse(*sorted(inputs.keys() - _FORWARDED))
    ends, lengths = [], []
    for criterion in stopping_criteria:
        if type(criterion) is transformers.EosTokenCriteria:
            ends += criterion.eos_token_id.flatten().tolist()
        elif type(criterion) is transformers.MaxLengthCriteria:
            lengths.append(criterion.max_length)
        else:
            _refuse(f"{type(criterion).__name__} among the stopping_criteria")
    pad = generation_config.pad_token_id
    return Request(
        prompt=prompt,
        inputs=inputs,
        encoder_inputs=encoder_inputs,
        processors=convert(logits_processor),
        samples=mode == "sample",
        end_tokens=tuple(ends),
        pad_token=next(iter(ends), 0) if pad is None else int(pad),
        max_length=max(min(lengths), prompt.shape[1] + 1),
        counts_new_tokens=generation_config.max_new_tokens is not None,
    )


def finish(model: Any, arguments: Mapping[str, Any], tokens: Tensor) -> Any:
    """Returns what generate makes of its loop's tokens. Whisper's, for example, removes the prompt."""
    if type(language_model(model)).generate is transformers.GenerationMixin.generate:
        return tokens
    results = [tokens]

    def loop(core: Any, input_ids: Tensor, **model_kwargs: Any) -> Tensor:
        if not results:
            _refuse("a second pass, which Whisper makes after timestamps; pass force_unique_generate_call=True")
        return results.pop()

    return _generate(model, arguments, loop, {})
