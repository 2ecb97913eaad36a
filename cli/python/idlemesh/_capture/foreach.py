"""Splits PyTorch's _foreach_ operators into one call for each tensor."""

from collections.abc import Mapping, Sequence
from typing import Any

import torch

from .placeholder import refuse

_RENAMED = {"norm": "linalg_vector_norm", "maximum": "clamp_min", "minimum": "clamp_max"}


def call_for_each(op: Any, args: Sequence[Any], kwargs: Mapping[str, Any]) -> list[torch.Tensor] | None:
    """Calls the ordinary operator for each tensor of a _foreach_ call. It returns the results, or None if in place."""
    name = op.overloadpacket.__name__.removeprefix("_foreach_")
    stem = name.removesuffix("_")
    single = getattr(torch.ops.aten, _RENAMED.get(stem, stem) + name[len(stem) :], None)
    if single is None:
        refuse(f"the mesh lacks the operator {op.overloadpacket}, which is used")
    if stem in ("addcmul", "addcdiv") and len(args) == 4 and isinstance(args[3], torch.Tensor):
        args = [*args[:3], args[3].tolist()]

    count = next(len(arg) for arg in args if isinstance(arg, (list, tuple)))
    rows = zip(*(arg if isinstance(arg, (list, tuple)) else [arg] * count for arg in args), strict=True)
    if stem in ("addcmul", "addcdiv") and len(args) == 4:  # The ordinary operators take this factor only by name.
        results = [single(*row[:3], **kwargs, value=row[3]) for row in rows]
    else:
        results = [single(*row, **kwargs) for row in rows]
    return results if name == stem else None
