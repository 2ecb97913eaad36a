"""What a run tells before it starts, and what it gives back however it ends."""

import json
import shutil
import warnings
from pathlib import Path

import idlemesh
import pytest
import torch
import torch.nn.functional as F
from campaigns import long_case
from steps import network, plain_step, points
from torch import nn


class CountingLoader(list):
    passes = 0

    def __iter__(self):
        self.passes += 1
        return super().__iter__()


def sgd_loop(model, loader, **options):
    optimizer = torch.optim.SGD(model.parameters(), 0.1)
    return idlemesh.loop(plain_step(model, optimizer), loader, state=[model, optimizer], **options)


def test_dry_run_has_only_its_quote():
    model, before = nn.Linear(6, 3000), len(idlemesh.jobs(limit=1000))
    optimizer = torch.optim.AdamW(model.parameters(), 0.1)
    scheduler = torch.optim.lr_scheduler.StepLR(optimizer, 1, 0.5)
    batches = [torch.randn(100, 6), torch.randn(7, 6)]
    run = idlemesh.train(model, lambda m, x: m(x).sum(), optimizer, batches, scheduler=scheduler, dry_run=True)
    weights, activations = 4 * 7 * 3000, 4 * 100 * 3000
    assert run.quote.price[0] > 0 and run.quote.duration[0] > 0 and run.quote.refusal is None
    assert run.quote.device_memory > 3 * weights + activations and run.quote.upload_bytes > weights
    assert "on the device" in str(run.quote) and "to upload" in str(run.quote)
    assert len(idlemesh.jobs(limit=1000)) == before and scheduler.last_epoch == 0
    with pytest.raises(idlemesh.InvalidInput, match="a dry run has only its quote"):
        run.wait()


@pytest.mark.parametrize(
    ("options", "error", "message"),
    [
        ({"epoch": 3}, idlemesh.InvalidInput, "epoch"),
        ({"shards": 2}, idlemesh.InvalidInput, "shards"),
        ({"max_total": 1e7}, idlemesh.InsufficientFunds, "holds"),
        ({"min_vram": "900GiB"}, idlemesh.NoProvider, "900"),
    ],
)
def test_wrong_option_is_refused_before_the_loader_runs(options, error, message):
    loader = CountingLoader([points()])
    with pytest.raises(error, match=message):
        sgd_loop(network(), loader, **options)
    assert loader.passes == 0


def test_run_that_will_exceed_a_limit_is_told_its_last_step():
    def loss_fn(model, x):
        big = x.expand(4096, 4096)
        for _ in range(20):
            big = big @ big
        return model(big[0, :1]).sum()

    model = nn.Linear(1, 1)
    arguments = model, loss_fn, torch.optim.SGD(model.parameters(), 0.1), [torch.ones(1)] * 1000
    with pytest.warns(UserWarning) as caught:
        quote = idlemesh.train(*arguments, max_total=0.004, timeout="1m", compare=False, dry_run=True).quote
    budget, time = (str(warning.message) for warning in caught)
    assert "max_total is 0.004" in budget and f"near step {int(4 / quote.price[0]):,} of 1,000" in budget
    assert "timeout is 60 s" in time and f"near step {int(120_000 / sum(quote.duration)):,} of 1,000" in time


@pytest.mark.parametrize(("verify", "runs"), [long_case(False, 1), (True, 2)])
def test_quote_includes_the_check_of_a_verified_run(verify, runs):
    quote = sgd_loop(network(), [points()], dry_run=True, verify=verify).quote
    hours = quote.gpu_seconds / 3600
    assert [price / hours for price in quote.price] == pytest.approx([runs * rate for rate in quote.rates])


@pytest.mark.usefixtures("unquoted")
def test_run_without_retention_is_erased_only_after_it_has_loaded():
    run = sgd_loop(network(), [points()] * 2, no_retention=True)
    with pytest.raises(idlemesh.InvalidInput):
        idlemesh.Run(run.id, state=[nn.Linear(1, 1)]).wait()
    run.wait()
    assert run.steps == 2
    with pytest.raises(idlemesh.Error, match="erased"):
        run.load()


@pytest.mark.usefixtures("unquoted")
def test_loader_is_started_once_and_shuffles_as_in_a_local_loop():
    loader = torch.utils.data.DataLoader(torch.arange(8.0)[:, None], 1, shuffle=True)
    model = nn.Linear(1, 1, bias=False)
    nn.init.ones_(model.weight)
    torch.manual_seed(5)
    run = idlemesh.train(model, lambda m, x: m(x).sum(), torch.optim.SGD(model.parameters(), 0), loader, epochs=2)
    run.wait()
    torch.manual_seed(5)
    assert run.losses == [x.item() for _ in range(2) for x in loader]


@pytest.mark.parametrize("kind", [torch.optim.Adam, long_case(torch.optim.Adadelta)])
@pytest.mark.usefixtures("unquoted")
def test_run_stops_before_its_state_is_no_longer_finite(kind):
    def start(batches):
        torch.manual_seed(1)
        model = network()
        optimizer = kind(model.parameters())
        return idlemesh.loop(plain_step(model, optimizer), batches, state=[model, optimizer]), model, optimizer

    batches = [points() for _ in range(6)]
    batches[3][0][0, 0] = torch.nan
    (run, model, optimizer), (shorter, *want) = start(batches), start(batches[:3])
    with pytest.raises(idlemesh.NotFinite, match=r"(?s)not finite.*run.load\(\)"):
        run.wait()
    assert not optimizer.state and run.load() == 3
    shorter.wait()
    assert run.metrics == shorter.metrics
    for got, own in zip((model.state_dict(), optimizer.state_dict()["state"]), (x.state_dict() for x in want)):
        torch.testing.assert_close(got, own.get("state", own), rtol=0, atol=0)


@pytest.mark.usefixtures("unquoted")
def test_loss_that_overflows_is_nan_but_does_not_stop_a_finite_state():
    model = nn.Linear(1, 1)
    optimizer = torch.optim.SGD(model.parameters(), 0.1)

    def step(logits):
        model(torch.ones(1)).sum().backward()
        optimizer.step()
        return {"loss": F.cross_entropy(logits, torch.tensor([0])), 'a "name"': -logits.sum()}

    run = idlemesh.loop(step, [torch.tensor([[torch.inf, 0]])], state=[model, optimizer])
    run.wait()
    assert str(run.metrics) == """{'loss': [nan], 'a "name"': [-inf]}"""


@pytest.mark.usefixtures("unquoted")
def test_run_does_not_load_into_objects_that_differ():
    run, other = sgd_loop(network(), [points()]), nn.Sequential(nn.Linear(6, 16), nn.Tanh(), nn.Linear(16, 4))
    before = other[0].weight.clone()
    with pytest.raises(idlemesh.InvalidInput, match=r"tensor state\[0\].2.weight of shape \[3, 16\]"):
        idlemesh.Run(run.id, state=[other]).wait()
    assert other[0].weight.equal(before)


@pytest.mark.usefixtures("unquoted")
def test_run_of_loop_names_its_form_if_nothing_matches():
    run = sgd_loop(network(), [points()])
    for form in ({"model": network()}, {"state": {"model": network()}}, {"state": []}):
        with pytest.raises(idlemesh.InvalidInput, match=r"idlemesh.loop.*Run\(id, state=.*in state\[0\]"):
            idlemesh.Run(run.id, **form).wait()
    only_metrics = idlemesh.Run(run.id)
    only_metrics.wait()
    assert len(only_metrics.losses) == 1


def serve_outputs(monkeypatch, sample, labels):
    outputs = Path(__file__).parent / "testdata" / sample
    status = {"job": "j-sample", "labels": labels, "shards": 1, "state": "done"}
    for method in ("status", "wait"):
        monkeypatch.setattr(idlemesh.Job, method, lambda *_, **__: status)
    download = lambda _, to, **__: shutil.copytree(outputs, Path(to), dirs_exist_ok=True)
    monkeypatch.setattr(idlemesh.Job, "_download", download)


def test_journal_that_the_provider_has_replaced_is_refused(monkeypatch):
    serve_outputs(monkeypatch, "run-with-journal-1", {"idlemesh.journal": "0" * 32})
    with pytest.raises(idlemesh.VerificationFailed, match="another journal"):
        idlemesh.Run("j-sample", nn.Linear(2, 1)).wait()


each_stored_run = pytest.mark.parametrize(
    ("sample", "labels"),
    [
        ("run-6e6008bd", {"scheduler-steps": "2"}),
        ("run-with-journal-1", {"idlemesh.journal": "4131a6adc5b1aa80d3423fa30792b240"}),
        ("run-9f9fb921", {"idlemesh.journal": "250b0160eea5f8d98af855714910da48"}),
    ],
)


@each_stored_run
def test_run_of_train_names_its_form_if_nothing_matches(sample, labels, monkeypatch):
    serve_outputs(monkeypatch, sample, labels)
    with pytest.raises(idlemesh.InvalidInput, match=r"idlemesh.train.*Run\(id, model, optimizer, scheduler\)"):
        idlemesh.Run("j-sample", state=[nn.Linear(2, 1)]).load()


@each_stored_run
def test_run_of_an_earlier_release_loads(sample, labels, monkeypatch):
    """Each sample holds the outputs of the same two steps."""

    def make():
        model = nn.Linear(2, 1)
        nn.init.ones_(model.weight), nn.init.zeros_(model.bias)
        optimizer = torch.optim.AdamW(model.parameters(), 0.1)
        return model, optimizer, torch.optim.lr_scheduler.StepLR(optimizer, 1, 0.5)

    serve_outputs(monkeypatch, sample, labels)
    got, (model, optimizer, scheduler), losses = make(), make(), []
    run = idlemesh.Run("j-sample", *got)
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        run.wait()

    for x in torch.arange(4.0).view(2, 1, 2):
        optimizer.zero_grad()
        loss = model(x).square().sum()
        loss.backward()
        optimizer.step()
        scheduler.step()
        losses.append(loss.item())
    assert run.losses == pytest.approx(losses, rel=1e-4)
    assert run.validation_losses == pytest.approx([model(torch.tensor([0.0, 1.0])).square().item()], rel=1e-4)
    torch.testing.assert_close(got[0].state_dict(), model.state_dict(), rtol=1e-4, atol=1e-6)
    torch.testing.assert_close(got[1].state_dict()["state"], optimizer.state_dict()["state"], rtol=1e-4, atol=0)
    assert got[2].last_epoch == 2 and got[1].param_groups[0]["lr"] == 0.025


def test_stream_of_an_earlier_release_loads_with_its_saved_tensors(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """freeze_stream.py has written the sample. Three of its four batches of validation lie in erased parts."""
    shutil.unpack_archive(Path(__file__).parent / "testdata/run-8da145ad.zip", tmp_path)
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    serve_outputs(monkeypatch, tmp_path / "outputs", json.loads((tmp_path / "labels.json").read_text("utf-8")))
    total = torch.zeros(2, dtype=torch.float64)
    run = idlemesh.Run("j-sample", state={"total": total})
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        run.load()

    batch = torch.tensor([1 + 2**-40, 2], dtype=torch.float64)
    assert total.equal(2 * batch)
    assert run.validation_losses == [2, 2]  # Three samples have the loss 1, and one has 5.
    totals = {epoch: epoch * batch for epoch in (1, 2)}
    want = {
        "val_single": {epoch: [x.float()] * 2 for epoch, x in totals.items()},
        "val_double": {epoch: [x * 2] * 2 for epoch, x in totals.items()},
        "val_long": {epoch: [x.long() + 2**60] * 2 for epoch, x in totals.items()},
    }
    torch.testing.assert_close(run.tensors, want, rtol=0, atol=0)


def test_journal_of_an_earlier_release_leads_back_to_an_optimizer_without_state(monkeypatch):
    """Otherwise a run that is loaded and then finished would count its first steps twice."""
    serve_outputs(monkeypatch, "run-with-journal-1", {"idlemesh.journal": "4131a6adc5b1aa80d3423fa30792b240"})
    history = idlemesh.Run("j-sample")._checkpoint(None, None, is_whole=True).history
    assert history.first_leaves()["(optimizer)", ".state[0]"] == ("absent",)
