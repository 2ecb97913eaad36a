"""Turns assertions into nodes of the runner's operator Check, which fails a graph's run.

All conditions of a graph are gathered at its end, so that the runner waits for the device only once.
"""

from collections.abc import Sequence
from typing import NamedTuple

import torch
from torch.fx import Node

from .._ops.aten import CHECK, Spec, aten
from .functional import Builder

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
