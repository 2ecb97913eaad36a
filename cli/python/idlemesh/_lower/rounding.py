"""Gives 16-bit tensors the values of their types, although the runner computes and stores all floats as float32.

The result of each recorded call is rounded, as in PyTorch. These values are not:

- a value within a decomposition or a fused layer, which PyTorch's own kernels keep in float32 too;
- a value that only moves elements which are rounded already;
- a value that stays within autocast or the backward pass, unless a cast has made it and a call reads it in another
  type.

Such a cast keeps the range of float32. A gradient therefore does not underflow there, even without a scaled loss.
"""

import math
import operator
from collections.abc import Container, Iterator, Sequence
from contextlib import contextmanager
from enum import Flag, auto
from typing import Any

import torch
from torch.fx import Node

from .._capture.fused_optimizers import ADAMW_STEP, SGD_STEP
from .._capture.recording import Call
from .._ops.aten import HALVES, Spec, arguments, define, inputs_of, name_of
from .functional import CALL, Builder

ROUND = define("Round")
ROUNDS_IN_PLACE = 2  # This is the position of its argument in_place.
UNROUNDED = "unrounded"  # A node with this key in its meta gets rounded, and so does one that replaces it.

# The comparison with eager PyTorch runs the graph in its true types.
torch.library.impl("idlemesh::Round", "cpu", lambda x, *_: x.clone())
torch.library.register_fake("idlemesh::Round", lambda x, *_: torch.empty_like(x))

_CASTS = {"aten._to_copy", "aten.copy"}
# Each element of these operators' results is zero, one, or an element of an argument, perhaps with another sign.
_MOVES = _CASTS | {
    f"aten.{name}"
    for names in (
        "view clone t transpose permute select slice expand as_strided flip repeat cat split_with_sizes",
        "select_scatter slice_scatter constant_pad_nd index index_select gather embedding scatter where masked_fill",
        "empty empty_like empty_strided new_empty new_empty_strided zero zeros zeros_like new_zeros bernoulli",
        "ones ones_like new_ones fill full full_like new_full scalar_tensor",
        "neg abs relu threshold_backward clamp maximum minimum amax amin sort topk max_pool2d_with_indices",
    )
    for name in names.split()
}


class _Use(Flag):
    """Says what becomes of a node's elements, directly or through nodes that only move them."""

    NONE = 0
    LEAVES_CALL = auto()
    LEAVES_TYPE = auto()
    # A value with only the first use may vanish within a fused layer, but one with both must exist.
    VISIBLE = LEAVES_CALL | LEAVES_TYPE


@contextmanager
def rounding(builder: Builder, calls: Sequence[Call]) -> Iterator[None]:
    """Adds Round to the graph of some recorded calls, whose layers are fused within the context.

    The graph must have no dead nodes.
    """
    mixed = {index for index, call in enumerate(calls) if call.is_mixed}
    casts = {index for index, call in enumerate(calls) if name_of(call.op).rstrip("_") in _CASTS}
    moved: dict[Node, _Use] = {}
    for node in reversed(list(builder.graph.nodes)):
        if node.op != "call_function" or node.target is ROUND or _dtype(node) not in HALVES:
            continue
        use = _Use.NONE
        for reader in node.users:
            use |= _use_by(reader, node, mixed) | moved.get(reader, _Use.NONE)
        is_cast = node.meta[CALL] in casts and (bool(use) or node.meta[CALL] not in mixed)
        if _is_move(node):
            moved[node] = use
        elif use is _Use.VISIBLE or is_cast:
            _round(builder, node, keeps_range=_Use.LEAVES_CALL not in use)
        elif _Use.LEAVES_CALL in use:
            node.meta[UNROUNDED] = True
    yield
    for node in list(builder.graph.nodes):
        if node.meta.pop(UNROUNDED, False):
            _round(builder, node, keeps_range=False)


def rounded(x: torch.Tensor, dtype: torch.dtype) -> Any:
    """Converts a tensor to a 16-bit type within a decomposition, where a plain cast would not round."""
    return ROUND(x.to(dtype), _format(dtype, keeps_range=False), False)


def _format(dtype: torch.dtype, keeps_range: bool) -> str:
    if dtype is torch.bfloat16:
        return "bfloat16"
    return "float16_wide" if keeps_range else "float16"


def is_narrowing(node: Node) -> bool:
    """Reports whether a node is a cast to 16 bits that may change a value."""
    return _name(node) in _CASTS and _dtype(node) in HALVES and not _is_move(node)


def _use_by(reader: Node, node: Node, mixed: Container[int]) -> _Use:
    if _is_optimizers_state(node) and _name(reader) not in _CASTS:
        return _Use.NONE
    if reader.op == "output":
        return _Use.VISIBLE
    if reader.target is ROUND or node not in inputs_of(reader):
        return _Use.NONE
    own, other = node.meta[CALL], reader.meta[CALL]
    stays = own == other or own in mixed and other in mixed
    use = _Use.NONE if stays else _Use.LEAVES_CALL
    return use if _dtype(reader) is _dtype(node) else use | _Use.LEAVES_TYPE


def _is_optimizers_state(node: Any) -> bool:
    """Reports whether a node is the state of a fused update. It stays in float32 unless it is copied to a tensor."""
    return node.target is operator.getitem and node.args[0].target in (SGD_STEP, ADAMW_STEP) and node.args[1] == 1


def _is_move(node: Any) -> bool:
    """Reports whether a node's elements have its 16-bit type if those of its inputs have theirs."""
    dtype = _dtype(node)
    if node.target is operator.getitem:
        return _is_move(node.args[0])
    if _name(node) == "aten.index_put":
        is_selection = not any(node.args[3:]) and not node.kwargs.get("accumulate")
    else:
        is_selection = _name(node) in _MOVES
    if not is_selection:
        return False
    exact = (dtype, torch.bool) if _name(node) in _CASTS else (dtype, torch.bool, torch.int32, torch.int64)
    numbers = (value for _, kind, value in arguments(node) if "number" in kind and not isinstance(value, Node))
    return all(_dtype(x) in exact for x in inputs_of(node)) and all(_is_exact(x, dtype) for x in numbers)


def _is_exact(number: float, dtype: Any) -> bool:
    with torch._C._DisableTorchDispatch(), torch._C.DisableTorchFunction():
        return math.isnan(number) or torch.tensor(number, dtype=torch.float64).to(dtype).item() == number


def _name(node: Node) -> str:
    return name_of(node.target) if isinstance(node.target, torch._ops.OpOverload) else ""


def _dtype(node: Node) -> torch.dtype | None:
    """Returns the type of a node's first result."""
    value = node.meta.get("val")
    spec = next((x for x in value if x is not None), None) if isinstance(value, list) else value
    return None if spec is None else spec.dtype


def _round(builder: Builder, node: Node, keeps_range: bool) -> None:
    """Gives a node's readers its rounded value. The items of a node with several results are rounded one by one."""
    spec = node.meta["val"]
    if not isinstance(spec, Spec) or not spec.shape.numel():
        return
    with builder.graph.inserting_after(node):
        result = builder.add(spec, ROUND, node, _format(spec.dtype, keeps_range), False)
    result.meta[CALL] = node.meta[CALL]
    node.replace_all_uses_with(result, lambda reader: reader is not result)
