"""Data-parallel training on a mesh of processes."""

import time

import idlemesh
import pytest
import torch
from idlemesh._training.steps import Steps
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


def setup(batches, model):
    torch.manual_seed(1)
    model = model()
    optimizer = torch.optim.AdamW(model.parameters(), 1e-3)
    scheduler = torch.optim.lr_scheduler.ExponentialLR(optimizer, 0.99)
    data = list(torch.randint(VOCABULARY, (batches + 3, 8, LENGTH)))
    return model, optimizer, scheduler, data


def start(batches, model=Transformer, **options):
    model, optimizer, scheduler, data = setup(batches, model)
    options = {"scheduler": scheduler, "clip_grad_norm": 1, "validation": data[-3:], "seed": 1, **options}
    return idlemesh.train(model, lambda m, x: m(x), optimizer, data[:-3], max_total=4, **options)


def bits(model, optimizer):
    state = [model.state_dict(), *optimizer.state_dict()["state"].values()]
    return [tensor.numpy().tobytes() for tensors in state for tensor in tensors.values()]


def assert_same_bits(got, want):
    assert got.metrics == want.metrics
    assert bits(got.model, got.optimizer) == bits(want.model, want.optimizer)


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

    model, optimizer, scheduler, data = setup(5, Bigram)

    def step(tokens):
        optimizer.zero_grad()
        loss = model(tokens)
        loss.backward()
        norm = nn.utils.clip_grad_norm_(model.parameters(), 1)
        optimizer.step()
        scheduler.step()
        return {"loss": loss, "norm": norm}

    own = idlemesh.loop(step, data[:5], state=[model, optimizer, scheduler], devices=2, seed=1, max_total=4)
    own.wait()
    assert own.losses == run.losses and len(own.metrics["norm"]) == 3
    assert bits(model, optimizer) == bits(run.model, run.optimizer)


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


class Trainer:
    """A step with batch statistics, clipping, a scheduler, a moving average and a counter."""

    def __init__(self, optimizer=torch.optim.AdamW, clears="first", period=1):
        torch.manual_seed(1)
        self.model = nn.Sequential(nn.Linear(6, 8, bias=False), nn.BatchNorm1d(8), nn.Tanh(), nn.Linear(8, 1))
        self.optimizer = optimizer(self.model.parameters(), 1e-2)
        self.scheduler = torch.optim.lr_scheduler.ExponentialLR(self.optimizer, 0.99)
        self.average = {name: x.clone() for name, x in self.model.state_dict().items() if x.is_floating_point()}
        self.count = torch.zeros(())
        self.clears, self.period, self.phase = clears, period, 0

    def step(self, x):
        return self.backward(x) | self.update()

    def backward(self, x):
        self.count += 1
        if self.clears == "first":
            self.optimizer.zero_grad()
        loss = (self.model(x) - x[:, :1]).square().sum() / x.shape[0]
        loss.backward()
        return {"loss": loss}

    def update(self):
        self.phase = (self.phase + 1) % self.period
        if self.phase:
            return {}
        norm = nn.utils.clip_grad_norm_(self.model.parameters(), 1)
        self.optimizer.step()
        self.scheduler.step()
        if self.clears != "first":
            self.optimizer.zero_grad(set_to_none=self.clears == "last")
        for name, x in self.average.items():
            x.lerp_(self.model.state_dict()[name], 0.1)
        return {"norm": norm}

    def validate(self, x):
        return {"loss": self.model(x).square().mean(), "y": self.model(x)}

    def loop(self, data, **options):
        return idlemesh.loop(self.step, data, state=[self], devices=2, seed=1, max_total=4, **options)

    def eager(self, data):
        """Trains as DistributedDataParallel does on two devices, and returns the metrics."""
        steps = []
        for i in range(0, len(data), 2):
            other = Trainer(clears=self.clears)
            other.model.load_state_dict(self.model.state_dict())
            for ours, theirs in zip(self.model.parameters(), other.model.parameters()):
                theirs.grad = None if ours.grad is None else ours.grad.clone()
            ranks = list(zip((self, other), data[i : i + 2]))
            steps += [rank.backward(x) for rank, x in ranks]
            for copies in zip(*(rank.model.parameters() for rank, _ in ranks)):
                copies[0].grad = sum(x.grad for x in copies) / len(copies)
            steps[-1] |= self.update()
        return [{name: x.item() for name, x in metrics.items()} for metrics in steps]

    def state(self):
        moments = self.optimizer.state_dict()["state"]
        return [self.model.state_dict(), moments, self.average, self.count, self.scheduler.get_last_lr(), self.phase]


def rows(sizes):
    torch.manual_seed(2)
    return [torch.randn(size, 6) for size in sizes]


@pytest.mark.campaign("pytorch")
@pytest.mark.gateway_flags("--provider", "--device=sim:t4,sim:t4")
@pytest.mark.parametrize(
    ("options", "sizes"),
    [
        ({}, [8 + 5 * i % 13 for i in range(41)]),
        ({"optimizer": torch.optim.NAdam, "clears": "in place"}, [8, 5] * 20 + [8]),
        ({"clears": "last", "period": 2}, [8] * 41),
    ],
    ids=["many shapes", "traced optimizer", "accumulation"],
)
def test_loop_trains_like_distributed_data_parallel(mesh, monkeypatch, options, sizes):
    mesh.await_providers(2)
    got, want, data = Trainer(**options), Trainer(**options), rows(sizes)
    recorded, record = [], Steps._record
    monkeypatch.setattr(Steps, "_record", lambda *args: recorded.append(None) or record(*args))
    run = got.loop(data)
    assert len(recorded) < 25
    torch.testing.assert_close(list(run.follow()), want.eager(data), rtol=1e-3, atol=1e-5)
    run.wait()
    got.loop(data[:4], resume=run).wait()
    want.eager(data[:4])
    torch.testing.assert_close(got.state(), want.state(), rtol=1e-3, atol=1e-5)


@pytest.mark.campaign("pytorch")
@pytest.mark.gateway_flags("--provider", "--device=sim:t4,sim:t4")
def test_loop_gives_the_same_bits_streamed_resumed_and_loaded(mesh):
    mesh.await_providers(2)
    whole, streamed, resumed, loaded = (Trainer(clears="last", period=2) for _ in range(4))
    data = rows([8] * 9)

    def loop(trainer, **options):
        run = trainer.loop(data, epochs=2, validate=trainer.validate, validation=data[:3], keep="epochs", **options)
        run.wait()
        return run

    run = loop(whole)
    torch.testing.assert_close(run.tensors["val_y"][2], [whole.model.eval()(x) for x in data[:3]])
    assert loop(resumed, resume=run.checkpoints()[0]).metrics == run.metrics
    idlemesh.Run(run.id, state=[loaded]).load()
    assert loop(streamed, stream=True).metrics == run.metrics  # Each kept epoch ends a part.
    for other in (streamed, resumed, loaded):
        torch.testing.assert_close(other.state(), whole.state(), rtol=0, atol=0)


@pytest.mark.campaign("pytorch")
@pytest.mark.gateway_flags("--provider", "--device=sim:t4,sim:t4")
def test_loop_refuses_what_devices_cannot_share(mesh):
    mesh.await_providers(2)
    model, total = nn.Linear(6, 1), torch.zeros(())
    optimizer = torch.optim.SGD(model.parameters())

    def refused(message, rest, data=None, **options):
        def step(x):
            optimizer.zero_grad()
            model(x).sum().backward()
            metrics = rest(x)
            optimizer.step()
            return metrics if isinstance(metrics, dict) else None

        state = [model, optimizer, total]
        with pytest.raises(idlemesh.Unsupported, match=f"(?s){message}.*test_devices.py, line"):
            idlemesh.loop(step, data or rows([4, 5]), state=state, devices=2, dry_run=True, **options)

    refused("follows an optimizer's step", lambda x: (optimizer.step(), model(x).sum().backward()))
    refused("bias is used before the last", lambda x: (model.bias.grad.clamp_(0), model(x).sum().backward()))
    refused(r"own copy of state\[2\]", lambda x: total.add_(x.sum()))
    refused("bias depends both", lambda x: model.bias.grad.div_(x.sum()))
    refused("metric later depends both", lambda x: optimizer.step() or {"later": model(x).sum()})
    refused("update differs", lambda x: model.bias.grad.div_(len(x)))
    refused("only some batches", lambda x: len(x) == 5 and total.add_(1))
    refused("validate changes", len, validate=lambda x: total.add_(x.sum()), validation=rows([4]))


@pytest.mark.campaign("pytorch-faults")
def test_batch_statistics_survive_the_loss_of_either_rank(mesh):
    homes = {mesh.provider(f"provider {i}"): f"provider {i}" for i in range(4)}
    mesh.await_providers(4)
    got, want = Trainer(), Trainer()
    data = rows([8] * 4000)  # The run must go on for several seconds after the last kill is due.
    for trainer in (got, want):
        trainer.model[1].momentum = 1e-4  # The statistics must remember a repeated batch until the end.
    want.loop(data).wait()
    run = got.loop(data)
    for rank, sample in ((1, 3), (0, 1500)):
        until(lambda rank=rank, sample=sample: tasks(run)[rank]["done"] >= sample)
        mesh.nodes[homes[tasks(run)[rank]["provider"]]].kill()
    assert [task["attempt"] for task in run.wait()["tasks"]] == [2, 2]
    torch.testing.assert_close(got.state(), want.state(), rtol=0, atol=0)
