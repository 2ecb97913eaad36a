"""Fuses chains of elementwise operators into programs of the expression kernel, which make one pass over memory.

Every instruction rounds its result, so a program has the bits of the operators that it replaces.
"""

from collections import Counter
from collections.abc import Sequence
from typing import Any

import torch
from torch.fx import Node

from .._format.contract import CONSTANT_BYTES, MAX_OPERANDS, MAX_PROGRAM, MAX_STACK
from .._ops.aten import Spec, bind, inputs_of, is_float32, name_of

# A program is in postfix order. A node or a number pushes its value, and a string applies that function.
Program = list[Node | float | str]

FUSES = "fuses"  # A value under this key in a node's meta overrides is_worth_fusing.

_MIN_ELEMENTS = 1 << 12  # The runner may compute a smaller tensor without a kernel.
# Fusion delays an operator by at most this many nodes, since its operands stay in memory until then.
_MAX_DISTANCE = 16

_COPIES = {"aten.clone", "aten.copy", "aten._to_copy", "aten.view"}
_UNARY = {"abs", "exp", "log", "neg", "reciprocal", "sigmoid", "sqrt", "tanh"}
_BINARY = {"add", "sub", "mul", "div", "maximum", "minimum"}


def _scaled(operand: Any, factor: Any) -> list[Any]:
    return [operand] if factor == 1 else [operand, factor, "mul"]


def _formula(name: str, args: dict[str, Any]) -> list[Any] | None:
    """Returns an elementwise call as operands and operations in postfix order, or None if it has no such form."""
    x = args.get("self")
    if name in _UNARY:
        return [x, name]
    if name in _BINARY and args.get("rounding_mode") is None:
        return [x, *_scaled(args["other"], args.get("alpha", 1)), name]
    if name in ("addcmul", "addcdiv"):
        return [x, *_scaled(args["tensor1"], args["value"]), args["tensor2"], name.removeprefix("addc"), "add"]
    if name == "clamp":
        low = [] if args["min"] is None else [args["min"], "maximum"]
        high = [] if args["max"] is None else [args["max"], "minimum"]
        return [x, *low, *high]
    if name == "pow" and args["exponent"] == 2:
        return [x, "square"]
    if name in ("clone", "_to_copy", "view") or name == "pow" and args["exponent"] == 1:
        return [x]
    return {"rsqrt": [x, "sqrt", "reciprocal"], "copy": [args.get("src")]}.get(name)


def is_worth_fusing(node: Node) -> bool:
    spec = node.meta.get("val")
    return isinstance(spec, Spec) and spec.shape.numel() >= _MIN_ELEMENTS


def _program_of(node: Node) -> Program | None:
    """Returns the program for one node, if it is elementwise and all its tensors are floats."""
    op = node.target
    if not isinstance(op, torch._ops.OpOverload) or op.namespace != "aten":
        return None
    formula = _formula(name_of(op).removeprefix("aten."), bind(op, node.args, node.kwargs))
    if formula is None or not node.meta.get(FUSES, is_worth_fusing(node)):
        return None
    operands = operands_of(formula)
    if not all(is_float32(x.meta["val"].dtype) for x in (node, *operands)):
        return None
    shapes = {x.meta["val"].shape for x in operands}
    if (torch.broadcast_shapes(*shapes) if len(shapes) > 1 else shapes.pop()) != node.meta["val"].shape:
        return None
    return [x if isinstance(x, (Node, str)) else float(x) for x in formula]


def operands_of(program: Program) -> list[Node]:
    """Returns the distinct tensors that a program reads."""
    return list(dict.fromkeys(x for x in program if isinstance(x, Node)))


def _fits(program: Program) -> bool:
    depth = 0
    for x in program:
        if not isinstance(x, str):
            depth += 1
        elif x in _BINARY:
            depth -= 1
        if depth > MAX_STACK:
            return False
    size = sum(CONSTANT_BYTES if isinstance(x, float) else 1 for x in program)
    return size <= MAX_PROGRAM and len(operands_of(program)) <= MAX_OPERANDS


def fuse(nodes: Sequence[Node]) -> tuple[dict[Node, Program], set[Node]]:
    """Returns the programs that replace some of a graph's live nodes, and the nodes that those have absorbed."""
    readers = Counter(source for node in nodes for source in set(inputs_of(node)))
    programs: dict[Node, Program] = {}
    parts: dict[Node, list[Node]] = {}  # This has the earlier nodes in each program.
    movable: dict[Node, int] = {}  # This has the position of each node that a later one may absorb.
    for position, node in enumerate(nodes):
        if getattr(node.target, "namespace", None) == "idlemesh":  # These may overwrite an operand.
            movable.clear()
        program = _program_of(node)
        if program is None:
            continue
        parts[node] = []
        for operand in operands_of(program):
            is_near = operand in movable and position - movable[operand] <= _MAX_DISTANCE
            if not is_near or readers[operand] > 1 or operand.meta["val"].shape != node.meta["val"].shape:
                continue
            longer: Program = [y for x in program for y in (programs[operand] if x is operand else [x])]
            if _fits(longer):
                program = longer
                parts[node] += [operand, *parts.pop(operand)]
        programs[node] = program
        movable[node] = position
    # A copy is free, and the runner has faster kernels for one operator.
    chains = [node for node in parts if sum(name_of(x.target) not in _COPIES for x in (node, *parts[node])) > 1]
    return {node: programs[node] for node in chains}, {part for node in chains for part in parts[node]}
