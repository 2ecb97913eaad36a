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
def test_layer_that_is_frozen_for_the_next_stage_keeps_its_training():
    state, want = objects(torch.optim.AdamW), objects(torch.optim.AdamW)
    earlier = train(state, BATCHES[1:2])
    idlemesh.Run(earlier.id, *want).wait()
    for own, resume in (state, earlier), (want, None):
        own[0][0].requires_grad_(False)
        train(own, BATCHES[2:3], resume=resume).wait()
    assert_equal(state, want)
    with pytest.raises(idlemesh.InvalidInput, match="resume must be"):
        train(state, BATCHES[:1], resume=3)


@pytest.mark.usefixtures("unquoted")
def test_what_the_user_changes_before_resuming_is_obeyed():
    state = objects(torch.optim.AdamW)
    earlier = train(state, BATCHES[1:2])
    earlier.wait()
    state[0][0].weight.data[:300] = 0
    state[0][2].reset_parameters()
    state[1].state[state[0][0].weight]["exp_avg"].zero_()
    state[1].param_groups[0]["lr"] = 0.01
    want = objects(torch.optim.AdamW)
    for target, source in zip(want, state):
        target.load_state_dict(copy.deepcopy(source.state_dict()))
    train(want, BATCHES[2:3]).wait()
    with pytest.warns(match="your values of .* and 2 more"):
        train(state, BATCHES[2:3], resume=earlier).wait()
    assert_equal(state, want)
    with pytest.warns(match=r"\(optimizer\) is not like the run's AdamW"):
        train(objects(torch.optim.SGD), BATCHES[:1], resume=earlier, dry_run=True)


def small(steps=4):
    torch.manual_seed(1)
    model = nn.Sequential(nn.Linear(600, 2).requires_grad_(False), nn.Linear(2, 1)).half()
    optimizer = torch.optim.Adam(model.parameters(), 0.1)
    return model, optimizer, torch.optim.lr_scheduler.LinearLR(optimizer, 1, 0, steps)


HALVES = [batch.half() for batch in BATCHES]


@pytest.mark.usefixtures("unquoted")
def test_ended_schedule_and_other_frozen_weights_are_named():
    earlier = train(small(), HALVES, compare=False)
    options = {"resume": earlier, "compare": False}
    with pytest.raises(idlemesh.InvalidInput, match="learning rate is 0 in every step"):
        train(small(), HALVES, dry_run=True, **options)
    state = small(steps=8)
    state[0][0].bias.data += 1
    with pytest.warns(match="total_iters differs"), pytest.raises(idlemesh.InvalidInput, match="frozen.* 0.bias"):
        train(state, HALVES[:2], **options)
    with pytest.raises(idlemesh.InvalidInput, match="strict=False"):
        idlemesh.Run(earlier.id, *state).load()
    assert not state[1].state

    state = small(steps=8)
    with pytest.warns(match="total_iters differs"):
        later = train(state, HALVES[:2], **options)
    state[0][0].bias.data += 1
    with pytest.raises(idlemesh.InvalidInput, match="strict=False"):
        later.wait()
    with pytest.warns(match="trained against other values of 0.bias"):
        later.load(strict=False)
    assert state[1].param_groups[0]["lr"] == pytest.approx(0.075)
    assert state[1].state[state[0][1].bias]["step"] == 8


@pytest.mark.usefixtures("unquoted")
@pytest.mark.filterwarnings("ignore:.*has resumed this run before")
def test_failed_run_goes_on_within_a_group_of_accumulated_batches():
    options = {"accumulation_steps": 2, "compare": False}
    failed = train(small(), [*HALVES[:3], HALVES[3] * torch.nan, *HALVES[4:]], **options)
    with pytest.raises(idlemesh.NotFinite, match="resume="):
        failed.wait()
    with pytest.raises(idlemesh.InvalidInput, match="does not start with the 3 batches"):
        train(small(), [HALVES[i] for i in (0, 2, 1, 3)], resume=failed, **options)
    with pytest.raises(idlemesh.InvalidInput, match="does not start with the run's first batch"):
        train(small(), HALVES[::-1], resume=failed, **options)

    with pytest.raises(idlemesh.InvalidInput, match="does not start with the run's first batch"):
        train(small(), iter(HALVES[3:]), resume=failed, **options)

    want = small()
    train(want, HALVES, **options).wait()
    loaded, repeated = small(), small()
    for state in loaded, repeated:
        idlemesh.Run(failed.id, *state).load()
        state[1].param_groups[0]["lr"] /= 2
        state[2].total_iters = 9
    train(loaded, HALVES[3:], **options).wait()
    with pytest.warns(match="your values of .*lr"):
        train(repeated, HALVES, resume=failed, **options).wait()
    assert_equal(repeated, loaded)


@pytest.mark.parametrize("width", [4, long_case(64)])
@pytest.mark.usefixtures("unquoted")
def test_frozen_layer_gives_the_same_bits_whether_the_job_trains_it_later_or_not(width):
    def first_outputs(epochs):
        torch.manual_seed(1)
        layers = [nn.Embedding(80, 8), nn.Tanh(), nn.Conv2d(width, width, 5), nn.Flatten(), nn.Linear(16 * width, 128)]
        model, tokens = nn.Sequential(*layers).requires_grad_(False), torch.randint(80, (4, width, 8))
        optimizer = torch.optim.SGD(model.parameters())

        def step(x):
            if model[0].weight.requires_grad:
                model(x).sum().backward()
                optimizer.step()

        options = {"validate": lambda x: {"y": model(x)}, "validation": [tokens], "epochs": epochs, "compare": False}
        run = idlemesh.loop(step, [tokens], state=[model, optimizer], after_epoch=model.requires_grad_, **options)
        run.wait()
        return run.tensors["val_y"][1][0]

    with pytest.warns(match="get no gradient"):
        assert first_outputs(1).equal(first_outputs(2))


@pytest.mark.usefixtures("unquoted")
def test_replaced_objects_are_loaded_or_named():
    def new_state():
        return {"layer": nn.ReLU(), "function": torch.tanh, "own": None}

    def replace():
        state.update(layer=nn.LeakyReLU(0.5), function=nn.functional.silu, own=lambda: 7)

    state, picked_up = new_state(), new_state()
    run = idlemesh.loop(torch.sum, BATCHES[:1], state=state, after_epoch=replace)
    run.wait()
    with pytest.raises(idlemesh.InvalidInput, match=r"has changed state\['own'\], which cannot be loaded"):
        idlemesh.Run(run.id, state=picked_up).load()
    assert state["own"]() == 7 and picked_up["own"] is None
    assert picked_up["layer"](-torch.ones(())) == -0.5 and picked_up["function"] is nn.functional.silu


@pytest.mark.usefixtures("unquoted")
def test_bad_batch_before_an_update_does_not_spoil_the_checkpoint():
    batches = [HALVES[1], HALVES[2] * torch.nan, HALVES[3]]
    model, optimizer, _ = state = small()

    def step(batch):
        model(batch[1]).sum().backward()
        if batch[0] == 2:
            optimizer.step()

    def loop(**options):
        return idlemesh.loop(step, list(enumerate(batches)), state=state, compare=False, **options)

    of_train, of_loop = train(small(), batches, accumulation_steps=3, compare=False), loop()
    for run in of_train, of_loop:
        with pytest.raises(idlemesh.NotFinite):
            run.wait()
    assert of_train.load() == 1 and of_train.model[1].weight.grad.isfinite().all()
    with pytest.warns(match="not finite, so they start from zero"):
        loop(resume=of_loop).wait()
    assert optimizer.state[model[1].weight]["step"] == 1


@pytest.mark.usefixtures("unquoted")
def test_outdated_hidden_state_is_not_taken_for_an_edit_in_a_chain_of_runs():
    state, run = {"hidden": torch.zeros(2), "count": torch.zeros(2)}, None

    def step(x):
        state["count"] += 1
        state["hidden"] = state["hidden"] + x

    for _ in range(3):
        run = idlemesh.loop(step, [torch.ones(2)], state=state, resume=run, compare=False)
    run.wait()
    assert state["hidden"].tolist() == state["count"].tolist() == [3, 3]


FORMULAS = {
    "add": lambda x, y, n: torch.add(x, y, alpha=n),
    "rsub": lambda x, y, n: n - x,
    "div": lambda x, y, n: x / n,
    "lerp": lambda x, y, n: x.lerp(y, n),
    "addcdiv": lambda x, y, n: x.addcdiv(y, x, value=n),
    "fraction": lambda x, y, n: x.abs() ** n,
    "cube": lambda x, y, n: x ** round(4 * n),
    "power": lambda x, y, n: x ** (10 * n),
    "base": lambda x, y, n: n**x,
    "addmm": lambda x, y, n: torch.addmm(x, x, y, beta=n, alpha=n),
    "adapter": lambda x, y, n: x @ y + x @ x @ y * n,
    "two factors": lambda x, y, n: x + x @ y * n * 0.3,
}


@pytest.mark.usefixtures("unquoted")
def test_number_gives_the_same_bits_whether_it_varies_in_a_job_or_not():
    x, y = torch.randn(2, 288, 288)

    def results(numbers):
        state = {}
        step = lambda batch: state.update({name: formula(*batch) for name, formula in FORMULAS.items()})
        idlemesh.loop(step, [(x, y, number) for number in numbers], state=state, compare=False).wait()
        return state

    constant, varying = results([0.7]), results([0.8, 0.8, 0.7])
    assert [name for name in FORMULAS if not constant[name].equal(varying[name])] == []


@pytest.mark.usefixtures("unquoted")
def test_results_of_item_behave_and_come_back_as_python_numbers():
    def run(*stages):
        meter = {"sum": 0.0, "count": 0, "mean": 0.0}

        def step(x):
            meter["previous"] = meter["sum"]
            meter["sum"] += x.item()
            meter["count"] += (x > 1).sum().item()
            meter["mean"] = 0.9 * meter["mean"] + x.item() / 10

        for numbers in stages:
            idlemesh.loop(step, torch.tensor(numbers), state=meter).wait()
        return meter

    whole = run([1.0, 2.0, 4.0])
    assert whole == pytest.approx({"previous": 3, "sum": 7, "count": 2, "mean": 0.661})
    assert list(map(type, whole.values())) == [float, int, float, float]
    assert repr(run([1.0, 2.0], [4.0])) == repr(whole)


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
