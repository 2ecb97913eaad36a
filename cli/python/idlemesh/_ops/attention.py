"""Records scaled_dot_product_attention as one operator in each direction, so that the runner never stores the scores.

The operators take query [batch, heads, queries, width], and key and value with a divisor of those heads. The mask is
boolean or is added to the scores. The noise is 1 for each weight that dropout keeps, or the state of the generator
that draws those numbers. The backward operator returns the gradients of query, key, value and the scores. The
implementations here serve the comparison with eager PyTorch.
"""

import math
from typing import Any

import torch
from torch import Tensor

from .aten import aten, define, is_float32, is_transformed

ATTENTION, ATTENTION_BACKWARD = define("Attention"), define("AttentionBackward")
GENERATOR_STATE = define("GeneratorState", torch.Tag.nondeterministic_seeded)
COMPARISON_SEED = 0
"""The seed of each random call when this machine runs a graph to compare it with eager PyTorch."""
_KEY_WORDS = 3  # The state of the runner's generator has this many words.


def attention(
    query: Tensor,
    key: Tensor,
    value: Tensor,
    attn_mask: Tensor | None = None,
    dropout_p: float = 0.0,
    is_causal: bool = False,
    *,
    scale: float | None = None,
    enable_gqa: bool = False,
    generator: torch.Generator | None = None,
) -> Any:
    """Replaces scaled_dot_product_attention. Unusual calls become PyTorch's formula, which also reports any errors.

    With a generator, the state of the runner's is drawn from it at once, so that no mask of the dropout ever exists.
    """
    trains_mask = attn_mask is not None and attn_mask.requires_grad
    is_ordinary = 0 <= dropout_p < 1 and scale != 0 and not (is_causal and trains_mask)
    if not is_ordinary or is_transformed() or not fits(query, key, value, attn_mask, enable_gqa):
        if attn_mask is not None and attn_mask.dtype is torch.bool:
            attn_mask = torch.where(attn_mask, 0.0, -torch.inf).to(query.dtype)
        plain = aten._scaled_dot_product_attention_math
        return plain(query, key, value, attn_mask, dropout_p, is_causal, scale=scale, enable_gqa=enable_gqa)[0]
    if query.dim() == 3:
        operands = query[None], key[None], value[None]
        options: dict[str, Any] = {"scale": scale, "enable_gqa": enable_gqa, "generator": generator}
        return attention(*operands, attn_mask, dropout_p, is_causal, **options)[0]
    noise = None
    if dropout_p and generator is not None:
        noise = torch.randint(2**32, (_KEY_WORDS,), generator=generator)
    elif dropout_p:  # This is the call with which PyTorch draws it.
        noise = query.new_empty(*query.shape[:-1], key.shape[-2], dtype=torch.float32).bernoulli_(1 - dropout_p)
    scale = 1 / math.sqrt(query.shape[-1]) if scale is None else scale
    settings = bool(is_causal), float(scale), float(dropout_p)
    return _Attention.apply(query, key, value, attn_mask, noise, settings)


def fits(query: Tensor, key: Tensor, value: Tensor, mask: Tensor | None, enable_gqa: bool) -> bool:
    """Reports whether the operators take these tensors. They broadcast only the mask."""
    if not all(x.dim() == query.dim() and x.dtype is query.dtype and x.numel() for x in (query, key, value)):
        return False
    if query.dim() not in (3, 4) or not is_float32(query.dtype) or key.shape[:-1] != value.shape[:-1]:
        return False
    heads, kv_heads = query.shape[-3], key.shape[-3]
    has_groups = heads == kv_heads or enable_gqa and heads % kv_heads == 0
    if not has_groups or query.shape[:-3] != key.shape[:-3] or query.shape[-1] != key.shape[-1]:
        return False
    if mask is None:
        return True
    scores = *query.shape[:-1], key.shape[-2]
    broadcasts = mask.dim() <= len(scores) and all(n in (1, full) for n, full in zip(mask.shape[::-1], scores[::-1]))
    return broadcasts and mask.dtype in (torch.bool, torch.float32, query.dtype)


class _Attention(torch.autograd.Function):
    @staticmethod
    def forward(ctx: Any, *args: Any) -> Any:
        *tensors, ctx.settings = args
        ctx.save_for_backward(*tensors)
        return ATTENTION(*tensors, *ctx.settings)

    @staticmethod
    def backward(ctx: Any, gradient: Tensor) -> Any:
        query, key, value, mask, noise = ctx.saved_tensors
        # With create_graph, the gradients must be differentiable themselves.
        backward: Any = _backward if torch.is_grad_enabled() else ATTENTION_BACKWARD
        *gradients, of_scores = backward(gradient, query, key, value, mask, noise, *ctx.settings)
        return *gradients, of_scores.sum_to_size(mask.shape) if ctx.needs_input_grad[3] else None, None, None


def _widened(x: Tensor, heads: int) -> Tensor:
    """Returns keys or values for every head, with at least the precision of float32."""
    x = x.to(torch.promote_types(x.dtype, torch.float32))
    return x[:, :, None].expand(-1, -1, heads // x.shape[1], -1, -1).flatten(1, 2)


def _weights(query: Tensor, key: Tensor, mask: Tensor | None, causal: bool, scale: float) -> Any:
    scores = query @ key.mT * scale
    if mask is not None:
        scores = scores + (torch.where(mask, 0.0, -torch.inf) if mask.dtype is torch.bool else mask)
    if causal:
        scores = scores.masked_fill(torch.arange(key.shape[2]) > torch.arange(query.shape[2])[:, None], -torch.inf)
    return aten._safe_softmax(scores, -1)


def _dropout_factors(weights: Tensor, noise: Tensor | None, dropout: float) -> Any:
    if noise is None:
        return 1.0
    if not noise.is_floating_point():
        generator = torch.Generator()
        if len(noise) == _KEY_WORDS:
            generator.manual_seed(hash(tuple(noise.tolist())))
        else:
            generator.set_state(noise)
        noise = torch.empty(weights.shape, dtype=torch.float32).bernoulli_(1 - dropout, generator=generator)
    return noise / (1 - dropout)


def _forward(
    query: Any, key: Any, value: Any, mask: Any, noise: Any, causal: bool, scale: float, dropout: float
) -> Any:
    q, k, v = (_widened(x, query.shape[1]) for x in (query, key, value))
    weights = _weights(q, k, mask, causal, scale)
    return (weights * _dropout_factors(weights, noise, dropout) @ v).to(query.dtype).contiguous()


def _backward(gradient: Any, query: Any, key: Any, value: Any, mask: Any, noise: Any, *settings: Any) -> Any:
    causal, scale, dropout = settings
    g, q, k, v = (_widened(x, query.shape[1]) for x in (gradient, query, key, value))
    weights = _weights(q, k, mask, causal, scale)
    factors = _dropout_factors(weights, noise, dropout)
    of_weights = g @ v.mT * factors
    of_scores = weights * (of_weights - (weights * of_weights).sum(-1, keepdim=True))
    by_head = of_scores @ k * scale, of_scores.mT @ q * scale, (weights * factors).mT @ g
    summed = (own.unflatten(1, (x.shape[1], -1)).sum(2) for own, x in zip(by_head, (query, key, value)))
    return tuple(x.to(query.dtype).contiguous() for x in (*summed, of_scores))


def _generator_state() -> Tensor:
    return torch.Generator().manual_seed(COMPARISON_SEED).get_state()


def _forward_shape(query: Any, key: Any, value: Any, *_: Any) -> Any:
    return query.new_empty(*query.shape[:-1], value.shape[-1])


def _backward_shapes(gradient: Any, query: Any, key: Any, value: Any, *_: Any) -> Any:
    shapes = query.shape, key.shape, value.shape, (*query.shape[:-1], key.shape[2])
    return tuple(query.new_empty(shape) for shape in shapes)


torch.library.impl("idlemesh::Attention", "cpu", _forward)
torch.library.impl("idlemesh::AttentionBackward", "cpu", _backward)
torch.library.impl("idlemesh::GeneratorState", "default", _generator_state)
torch.library.register_fake("idlemesh::Attention", _forward_shape)
torch.library.register_fake("idlemesh::AttentionBackward", _backward_shapes)
