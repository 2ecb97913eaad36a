"""Runs that continue from an earlier run's state on the mesh."""

import copy

import idlemesh
import numpy as np
import pytest
import torch
from campaigns import long_case
from idlemesh._format import onnx
from torch import nn

BATCHES = [torch.full((4, 600), i / 7) for i in range(6)]


def objects(kind):
    """The first weight is large enough to stay on the mesh, and all other tensors are downloaded."""
    torch.manual_seed(1)
    model = nn.Sequential(nn.Linear(600, 600), nn.Tanh(), nn.Linear(600, 1))
    optimizer = kind(model.parameters(), 1e-3)
    return model, optimizer, torch.optim.lr_scheduler.ExponentialLR(optimizer, 0.9)


def train(state, batches, **options):
    model, optimizer, scheduler = state
    options = {"scheduler": scheduler, "audit": "none", "max_total": 1, **options}
    return idlemesh.train(model, lambda m, x: (m(x) - 1).square().mean(), optimizer, batches, **options)


def assert_equal(got, want):
    torch.testing.assert_close(got[0].state_dict(), want[0].state_dict(), rtol=0, atol=0)
    torch.testing.assert_close(got[1].state_dict()["state"], want[1].state_dict()["state"], rtol=0, atol=0)
    assert got[1].param_groups[0]["lr"] == want[1].param_groups[0]["lr"]


@pytest.mark.parametrize("kind", [torch.optim.AdamW, long_case(torch.optim.RMSprop)])
def test_chain_of_runs_equals_one_run(kind):
    want, state = objects(kind), objects(kind)
    train(want, BATCHES).wait()
    run = train(state, BATCHES[:2])
    before = copy.deepcopy(state)
    for first in (2, 4):
        run = train(state, BATCHES[first : first + 2], resume=run)
        assert run.quote.upload_bytes < 1 << 20
        assert_equal(state, before)
    run.wait()
    assert_equal(state, want)

    picked_up = objects(kind)
    idlemesh.Run(run.id, *picked_up).wait()
    assert_equal(picked_up, want)


@pytest.mark.usefixtures("unquoted")
def test_tensor_that_would_be_stale_is_refused():
    state = objects(torch.optim.AdamW)
    earlier = train(state, BATCHES[:1])
    state[0][0].weight.requires_grad_(False)
    with pytest.raises(idlemesh.InvalidInput, match=r"has trained 0\.weight"):
        train(state, BATCHES[:1], resume=earlier)
    assert not state[1].state
    with pytest.raises(idlemesh.InvalidInput, match="resume must be"):
        train(state, BATCHES[:1], resume=3)


def test_outputs_of_a_job_are_inputs_of_the_next(tmp_path):
    model, samples = tmp_path / "double.onnx", tmp_path / "x"
    onnx.save(model, onnx.graph([onnx.node("Add", ["x", "x"], ["y"])], ["y"], {"x": np.dtype(np.float32)}))
    samples.mkdir()
    for i in range(2):
        np.save(samples / f"{i}.npy", np.full(3, i + 1, np.float32))
    first = idlemesh.submit(model, inputs={"x": samples})
    first.wait()
    for path, output in (("y", "y/1.npy"), ("y/1.npy", "y.npy")):
        job = idlemesh.submit(model, inputs={"x": f"{first.id}/{path}"})
        job.wait()
        assert np.load(job.download(tmp_path / job.id) / output).tolist() == [8, 8, 8]
    with pytest.raises(idlemesh.NotFound, match="has no output"):
        idlemesh.submit(model, inputs={"x": f"{first.id}/z"})
