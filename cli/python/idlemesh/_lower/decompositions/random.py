"""Random operators, in terms of the runner's uniform and normal numbers."""

from typing import Any

import torch

from ..._ops.aten import aten
from ._registry import decomposes

_DIGIT = 2**21  # Three uniform digits fill an int64, and each is exact in float32.


def _precise(x: Any) -> torch.dtype:
    return torch.promote_types(x.dtype, torch.float32)


@decomposes("uniform")
def uniform(x: Any, low: float = 0, high: float = 1, *, generator: None = None) -> Any:
    return torch.rand(x.shape, dtype=_precise(x)) * (high - low) + low


@decomposes("normal_functional")
def normal_like(x: Any, mean: float = 0, std: float = 1, *, generator: None = None) -> Any:
    return torch.randn(x.shape, dtype=_precise(x)) * std + mean


@decomposes("normal")
def normal(mean: Any, std: Any = 1, size: Any = None, **options: Any) -> Any:
    if size is None:
        size = torch.broadcast_shapes(*(x.shape for x in (mean, std) if isinstance(x, torch.Tensor)))
    return torch.randn(size) * std + mean


@decomposes("exponential")
def exponential(x: Any, rate: float = 1, *, generator: None = None) -> Any:
    """Draws exponential numbers that are never zero or infinite, because callers take their logarithm or divide."""
    return torch.rand(x.shape).clamp(min=2**-25).log() / -rate


@decomposes("randint")
def randint(*args: Any, **options: Any) -> Any:
    low, high, size = args if len(args) == 3 else (0, *args)
    if max(abs(low), abs(high)) <= _DIGIT:
        return NotImplemented
    first, second, third = (aten.randint.low(0, _DIGIT, size) for _ in range(3))
    return ((first * _DIGIT + second) * _DIGIT + third) % (high - low) + low


@decomposes("randint_like")
def randint_like(x: Any, *limits: Any, **options: Any) -> Any:
    if isinstance(limits[-1], torch.Tensor):
        raise NotImplementedError
    low, high = (0, *limits)[-2:]
    return torch.randint(low, high, x.shape)


@decomposes("random.from", "random.to")
def random_integers(x: Any, *limits: Any, generator: None = None) -> Any:
    return randint_like(x, *limits)


@decomposes("randperm")
def randperm(count: int, **options: Any) -> Any:
    return torch.randint(2**62, (count,)).argsort()


@decomposes("multinomial")
def multinomial(weights: Any, count: int, replacement: bool = False, *, generator: None = None) -> Any:
    if not replacement:  # This is the exponential race of Efraimidis and Spirakis.
        return (weights / exponential(weights)).topk(count)[1]
    totals = weights.cumsum(-1)
    points = (1 - torch.rand(*weights.shape[:-1], count)) * totals[..., -1:]
    # Invalid weights must still give a valid index, so that the error is that of their check.
    return torch.searchsorted(totals, points).clamp(max=weights.shape[-1] - 1)
