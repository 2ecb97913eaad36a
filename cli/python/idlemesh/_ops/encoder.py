"""Gives nn.TransformerEncoder the results of its fast path, which PyTorch never takes under a TorchFunctionMode.

That path skips the padded positions of an evaluation, and returns zeros for them. The ordinary path computes them.
"""

from collections.abc import Callable
from typing import Any

import torch
from torch import Tensor, nn

from .._base.patching import SharedPatch, wrap


def _forward(
    forward: Callable[..., Any],
    /,
    encoder: Any,
    src: Tensor,
    mask: Tensor | None = None,
    src_key_padding_mask: Tensor | None = None,
    is_causal: bool | None = None,
) -> Any:
    is_ruled_out = mask is not None or torch.is_autocast_enabled() or not torch._C._is_torch_function_mode_enabled()
    if src_key_padding_mask is None or is_ruled_out or not _has_fast_path(encoder, src):
        return forward(encoder, src, mask, src_key_padding_mask, is_causal)
    layers = object.__new__(type(encoder))
    vars(layers).update(vars(encoder), norm=None, mask_check=False)
    output = forward(layers, src, mask, src_key_padding_mask, is_causal)
    is_padded = src_key_padding_mask != 0
    is_aligned = ~(is_padded[:, :-1] & ~is_padded[:, 1:]).any()
    output = output.masked_fill((is_padded & is_aligned)[..., None], 0)
    return output if encoder.norm is None else encoder.norm(output)


def _has_fast_path(encoder: Any, src: Tensor) -> bool:
    if not torch.backends.mha.get_fastpath_enabled() or not getattr(encoder, "use_nested_tensor", False):
        return False
    first = encoder.layers[0]
    has_gradients = torch.is_grad_enabled() and any(x.requires_grad for x in (src, *first.parameters()))
    return not first.training and src.dim() == 3 and not src.is_nested and not has_gradients


PADDING = SharedPatch(lambda undo: wrap(nn.TransformerEncoder, "forward", _forward, undo))
"""The patch, which stays for as long as any thread needs it. It changes no result of a thread without a mode."""
