"""Runs that end early or lose their provider, and runs that the mesh refuses."""

import copy
import subprocess
import sys
from pathlib import Path

import idlemesh
import pytest
import torch
from campaigns import long_case
from eager import billed_flop
from processes import until
from torch import nn

ENDLESS = 3000  # steps, which take minutes


def objects():
    torch.manual_seed(1)
    model = nn.Sequential(nn.Linear(256, 256), nn.Dropout(0.1), nn.Tanh(), nn.Linear(256, 256))
    optimizer = torch.optim.AdamW(model.parameters(), 1e-3)
    return [model, optimizer, torch.optim.lr_scheduler.ExponentialLR(optimizer, 0.999)]


def start(steps, **options):
    """Submits the first steps of one and the same run."""
    model, optimizer, scheduler = state = objects()

    def step(shift):
        x = torch.randn(2048, 256) + shift
        loss = (model(x) - x).square().mean()
        loss.backward()
        optimizer.step()
        scheduler.step()
        optimizer.zero_grad()
        return {"loss": loss}

    batches = [torch.tensor(i % 7 / 7) for i in range(steps)]
    return idlemesh.loop(step, batches, state=state, seed=1, **{"max_total": 50, **options}), state


def assert_equals_undisturbed(run, state):
    """Returns the FLOP of an undisturbed run with as many steps, which must give the same bits."""
    assert 0 < run.steps < ENDLESS
    undisturbed, want = start(run.steps, audit="none")
    flop = billed_flop(undisturbed.wait())
    assert run.metrics == undisturbed.metrics
    torch.testing.assert_close(state[0].state_dict(), want[0].state_dict(), rtol=0, atol=0)
    torch.testing.assert_close(state[1].state_dict()["state"], want[1].state_dict()["state"], rtol=0, atol=0)
    assert state[1].param_groups[0]["lr"] == want[1].param_groups[0]["lr"]
    assert state[2].state_dict() == want[2].state_dict()
    return flop


def assert_is_last_billed_step(run, state):
    """The bill may exceed the undisturbed run's only by the work of loading a longer journal, a sliver of one step."""
    flop = assert_equals_undisturbed(run, state)
    paid = sum(entry["receipt"]["usage"]["flop"] for entry in idlemesh.ledger(job=run.id, type="settle"))
    assert 0 <= paid - flop < 0.01 * flop / run.steps


def task(run):
    return run.status()["tasks"][0]


@pytest.fixture
def provided(mesh):
    mesh.start("provider", "for sale", f"--join={mesh.join}")
    mesh.await_providers(1)
    return mesh


def stopped():
    run, state = start(ENDLESS)
    with pytest.raises(idlemesh.StillRunning):
        run.wait(timeout=0.1)
    followed = []
    for metrics in run.follow():
        followed.append(metrics["loss"])
        if len(followed) == 10:
            run.stop()
    assert run.wait()["stopped"] and run.metrics["loss"] == followed
    return run, state


def cancelled():
    run, state = start(ENDLESS)
    until(lambda: task(run)["done"] >= 10)
    run.cancel()
    with pytest.raises(idlemesh.JobFailed, match=r"(?s)cancel.*run.load"):
        run.wait()
    run.load()
    return run, state


def timed_out():
    run, state = start(ENDLESS, timeout="15s")
    with pytest.raises(idlemesh.TimedOut):
        run.wait()
    run.load()
    return run, state


# No CPU can use up the smallest budget in a test, so the Go tests of cli/meshctl cover that.
@pytest.mark.campaign("pytorch-faults")
@pytest.mark.filterwarnings("ignore:the run needs about")
def test_interrupted_run_gives_the_state_of_its_last_billed_step(provided):
    for interrupted in stopped, cancelled, timed_out:
        assert_is_last_billed_step(*interrupted())


@pytest.mark.parametrize("interrupted", [stopped, long_case(cancelled)])
@pytest.mark.usefixtures("unquoted")
def test_run_that_is_interrupted_on_its_gateways_node_gives_its_last_billed_step(interrupted):
    assert_is_last_billed_step(*interrupted())


@pytest.mark.usefixtures("unquoted")
def test_run_goes_on_after_its_provider_is_killed(mesh):
    mesh.provider("first")
    mesh.await_providers(1)
    run, state = start(ENDLESS, audit="none")
    until(lambda: task(run)["done"] >= 10, longest_pause=0.5)
    mesh.nodes["first"].kill()
    mesh.provider("second")
    lost_at = task(run)["done"]

    def has_gone_on():
        status = run.status()
        assert not status["ended"], status
        return any(own["attempt"] == 2 and own["done"] > lost_at for own in status["tasks"])

    until(has_gone_on, longest_pause=0.5)
    run.stop()
    run.wait()
    assert_equals_undisturbed(run, state)


@pytest.mark.campaign("pytorch-faults")
def test_run_that_loses_its_provider_and_its_client_keeps_its_checkpoint(provided):
    code = "from test_interruptions import *; print(start(ENDLESS, max_total=1)[0].id)"
    client = subprocess.run([sys.executable, "-c", code], cwd=Path(__file__).parent, check=True, capture_output=True)
    run = idlemesh.Run(client.stdout.decode().strip(), state=(state := objects()))

    def checkpoint():
        try:
            return run.load()
        except idlemesh.NotFound:
            return 0

    saved = until(checkpoint)
    until(lambda: task(run)["done"] > saved)
    provided.nodes["provider"].kill()
    run.cancel()
    assert run.load() == saved

    provided.start("another", "for sale", f"--join={provided.join}")
    assert_is_last_billed_step(run, state)


def stored_mib(mesh):
    return sum(path.stat().st_size for path in (mesh.directory / "gateway").rglob("*") if path.is_file()) >> 20


@pytest.mark.gateway_flags("--quota=128MiB")
@pytest.mark.campaign("pytorch")
def test_run_that_the_quota_or_every_node_would_refuse_uploads_nothing(mesh):
    def train(model, batches):
        optimizer = torch.optim.AdamW(model.parameters())
        return idlemesh.train(model, lambda m, x: m(x).mean(), optimizer, batches, max_total=1, compare=False)

    mesh.start("provider", "for sale", f"--join={mesh.join}", "--cpu-memory=4GiB", "--task-memory=1GiB")
    mesh.await_providers(1)
    before = stored_mib(mesh)
    with pytest.raises(idlemesh.InsufficientFunds, match="quota"):
        train(nn.Linear(256, 1), list(torch.randn(200, 1024, 256)))
    with pytest.raises(idlemesh.NoProvider, match="memory"):  # Only the second shape is too large.
        train(
            nn.Sequential(nn.Embedding(1, 4096), nn.Linear(4096, 1)), [torch.zeros(n, dtype=int) for n in (1, 400_000)]
        )
    assert stored_mib(mesh) - before < 8
    train(nn.Linear(256, 1), list(torch.randn(40, 1024, 256))).wait()


@pytest.mark.campaign("pytorch")
def test_state_is_limited_only_by_the_device(mesh):
    """The state has 687 MiB, which is more than the memory that a worker has for files."""
    mesh.start("provider", "for sale", f"--join={mesh.join}", "--cpu-memory=4GiB")
    mesh.await_providers(1)
    model = nn.Sequential(*(nn.Linear(2000, 2000, bias=False) for _ in range(15)))
    local, x = copy.deepcopy(model), torch.full((1, 2000), 1000.0)
    optimizer, local_optimizer = torch.optim.AdamW(model.parameters()), torch.optim.AdamW(local.parameters())
    idlemesh.train(model, lambda m, x: m(x).sum(), optimizer, [x], compare=False, max_total=1).wait()
    local(x).sum().backward()
    local_optimizer.step()
    for got, want in zip(model.parameters(), local.parameters()):
        assert (got - want).abs().mean() < 1e-5  # A step moves each weight by 1e-3.
        moments = optimizer.state[got]["exp_avg"], local_optimizer.state[want]["exp_avg"]
        assert torch.dist(*moments) < 1e-4 * moments[1].norm()
