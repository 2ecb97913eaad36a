"""Tests the encoding of calls that scripts and traced functions share."""

import pytest
import torch
from idlemesh._capture.placeholder import Layout, Placeholder
from idlemesh._capture.recorder import TracedSignature
from idlemesh._capture.recording import arguments
from idlemesh._capture.signatures import CallEncoder, SignatureCache

aten = torch.ops.aten
ENCODER = CallEncoder(Placeholder, Layout.of, lift_limit=100)
X, Y = torch.zeros(2, 3), torch.zeros(4, 3)


@pytest.fixture(scope="module")
def shared_mesh():
    """Replaces the session's mesh, which these tests do not need."""


@pytest.mark.parametrize(
    ("op", "args", "kwargs", "lifts"),
    [
        (aten.add.Tensor, [X, 0.5], {"alpha": 2}, True),
        (aten.add.Tensor, [X, 101], {"alpha": 2}, True),
        (aten.cat.default, [[X, Y], 0], {}, False),
        (aten.index.Tensor, [X, [None, torch.zeros(1, dtype=torch.int64)]], {}, False),
        (aten.sum.dim_IntList, [X, [], True], {"dtype": torch.float16}, False),
        (aten.full.default, [[2, 3], 1.5], {"device": torch.device("cpu")}, True),
    ],
)
def test_signature_gives_its_call_back(op, args, kwargs, lifts):
    key, tensors, scalars = ENCODER.encode(op, args, kwargs, lifts)
    signature = SignatureCache(TracedSignature).add(op, key, scalars)
    assert arguments(signature.call, tensors.__getitem__, scalars.__getitem__) == (args, kwargs)
    assert signature.created == [Layout.of(op(*args, **kwargs))]


def test_only_lifted_numbers_share_a_key():
    def keys(numbers, lifts):
        return {ENCODER.encode(aten.mul.Tensor, [X, number], {}, lifts)[0] for number in numbers}

    assert len(keys([1, 1.0, True, 1 + 0j, 0.0, -0.0], lifts=False)) == 6
    assert len(keys([0.1, 0.2], lifts=True)) == len(keys([1, 100], lifts=True)) == 1
    assert len(keys([1, 1.0, 101, 102], lifts=True)) == 4
