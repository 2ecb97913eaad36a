"""Turns assertions into nodes of the runner's operator Check, which fails a graph's run.

All conditions of a graph are gathered at its end, so that the runner waits for the device only once.
"""

from collections.abc import Sequence
from typing import NamedTuple

import torch
from torch.fx import Node

from .._ops.aten import CHECK, Spec, aten
from .functional import CALL, Builder

# The comparison with eager PyTorch tests the conditions on its eager side.
torch.library.impl("idlemesh::Check", "cpu", lambda failed, *_: failed.clone())


class Assertion(NamedTuple):
    condition: Node
    """A tensor with one element, which must not be zero."""
    message: str
    call: int | None
    """The recorded call that has made the assertion."""


def add_checks(builder: Builder, assertions: Sequence[Assertion]) -> None:
    if not assertions:
        return
    flags = []
    for condition, _, builder.call in assertions:
        spec: Spec = condition.meta["val"]
        vector = builder.add(Spec(torch.Size([1]), spec.dtype), aten.view.default, condition, [1])
        # A device that computes nothing leaves zeros, so zero stands for success.
        flags.append(builder.add(Spec(torch.Size([1]), torch.bool), aten.logical_not.default, vector))
    spec = Spec(torch.Size([len(flags)]), torch.bool)
    failed = builder.add(spec, aten.cat.default, flags)
    for index, (_, message, builder.call) in enumerate(assertions):
        builder.add(spec, CHECK, failed, index, message)


def keep_alive(builder: Builder, nodes: Sequence[Node]) -> None:
    """Makes the runner compute some unused nodes of a finished graph, so that it rejects their invalid operands.

    Each gets an assertion that always holds, which is that its first element is not less than itself.
    """
    assertions = []
    one = torch.Size([1])
    with builder.graph.inserting_before(builder.graph.output_node()):
        for node in nodes:
            spec: Spec = node.meta["val"]
            builder.call = node.meta[CALL]
            flat = builder.add(Spec(torch.Size([spec.shape.numel()]), spec.dtype), aten.view.default, node, [-1])
            first = builder.add(Spec(one, spec.dtype), aten.slice.Tensor, flat, 0, 0, 1, 1)
            is_less = builder.add(Spec(one, torch.bool), aten.lt.Tensor, first, first)
            holds = builder.add(Spec(one, torch.bool), aten.logical_not.default, is_less)
            assertions.append(Assertion(holds, "an unused result is less than itself", builder.call))
        add_checks(builder, assertions)
    builder.call = None
