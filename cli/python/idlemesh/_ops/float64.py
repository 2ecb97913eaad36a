"""Says which of the runner's operators take float64; see gpu/internal/runner/ops/float64.go."""

from typing import Any

import torch
from torch.fx import Node

from .aten import Spec, define, inputs_of, name_of, runner_operators

DOMAIN = "float64."

# These operators only make, move or convert elements, and so take float64 as they are.
_MOVES = {
    f"aten.{name}"
    for names in (
        "view _unsafe_view _reshape_alias squeeze unsqueeze alias detach clone lift_fresh lift_fresh_copy expand",
        "zeros zeros_like new_zeros zero empty empty_like new_empty empty_strided new_empty_strided ones ones_like",
        "new_ones full full_like new_full fill scalar_tensor arange randint randint_like copy _to_copy",
        "cat repeat t transpose permute select slice select_scatter slice_scatter split_with_sizes flip as_strided",
        "constant_pad_nd index _unsafe_index embedding index_select gather scatter where masked_fill",
        "logical_not logical_and logical_or logical_xor any all",
    )
    for name in names.split()
} | {"idlemesh.Detach", "idlemesh.RequireFinite", "idlemesh.FromBits"}

FROM_BITS = define("FromBits")
torch.library.impl("idlemesh::FromBits", "cpu", lambda x: x.view(torch.float64).clone())
torch.library.register_fake("idlemesh::FromBits", lambda x: torch.empty_like(x, dtype=torch.float64))


def is_move(op: Any) -> bool:
    return name_of(op) in _MOVES


def name_in_float64(op: Any) -> str | None:
    """Returns the name of the runner's operator that computes op in float64, if it has one."""
    if is_move(op):
        return name_of(op)
    name = name_of(op).replace("aten.", DOMAIN)
    return name if name.startswith(DOMAIN) and name in runner_operators() else None


def has_float64(node: Node) -> bool:
    """Reports whether one of a node's results is float64."""
    value = node.meta.get("val")
    specs = value if isinstance(value, list) else [value]
    return any(isinstance(spec, Spec) and spec.dtype is torch.float64 for spec in specs)


def touches_float64(node: Node) -> bool:
    """Reports whether a node reads or returns float64."""
    if has_float64(node):
        return True
    return any(map(has_float64, node.all_input_nodes)) and any(map(has_float64, inputs_of(node)))
