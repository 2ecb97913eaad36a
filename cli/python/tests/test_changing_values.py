"""A step that uses a counter, a rate or a text is recorded every time, and gives what eager PyTorch gives."""

import hashlib
import itertools
import math
import random
from pathlib import Path
from types import SimpleNamespace

import idlemesh
import numpy as np
import pytest
import torch
from idlemesh._training import slowness
from idlemesh._training.epochs import Schedule
from idlemesh._training.steps import Steps
from torch import nn

pytestmark = pytest.mark.usefixtures("unquoted")

STEPS = 40


def warm_up(s, batch, loss):
    return loss * min(1.0, float(s.i) / float(max(1, 20)))


def every_fourth(s, batch, loss):
    return loss.sqrt() if s.i % 4 == 0 else loss


def own_schedule(s, batch, loss):
    rate = 0.1 * (s.i + 1) / 15 if s.i < 15 else 0.05 * (1 + math.cos(math.pi * s.i / STEPS))
    for group in s.optimizer.param_groups:
        group["lr"] = rate * group.get("scale", 1)
        group["weight_decay"] = max(0, s.i - 30) / 100
    return loss


def tensors_of_numbers(s, batch, loss):
    total = torch.tensor(s.i / 7) + torch.tensor(s.i) + torch.tensor(batch["meta"]["size"]).sum()
    return loss * total / 100 + torch.full((), s.i)


def moving_average(s, batch, loss):
    s.decay = min(0.7, (1 + s.i) / (10 + s.i))
    s.average.mul_(s.decay).add_(loss.detach(), alpha=1 - s.decay)
    return loss


def reads_texts(s, batch, loss):
    moved = {name: x.to("cpu") if hasattr(x, "to") else x for name, x in batch.items()}
    s.last = {"name": moved["names"][0].upper(), "count": len(moved["names"])}
    return loss * (2 if batch["path"].suffix == ".png" else len(batch["names"][0])) + batch["index"]


def counts_tokens(s, batch, loss):
    s.tokens += batch["x"].numel()
    return loss * (s.tokens / 1000) / batch["x"].shape[0]


def script(body, optimizer=torch.optim.AdamW, rows=(2,) * STEPS, is_plain=False):
    """Returns a step, its batches and its state. The body gets those and the loss, and returns the loss to minimize.

    Unless the step is plain, it also counts, reports its rate, and gets texts in its batches.
    """
    torch.manual_seed(0)
    s = SimpleNamespace(model=nn.Linear(2, 1), i=0, tokens=0, average=torch.zeros(()), iterator=itertools.count())
    s.optimizer = optimizer(s.model.parameters(), 0.1)
    s.scheduler = torch.optim.lr_scheduler.LambdaLR(s.optimizer, lambda step: 1 / (1 + step))

    def step(batch):
        loss = body(s, batch, s.model(batch["x"]).square().mean())
        loss.backward()
        s.optimizer.step()
        s.optimizer.zero_grad()
        s.scheduler.step()
        if is_plain:
            return {"loss": loss}
        s.i += 1
        return {"loss": loss, "rate": s.scheduler.get_last_lr()[0], "step": s.i}

    def batches():
        for i, count in enumerate(rows):
            texts = {"names": [f"{i}.jpg", "b"], "path": Path(f"{i}.{'jpg' if i % 5 else 'png'}")}
            others = {"array": np.array(texts["names"]), "index": i, "meta": {"size": (i, 3)}}
            yield {"x": torch.full((count, 2), math.sin(i))} | ({} if is_plain else texts | others)

    return step, batches(), s


def prepare(step, batches, state, **options):
    """Returns all that the mesh and the journal get for each sample, and the number of steps that were traced."""
    samples, traced = [], []
    count, record = Schedule._count, Steps._record

    def note(schedule, item, taken, batch):
        recording = taken.variant.recording_at(taken.point)
        calls = hashlib.sha256(repr(recording.calls).encode()).hexdigest()
        constants = {i: x.float().numpy().tobytes() for i, x in enumerate(recording.constants)}
        leaves = schedule.steps.journal.latest_leaves() | schedule._changes
        values = {path: x for path, x in leaves.items() if type(x) is not tuple and path[-1] != "traces"}
        numbers = taken.values.scalars().astype(np.float32).tolist(), constants | dict(taken.values.constants)
        samples.append((calls, numbers, np.array(taken.rows).tolist(), values))
        count(schedule, item, taken, batch)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Schedule, "_count", note)
        patch.setattr(Steps, "_record", lambda *args: traced.append(None) or record(*args))
        idlemesh.loop(step, batches, state=[state], compare=False, dry_run=True, **options)
    return samples, len(traced)


def traces_of_right_run(*args, is_plain=True, **options):
    got, traces = prepare(*script(*args, is_plain=is_plain), **options)
    want, _ = prepare(*script(*args, is_plain=is_plain), trace_every_step=True, **options)
    for ours, theirs in zip(got, want, strict=True):
        assert ours == theirs
    return traces


def cycles(s, batch, loss):
    s.i = (s.i + 1) % 4
    return every_fourth(s, batch, loss)


def test_counter_that_cycles_reuses_its_traces():
    assert traces_of_right_run(cycles) <= 14


def test_schedule_that_reads_a_cycling_counter_sees_its_new_value():
    def run(**options):
        step, batches, s = script(cycles, is_plain=True)
        s.scheduler.lr_lambdas[0] = lambda _: 1 / (1 + s.i)
        return prepare(step, batches, s, **options)[0]

    assert run() == run(trace_every_step=True)


def test_traced_optimizer_reuses_a_trace():
    assert traces_of_right_run(lambda s, batch, loss: loss, torch.optim.RAdam) <= STEPS / 2


def test_step_that_reads_its_rate_is_recorded_every_time():
    assert traces_of_right_run(lambda s, batch, loss: loss * s.optimizer.param_groups[0]["lr"]) == STEPS


def test_steps_that_are_all_recorded_share_a_graph_among_their_lengths(monkeypatch):
    monkeypatch.setattr("idlemesh._compile.program.MAX_VARIANTS", 10)
    options = {"optimizer": torch.optim.SGD, "rows": range(4, 4 + STEPS)}
    step, batches, _ = script(counts_tokens, **options)
    want = [step(batch)["loss"].item() for batch in batches]
    step, batches, state = script(counts_tokens, **options)
    run = idlemesh.loop(step, batches, state=[state], compare=False)
    assert [metrics["loss"] for metrics in run.follow()] == pytest.approx(want, rel=1e-4)


def test_run_on_the_mesh_follows_pytorch():
    def body(s, batch, loss):
        for part in (warm_up, own_schedule, every_fourth, tensors_of_numbers, moving_average, reads_texts):
            loss = part(s, batch, loss + 1)
        return loss

    step, batches, want = script(body, rows=[2] * 100)
    metrics = [{name: torch.as_tensor(x).item() for name, x in step(batch).items()} for batch in batches]
    step, batches, got = script(body, rows=[2] * 100)
    run = idlemesh.loop(step, batches, state=[got], compare=False)
    assert list(run.follow()) == [pytest.approx(x, rel=1e-4) for x in metrics]
    run.wait()
    assert (got.i, got.decay, got.last) == (want.i, want.decay, want.last)
    torch.testing.assert_close(got.average, want.average)


def test_unseen_change_of_a_bound_on_a_counter_is_followed(monkeypatch):
    monkeypatch.setattr(math, "limit", 1000, raising=False)

    def numbers():
        yield from range(30)
        math.limit = 35
        yield from range(30, 40)

    run = idlemesh.loop(lambda i: 1 if i > math.limit else 0, numbers(), state=[], compare=False)
    assert [metrics["loss"] for metrics in run.follow()] == [0] * 36 + [1] * 4


@pytest.mark.filterwarnings("error")
def test_unseen_change_that_a_counting_step_makes_happens_once(monkeypatch):
    monkeypatch.setattr(math, "weight", 1.0, raising=False)

    def body(s, batch, loss):
        if s.i == 20:
            math.weight /= 2
        return loss * math.weight

    prepare(*script(body))
    assert math.weight == 0.5


def test_skipped_step_does_not_write_into_an_object_that_the_loader_has_put_away():
    state, meters = {}, [{"count": 0} for _ in range(3)]

    def batches():
        for state["meter"] in meters:
            yield from [torch.ones(())] * 10

    def step(x):
        state["meter"]["count"] += 1
        return x

    prepare(step, batches(), state)
    assert meters == [{"count": 10}] * 3


def grows(s, batch, loss):
    vars(s).setdefault("log", []).append(1)
    return loss


@pytest.mark.parametrize(
    ("body", "message"),
    [
        (lambda s, batch, loss: setattr(s, "i", s.i + 1) or loss, r"\.i keeps changing.*setattr"),
        (lambda s, batch, loss: loss * s.scheduler.get_last_lr()[0], r"uses .*scheduler\.get_last_lr.*loss \* s"),
        (grows, r"log keeps changing.*append\(1\)"),
        (lambda s, batch, loss: loss * random.random(), r"random number.*loss \* random"),
        (lambda s, batch, loss: loss * next(s.iterator), r"changes .*iterator.*loss \* next"),
    ],
)
def test_slow_preparation_is_announced_with_its_line(body, message, monkeypatch):
    monkeypatch.setattr(slowness, "_LONG", 0)
    with pytest.warns(UserWarning, match="(?s)preparing the next.*" + message) as caught:
        prepare(*script(body, rows=[2] * 12, is_plain=True))
    assert len(caught) == 1


@pytest.mark.filterwarnings("error")
def test_run_that_settles_is_not_announced(monkeypatch):
    monkeypatch.setattr(slowness, "_LONG", 0)
    prepare(*script(cycles, is_plain=True))


def test_new_texts_in_every_batch_are_announced(monkeypatch):
    monkeypatch.setattr(slowness, "_LONG", 0)
    with pytest.warns(UserWarning, match="a Python value in the batch keeps changing"):
        prepare(lambda batch: batch[0], [(torch.ones(()), f"{i}.jpg") for i in range(12)], [])
