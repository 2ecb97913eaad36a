"""Gives a model of transformers SDPA in place of flash attention, and keeps packed texts apart.

A trainer may pack several texts into one row. Flash attention finds their bounds in position_ids or cu_seq_lens_q. The
masks that transformers makes for SDPA separate them only in a decoder that has neither a KV cache nor a padding mask,
so this module adds a mask that does.
"""

from collections.abc import Callable
from typing import Any

import torch

from .._base.patching import wrap


def replace_in(module: Any) -> None:
    """Patches transformers.modeling_utils. SDPA itself changes only once a model has asked for flash attention."""
    functions = module.ALL_ATTENTION_FUNCTIONS
    sdpa = functions["sdpa"]

    def attend(layer: Any, query: Any, key: Any, value: Any, attention_mask: Any, *args: Any, **kwargs: Any) -> Any:
        mask = _separating(attention_mask, layer, query, key, kwargs)
        return sdpa(layer, query, key, value, mask, *args, **kwargs)

    def choose(original: Callable[..., str], model: Any, attn_implementation: Any, *args: Any, **kwargs: Any) -> str:
        if "flash" not in str(attn_implementation):
            return original(model, attn_implementation, *args, **kwargs)
        functions["sdpa"] = attend
        has_softcap = getattr(model.config, "attn_logit_softcapping", None) is not None  # SDPA cannot cap its logits.
        chosen = original(model, "eager" if has_softcap else None, *args, **kwargs)
        # Eager attention is defined by each model, so it must rely on transformers' masks, which separate texts only
        # without a KV cache.
        if chosen == "eager":
            model.config.use_cache = False
        return chosen

    wrap(module.PreTrainedModel, "_check_and_adjust_attn_implementation", choose)


def _separating(mask: Any, layer: Any, query: torch.Tensor, key: torch.Tensor, arguments: dict[str, Any]) -> Any:
    """Returns a mask that also keeps each token from attending to other texts."""
    length = query.shape[2]
    if len(query) != 1 or key.shape[2] != length:
        return mask
    texts = _texts(length, arguments.get("cu_seq_lens_q"), arguments.get("position_ids"))
    if texts is None:
        return mask
    allowed = (texts[:, None] == texts)[None, None]
    if mask is None:
        is_causal = arguments.get("is_causal")
        if is_causal is None:
            is_causal = getattr(layer, "is_causal", True)
        return allowed.tril() if is_causal else allowed
    if mask.dtype == torch.bool:
        return mask & allowed
    return mask.masked_fill(~allowed, torch.finfo(mask.dtype).min)


def _texts(length: int, bounds: torch.Tensor | None, positions: torch.Tensor | None) -> torch.Tensor | None:
    """Returns the number of each token's text, or None if the row has only one text."""
    if bounds is not None:
        return (torch.arange(length)[:, None] >= bounds).sum(1) if len(bounds) > 2 else None
    if positions is None or positions.shape != (1, length):
        return None
    starts = positions[0] == positions.min()
    return starts.cumsum(0) if starts[1:].any() else None
