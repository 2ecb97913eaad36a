"""Data-parallel training on a mesh of processes."""

import time

import idlemesh
import pytest
import torch
from processes import until
from torch import nn

pytestmark = pytest.mark.filterwarnings("ignore:one device would be faster")

VOCABULARY, LENGTH = 128, 16


class Transformer(nn.Module):
    """A language model with dropout and tied embeddings."""

    def __init__(self, width=64):
        super().__init__()
        self.embedding = nn.Embedding(VOCABULARY, width)
        layer = nn.TransformerEncoderLayer(width, 4, 4 * width, dropout=0.1, batch_first=True)
        self.layers = nn.TransformerEncoder(layer, 2, enable_nested_tensor=False)

    def forward(self, tokens):
        logits = self.layers(self.embedding(tokens)) @ self.embedding.weight.T / 8
        return nn.functional.cross_entropy(logits.flatten(0, 1), tokens.roll(1, 1).flatten())


def start(batches, model=Transformer, **options):
    torch.manual_seed(1)
    model = model()
    optimizer = torch.optim.AdamW(model.parameters(), 1e-3)
    scheduler = torch.optim.lr_scheduler.ExponentialLR(optimizer, 0.99)
    data = list(torch.randint(VOCABULARY, (batches + 3, 8, LENGTH)))
    options = {"scheduler": scheduler, "clip_grad_norm": 1, "validation": data[-3:], "seed": 1, **options}
    return idlemesh.train(model, lambda m, x: m(x), optimizer, data[:-3], max_total=4, **options)


def assert_same_bits(got, want):
    def bits(run):
        state = [run.model.state_dict(), *run.optimizer.state_dict()["state"].values()]
        return [tensor.numpy().tobytes() for tensors in state for tensor in tensors.values()]

    assert got.metrics == want.metrics
    assert bits(got) == bits(want)


class Bigram(nn.Sequential):
    def __init__(self):
        super().__init__(nn.Embedding(VOCABULARY, 8), nn.Dropout(0.1), nn.Linear(8, VOCABULARY))

    def forward(self, tokens):
        return nn.functional.cross_entropy(super().forward(tokens).flatten(0, 1), tokens.roll(1, 1).flatten())


@pytest.mark.gateway_flags("--provider", "--device=sim:t4,sim:t4")
def test_two_devices_give_the_bits_of_one(mesh):
    mesh.await_providers(2)
    run, alone = start(5, Bigram, devices=2), start(5, Bigram, accumulation_steps=2)
    assert len(run.wait()["tasks"]) == 2 and run.quote.one_device_is_faster
    alone.wait()
    assert_same_bits(run, alone)


def tasks(run):
    return run.status()["tasks"]


@pytest.mark.campaign("pytorch-faults")
def test_four_providers_give_the_bits_of_one_although_two_are_killed(mesh):
    homes = {mesh.provider(f"provider {i}"): f"provider {i}" for i in range(6)}
    mesh.await_providers(6)
    alone = start(202, epochs=2, accumulation_steps=4)
    alone.wait()

    run, began = start(202, epochs=2, devices=4), time.monotonic()
    assert run.quote.exchange[0] < run.quote.duration[0]
    for rank, sample in ((2, 50), (0, 300)):
        until(lambda rank=rank, sample=sample: tasks(run)[rank]["done"] >= sample)
        mesh.nodes[homes[tasks(run)[rank]["provider"]]].kill()
    followed = [metrics["loss"] for metrics in run.follow()]
    status = run.wait()
    delay = max(0, time.monotonic() - began - run.quote.duration[1])
    assert [task["attempt"] for task in status["tasks"]] == [2, 1, 2, 1]
    assert followed == alone.losses
    assert_same_bits(run, alone)
    work = sum(task["receipt"]["usage"]["work_ns"] for task in status["tasks"]) / 1e9
    bill, quoted = status["spent_ucr"] / 1e6, run.quote
    print(f"{work:.4f} of {quoted.gpu_seconds:.4f} GPU-seconds; {bill:.6f} credits, quoted as {quoted.price}")
    assert 0.5 * quoted.gpu_seconds < work < 1.1 * quoted.gpu_seconds
    # The ranks pay rent while they wait for a replacement. Each of the six attempts is rounded up to a microcredit.
    assert quoted.rent > 0 and 0 < bill < quoted.price[1] + quoted.rent * delay / 3600 + 6e-6


@pytest.mark.campaign("pytorch")
def test_ranks_are_checked_after_more_than_a_trace_could_hold(mesh):
    for i in range(2):
        mesh.provider(f"provider {i}")
    mesh.await_providers(2)
    torch.manual_seed(1)
    model = nn.Linear(2048, 1024)
    steps = (300 << 20) // model.weight.nbytes
    data = list(torch.randn(2 * steps, 2, 2048))
    run = idlemesh.train(model, lambda m, x: m(x).square().mean(), torch.optim.SGD(model.parameters()), data, devices=2)
    run.wait()
    until(lambda: all(task["check"]["result"] != "pending" for task in tasks(run)))
    assert [task["check"]["result"] for task in tasks(run)] == ["passed", "passed"]


@pytest.mark.campaign("pytorch")
def test_devices_of_one_node_stop_at_a_step_and_resume(mesh):
    mesh.start("provider", "for sale", f"--join={mesh.join}", "--device=sim:t4,sim:t4")
    mesh.await_providers(2)
    with pytest.raises(idlemesh.NoProvider, match="3 devices"):
        start(6, devices=3)

    run = start(1000, devices=2, validation=None)
    until(lambda: tasks(run)[0]["done"] >= 30)
    run.stop()
    run.wait()
    assert 0 < run.steps < 1000 and run.steps % 2 == 0
    assert run.quote.one_device_is_faster  # A T4 computes a step of this model sooner than a link carries it.

    first, second = start(8, devices=2, accumulation_steps=2), start(8, accumulation_steps=4)
    later = start(8, devices=2, resume=first)
    for each in (first, second, later):
        each.wait()
    torch.testing.assert_close(first.losses, second.losses, rtol=1e-5, atol=0)
    assert later.losses[0] < first.losses[0]


def test_loop_names_the_function_that_takes_devices():
    with pytest.raises(idlemesh.InvalidInput, match="train takes devices"):
        idlemesh.loop(lambda x: x, [torch.ones(())], state=[], devices=2)
