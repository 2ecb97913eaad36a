"""Runs whose data flows while they train, on a mesh whose quota holds only a part of it."""

import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import idlemesh
import pytest
import torch
from idlemesh._training import saved_tensors
from processes import Mesh, in_home, tenant_of, until
from torch import nn

pytestmark = pytest.mark.gateway_flags("--quota=96MiB")

STEP_BYTES = 1 << 20


class Noise:
    """Batches that never recur, like augmented images."""

    def __init__(self, steps):
        self.steps, self.generator = steps, torch.Generator().manual_seed(3)

    def __len__(self):
        return self.steps

    def __iter__(self):
        return (torch.randn(64, STEP_BYTES // 256, generator=self.generator) for _ in range(self.steps))


def objects():
    torch.manual_seed(1)
    model = nn.Sequential(nn.Linear(STEP_BYTES // 256, 8), nn.BatchNorm1d(8), nn.Dropout(0.2), nn.Linear(8, 1))
    optimizer = torch.optim.AdamW(model.parameters(), 1e-3)
    return model, optimizer, torch.optim.lr_scheduler.ExponentialLR(optimizer, 0.99)


def start(steps, epochs=2, state=None, **options):
    model, optimizer, scheduler = state = state or objects()
    options = {"scheduler": scheduler, "accumulation_steps": 5, "seed": 1, "max_total": 1, **options}
    loss = lambda model, x: (model(x) - x[:, :1]).square().mean()
    return idlemesh.train(model, loss, optimizer, Noise(steps), epochs=epochs, validation=Noise(2), **options), state


def assert_same(got, want):
    torch.testing.assert_close(got[0].state_dict(), want[0].state_dict(), rtol=0, atol=0)
    torch.testing.assert_close(got[1].state_dict()["state"], want[1].state_dict()["state"], rtol=0, atol=0)
    assert got[2].state_dict() == want[2].state_dict()


def stored_bytes(mesh):
    total = 0
    for path in (mesh.directory / "gateway" / "node" / "blobs").rglob("*"):
        with suppress(FileNotFoundError):  # The gateway deletes the data of each part that ends.
            total += path.stat().st_size if path.is_file() else 0
    return total


@pytest.fixture
def provided(mesh):
    mesh.provider("provider")
    mesh.await_providers(1)
    return mesh


def without_a_stream(shared_mesh, steps):
    """Returns the same run in one job, on a mesh whose quota follows the disk."""
    with in_home(shared_mesh.directory / "tenant"):
        run, state = start(steps)
        run.wait()
    return run, state


def test_stream_that_pauses_after_its_first_part_equals_one_job(shared_mesh, monkeypatch):
    monkeypatch.setattr("idlemesh._training.stream._FIRST_BYTES", 2 * STEP_BYTES)
    abandoned, _ = start(6, stream=True)
    assert abandoned.quote.upload_bytes > 12 * STEP_BYTES
    paused = idlemesh.Run(abandoned.id, *objects())
    with pytest.raises(idlemesh.StillRunning, match="resume="):
        paused.wait()
    assert paused.status()["state"] == "paused" and 0 < paused.load() < 12

    run, state = start(6, stream=True, resume=paused.id)
    followed = [metrics["loss"] for metrics in run.follow()]
    run.wait()
    whole, want = without_a_stream(shared_mesh, 6)
    assert run.id == paused.id and run.metrics == whole.metrics and followed == whole.losses
    assert_same(state, want)


def test_validation_tensors_of_erased_parts_outlive_their_process(shared_mesh, monkeypatch, tmp_path):
    monkeypatch.setattr("idlemesh._training.stream._FIRST_BYTES", 1)  # Each batch then ends a part.
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    count = torch.zeros(2)

    def step(x):
        count.add_(x)

    batches = [torch.ones(2)]
    options = {"validate": lambda x: {"y": count * x}, "validation": batches, "epochs": 3, "compare": False}
    streamed = idlemesh.loop(step, batches, state={"count": count}, stream=True, max_total=1, **options)
    for _ in streamed.follow():
        pass
    parts = set(saved_tensors.directory(streamed.id).parent.iterdir())
    assert any(not idlemesh.Job(part.name).status().get("labels") for part in parts)

    picked_up = idlemesh.Run(streamed.id, state={"count": torch.zeros(2)})
    for _ in range(2):
        picked_up.load()
        assert {epoch: x.tolist() for epoch, (x,) in picked_up.tensors["val_y"].items()} == {
            n: [n, n] for n in (1, 2, 3)
        }
        assert not any(part.exists() for part in parts)


@pytest.mark.campaign("pytorch")
def test_stream_trains_on_more_data_than_the_quota_holds(provided, shared_mesh):
    with pytest.raises(idlemesh.InsufficientFunds, match="stream=True"):
        start(62)
    before = stored_bytes(provided)
    run, state = start(62, stream=True)
    assert run.quote.upload_bytes > 124 * STEP_BYTES
    followed, most = [], 0
    for metrics in run.follow():
        followed.append(metrics["loss"])
        most = max(most, stored_bytes(provided) - before)
        if len(followed) == 1:
            assert_same(state, objects())
        if len(followed) == 30:  # Loading must not disturb the steps that are still to be prepared.
            assert 0 < run.load() < 124
    status = run.wait()
    assert STEP_BYTES < most < 48 * STEP_BYTES
    assert status["spent_ucr"] == sum(job.status()["spent_ucr"] for job in idlemesh.jobs())

    whole, want = without_a_stream(shared_mesh, 62)
    assert run.metrics == whole.metrics and followed == whole.losses
    assert_same(state, want)
    picked_up = idlemesh.Run(run.id, *(again := objects()))
    assert [metrics["loss"] for metrics in picked_up.follow()] == followed
    picked_up.wait()
    assert_same(again, want)


@pytest.mark.campaign("pytorch")
def test_stream_pauses_without_its_client_and_continues(provided, shared_mesh):
    code = "from test_streams import *; print(start(14, stream=True)[0].id)"
    client = subprocess.run([sys.executable, "-c", code], cwd=Path(__file__).parent, check=True, capture_output=True)
    paused = idlemesh.Run(client.stdout.decode().strip(), *(loaded := objects()))
    until(lambda: paused.status()["state"] == "paused")
    assert [job.status()["state"] for job in idlemesh.jobs()] == ["done"]
    with pytest.raises(idlemesh.StillRunning, match="resume="):
        paused.wait()
    assert 0 < paused.load() < 28

    run, state = start(14, state=loaded, stream=True, resume=paused.id)
    run.wait()
    whole, want = without_a_stream(shared_mesh, 14)
    assert run.id == paused.id and run.metrics == whole.metrics
    assert_same(state, want)


@pytest.mark.campaign("pytorch")
def test_stream_without_retention_stages_no_data(provided, monkeypatch):
    commands, query = [], idlemesh._client.meshctl.query
    monkeypatch.setattr(idlemesh._client.meshctl, "query", lambda *a, **k: commands.append(a[0]) or query(*a, **k))
    run, _ = start(14, epochs=1, stream=True, no_retention=True)
    run.wait()
    assert run.steps == 14 and len(idlemesh.jobs()) > 1
    assert "submit" in commands and "data" not in commands


@pytest.mark.campaign("pytorch")
def test_endless_stream_ends_when_it_is_stopped(provided):
    model, optimizer, _ = objects()

    def step(x):
        optimizer.zero_grad()
        loss = model(x).square().mean()
        loss.backward()
        optimizer.step()
        return loss

    run = idlemesh.loop(step, iter(Noise(10**9)), state=[model, optimizer], stream=True, max_total=1)
    assert run.quote.gpu_seconds is None
    followed = []
    for metrics in run.follow():
        followed.append(metrics["loss"])
        if len(followed) == 15:
            run.stop()
    assert run.wait()["stopped"] and run.losses == followed
    assert model[1].num_batches_tracked == len(followed)


@pytest.mark.campaign("pytorch")
def test_parts_are_checked_after_more_than_a_trace_could_hold(provided):
    run, _ = start(300, epochs=1, stream=True)
    run.wait()

    def checks():
        """Returns the result of each part's check, newest first. Staged data is a job without one."""
        tasks = ((job.id, task) for job in idlemesh.jobs(limit=100) for task in job.status().get("tasks") or ())
        return {job: task["check"]["result"] for job, task in tasks if "check" in task}

    until(lambda: "pending" not in checks().values())
    results = checks()
    print(list(results.values()))
    assert "passed" in results.values() and set(results.values()) <= {"passed", "not-sampled"}
    last = next(iter(results))
    if results[last] == "not-sampled":
        idlemesh._client.meshctl.run("job", "check", last)
    assert checks()[last] == "passed"


@pytest.mark.campaign("pytorch")
def test_stream_needs_no_budget_in_a_team(tmp_path, monkeypatch):
    monkeypatch.setattr("idlemesh._training.stream._FIRST_BYTES", 2 * STEP_BYTES)
    with tenant_of(Mesh(tmp_path)) as team:
        team.create_team()
        run, _ = start(6, stream=True, max_total=None)
        run.wait()
        assert len(run.losses) == 12 and len(idlemesh.jobs()) > 1
        assert run.quote.team and "credits" not in str(run.quote)
