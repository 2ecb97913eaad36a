"""Gives the attention layers of a transformers cache a fixed length, and converts a cache to nested dicts and back.

All other contents, such as the keys of cross-attention or the state of a recurrent layer, stay as the model made them.
"""

import functools
from abc import ABC
from typing import Any

import torch
import torch.nn.functional as F
from torch import Tensor

from ..._ops.aten import define

WRITE_SLICE = define("WriteSlice")
"""Writes a slice of a tensor. PyTorch sees a pure function, but the runner overwrites the first argument.

That argument must be a variable.
"""

_CLASS = "__class__"
_ATTENTION_LAYERS = ("DynamicLayer", "DynamicSlidingWindowLayer")
_HYBRID_LAYERS = ("LinearAttentionAndFullAttentionLayer", "LinearAttentionAndSlidingWindowAttentionLayer")


def _write_slice(x: Tensor, source: Tensor, start: Tensor, dim: int) -> Tensor:
    return x.index_copy(dim, start + torch.arange(source.shape[dim]), source)


torch.library.impl("idlemesh::WriteSlice", "cpu", _write_slice)
torch.library.register_fake("idlemesh::WriteSlice", lambda x, *_: x.new_empty(x.shape))


class _FixedLength(ABC):  # An assignment to __class__ needs the base that the layers have.
    """Overrides a layer's growth. A sliding layer keeps all its keys too, and the model's mask hides the old ones."""

    keys: Any
    values: Any
    filled: Any = 0
    """The number of tokens, which is a tensor during a decoding step."""

    @property
    def is_compileable(self) -> bool:
        """Whether a decoding step is running. True makes transformers build a causal mask even for a single query."""
        return isinstance(self.filled, Tensor)

    def update(self, keys: Tensor, values: Tensor, *_: Any, **__: Any) -> tuple[Tensor, Tensor]:
        if self.keys is None:
            self.keys, self.values, self.is_initialized = keys, values, True
        else:
            self.keys = WRITE_SLICE(self.keys, keys, self.filled, -2)
            self.values = WRITE_SLICE(self.values, values, self.filled, -2)
        self.filled = self.filled + keys.shape[-2]
        return self.keys, self.values

    def get_seq_length(self) -> Any:
        return self.filled

    def get_mask_sizes(self, queries: Any) -> tuple[int, int]:
        if self.keys is not None:
            return self.keys.shape[-2], 0
        # transformers 4 passes the queries' positions.
        return len(queries) if isinstance(queries, Tensor) else queries, 0

    def get_max_length(self) -> int:
        return -1 if self.keys is None else int(self.keys.shape[-2])

    get_max_cache_shape = get_max_length


@functools.cache
def _with_fixed_length(kind: Any) -> type:
    # A _layer_type would register the class with transformers.
    return type(kind.__name__, (_FixedLength, kind), {"_layer_type": None})


def _layers(cache: Any) -> list[Any]:
    return list(getattr(getattr(cache, "self_attention_cache", cache), "layers", ()))


def has_only_attention(cache: Any) -> bool:
    """Reports whether a cache forgets a token once its position is overwritten, which a recurrent state does not."""
    is_standard = type(cache).__name__ in ("DynamicCache", "EncoderDecoderCache")
    return is_standard and all(type(x).__name__ in (*_ATTENTION_LAYERS, "DummyLayer") for x in _layers(cache))


def fixed_layers(cache: Any) -> list[_FixedLength]:
    """Stops the self-attention layers from growing, and returns them."""
    layers = [x for x in _layers(cache) if type(x).__name__ in _ATTENTION_LAYERS + _HYBRID_LAYERS]
    for layer in layers:
        if not isinstance(layer, _FixedLength):
            layer.__class__ = _with_fixed_length(layer.__class__)
    return layers


def reserve(cache: Any, capacity: int) -> None:
    """Extends the layers with zeros, which also erase what the batch before has left on the device."""
    for layer in fixed_layers(cache):
        if layer.keys is not None:
            padding = 0, 0, 0, capacity - layer.keys.shape[-2]
            layer.keys, layer.values = F.pad(layer.keys, padding), F.pad(layer.values, padding)


def seek(cache: Any, position: Tensor | int) -> None:
    for layer in fixed_layers(cache):
        layer.filled = position


def to_tree(x: Any) -> Any:
    """Returns a cache as nested dicts and lists, in which flatten finds its tensors."""
    if type(x) in (list, tuple):
        return type(x)(map(to_tree, x))
    if type(x) is dict:
        return {key: to_tree(item) for key, item in x.items()}
    if any(kind.__name__.endswith(("Cache", "CacheLayerMixin", "DummyLayer")) for kind in type(x).__mro__):
        return {_CLASS: type(x), **to_tree(vars(x))}
    return x


def from_tree(x: Any) -> Any:
    if type(x) in (list, tuple):
        return type(x)(map(from_tree, x))
    if type(x) is not dict:
        return x
    members = {key: from_tree(item) for key, item in x.items()}
    if _CLASS not in members:
        return members
    instance = object.__new__(members.pop(_CLASS))
    vars(instance).update(members)
    return instance
