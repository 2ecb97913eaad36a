"""Counters, rates and texts cost no trace, and give the results of a run that traces every step."""

import contextlib
import functools
import hashlib
import itertools
import json
import math
import random
import re
import time
from collections import Counter
from math import exp
from pathlib import Path
from types import SimpleNamespace

import idlemesh
import numpy as np
import pytest
import torch
from idlemesh._symbolic.symbols import Writer
from idlemesh._symbolic.tape import Evaluation, Mismatch, Outputs, Tape
from idlemesh._training import slowness
from idlemesh._training.epochs import Schedule
from idlemesh._training.steps import Steps
from torch import nn
from torch.utils.data import DataLoader, Dataset

pytestmark = pytest.mark.usefixtures("unquoted")

STEPS = 40
CHEAP = []
GLOBAL_STEP = 0


def cheap(body):
    """Registers a part of a step. It gets the state, the batch and the loss, and returns the loss to minimize."""
    CHEAP.append(body)
    return body


@cheap
def warm_up(s, batch, loss):
    return loss * min(1.0, float(s.i) / float(max(1, 20)))


@cheap
def every_fourth(s, batch, loss):
    return loss.sqrt() if s.i % 4 == 0 else loss


@cheap
def own_schedule(s, batch, loss):
    rate = 0.1 * (s.i + 1) / 15 if s.i < 15 else 0.05 * (1 + math.cos(math.pi * s.i / STEPS))
    for group in s.optimizer.param_groups:
        group["lr"] = rate * group.get("scale", 1)
        group["weight_decay"] = max(0, s.i - 30) / 100
    return loss


@cheap
def reads_scheduler(s, batch, loss):
    return loss * s.optimizer.param_groups[0]["lr"] if s.scheduler.last_epoch % 3 else loss


@cheap
def numpy_ramp(s, batch, loss):
    return loss * np.interp(s.i, [0, 20], [0.1, 1]) + np.exp(-np.clip(s.i / 30, 0, 1)) * exp(-s.i) * loss


@cheap
def derived_gradients(s, batch, loss):
    weight = s.i / 64
    return torch.lerp(loss, loss * loss, weight).sub(loss, alpha=weight) + weight / (1 + loss) + (s.i - loss) / 50


@cheap
def tensors_of_numbers(s, batch, loss):
    total = torch.tensor(s.i / 7) + torch.tensor(s.i) + torch.tensor(batch["meta"]["size"]).sum()
    return loss * total / 100 + torch.full((), s.i)


@cheap
def moving_average(s, batch, loss):
    s.decay = min(0.7, (1 + s.i) / (10 + s.i))
    s.average.mul_(s.decay).add_(loss.detach(), alpha=1 - s.decay)
    return loss


@cheap
def table_and_slow_counter(s, batch, loss):
    s.stage = int(s.i / 30)
    return loss * [1, 2][s.i % 2] + s.stage


@cheap
def reads_texts(s, batch, loss):
    moved = {name: x.to("cpu") if hasattr(x, "to") else x for name, x in batch.items()}
    s.last = {"name": moved["names"][0].upper(), "count": len(moved["names"])}
    return loss * (2 if batch["path"].suffix == ".png" else len(batch["names"][0])) + batch["index"]


@cheap
def global_counter(s, batch, loss):
    global GLOBAL_STEP
    GLOBAL_STEP += 1
    return loss / GLOBAL_STEP


@cheap
def counts_in_a_counter(s, batch, loss):
    vars(s).setdefault("counts", Counter())["rows"] += len(batch["x"])
    return loss / s.counts["rows"]


class Reversal(torch.autograd.Function):
    @staticmethod
    def forward(context, x, weight):
        context.weight = weight
        return x.view_as(x)

    @staticmethod
    def backward(context, gradient):
        return gradient * -context.weight, None


@cheap
def number_in_backward(s, batch, loss):
    return Reversal.apply(loss, s.i / 100)


def counts_tokens(s, batch, loss):
    s.tokens += batch["x"].numel()
    return loss * (s.tokens / 1000) / batch["x"].shape[0]


def leaves_number_in_dataset(s, batch, loss):
    s.dataset.level = s.i // 25
    return loss + batch["level"]


def advances_iterator_rarely(s, batch, loss):
    return loss + (next(s.iterator) if s.i % 9 == 0 else 0)


def leaves_tuple_in_dataset(s, batch, loss):
    assert type(getattr(s.dataset, "bounds", (0, 0))[1]) is int
    s.dataset.bounds = 0, s.i // 25
    return loss


def changes_dataset_of_loader(s, batch, loss):
    if s.i % 9 == 0:
        s.loader.dataset.level += 1
    return loss + s.loader.dataset.level


def schedule_reads_counter(s, batch, loss):
    if s.i == 0:
        s.scheduler.lr_lambdas[0] = lambda step: 1 / s.i if step > 20 else 1
    return loss


def counts_on_optimizer(s, batch, loss):
    s.optimizer.count = getattr(s.optimizer, "count", 0) + 1
    return loss * s.optimizer.count if s.optimizer.count % 2 else loss


def catches_type_error(s, batch, loss):
    try:
        return loss * int(re.match(r"3\d", batch["names"][0])[0])
    except TypeError:
        return loss


def reads_clock(s, batch, loss):
    return loss * (time.time() > 0)


@functools.lru_cache(1)
def cached(stage, count):
    return (1 + stage) / count


TASKS = [object(), object()]

# Each of these changes its result late, in a way that a symbol cannot follow.
HIDDEN = {
    "tensor": lambda s, batch, loss: loss * (2 if torch.tensor(s.i / 30) > 1 else 1),
    "product": lambda s, batch, loss: loss * (2 if torch.ones(()) * s.i > 30 else 1),
    "format": lambda s, batch, loss: loss * f"{s.i}".count("33"),
    "set": lambda s, batch, loss: loss * (s.i in {31, 33}),
    "json": lambda s, batch, loss: loss * json.dumps(s.i).count("33"),
    "join": lambda s, batch, loss: loss * "".join(batch["names"]).count("33"),
    "array": lambda s, batch, loss: loss * (np.array([30.0]) < s.i).sum(),
    "object": lambda s, batch, loss: loss * (batch["image"].number > 30),
    "slice": lambda s, batch, loss: loss + batch["x"][: 1 + s.i // 30].sum(),
    "exponent": lambda s, batch, loss: loss ** (1 + s.i // 10 / 4),
    "state_dict": lambda s, batch, loss: loss * (s.scheduler.state_dict()["last_epoch"] > 30),
    "list": lambda s, batch, loss: s.scheduler.base_lrs.__setitem__(0, max(0.1, s.i / 300)) or loss,
    "dataset": leaves_number_in_dataset,
    "tuple": leaves_tuple_in_dataset,
    "loader": changes_dataset_of_loader,
    "schedule": schedule_reads_counter,
    "optimizer": counts_on_optimizer,
    "caught": catches_type_error,
    "cache": lambda s, batch, loss: loss * cached(s.i // 10, 7),
    "identity": lambda s, batch, loss: loss * (batch["task"] is TASKS[1]),
    "iterator": advances_iterator_rarely,
}


def script(body, optimizer=torch.optim.AdamW, rows=(2,) * STEPS):
    torch.manual_seed(0)
    s = SimpleNamespace(model=nn.Linear(2, 1), i=0, tokens=0, average=torch.zeros(()), dataset=Dataset())
    s.optimizer = optimizer(s.model.parameters(), 0.1)
    s.scheduler = torch.optim.lr_scheduler.LambdaLR(s.optimizer, lambda step: 1 / (1 + step))
    s.iterator, s.dataset.level = itertools.count(), 0
    s.loader = DataLoader(Dataset())
    s.loader.dataset.level = 0

    def step(batch):
        loss = body(s, batch, s.model(batch["x"]).square().mean())
        loss.backward()
        s.optimizer.step()
        s.optimizer.zero_grad()
        s.scheduler.step()
        s.i += 1
        return {"loss": loss, "rate": s.scheduler.get_last_lr()[0], "step": s.i}

    def batches():
        for i, count in enumerate(rows):
            assert type(s.dataset.level) is int
            texts = {"names": [f"{i}.jpg", "b"], "path": Path(f"{i}.{'jpg' if i % 5 else 'png'}")}
            texts["array"] = np.array(texts["names"])
            others = {"task": TASKS[i > 30], "index": i, "meta": {"size": (i, 3)}, "image": SimpleNamespace(number=i)}
            yield {"x": torch.full((count, 2), math.sin(i)), "level": s.dataset.level, **texts, **others}

    return step, batches(), s


def prepare(step, batches, state, **options):
    """Returns everything that the mesh and the journal get for each sample, and the number of steps that were traced."""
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


def traces_of_right_run(*args, **options):
    got, traces = prepare(*script(*args), **options)
    want, _ = prepare(*script(*args), trace_every_step=True, **options)
    for ours, theirs in zip(got, want, strict=True):
        assert ours == theirs
    return traces


@pytest.mark.parametrize("body", CHEAP)
def test_ordinary_python_costs_no_trace(body):
    assert traces_of_right_run(body) <= 14


@pytest.mark.filterwarnings("error:the package has repeated")
@pytest.mark.parametrize("name", HIDDEN)
def test_use_that_no_symbol_can_follow_is_traced(name):
    traces_of_right_run(HIDDEN[name])


@pytest.mark.parametrize("body", [warm_up, own_schedule, reads_scheduler])
def test_tape_works_with_a_traced_optimizer(body):
    assert traces_of_right_run(body, torch.optim.RAdam) <= STEPS / 2


def test_tape_serves_many_lengths():
    assert traces_of_right_run(counts_tokens, torch.optim.SGD, range(4, 4 + STEPS)) <= 14


def test_tape_serves_several_devices():
    assert traces_of_right_run(reads_scheduler, devices=2) <= STEPS / 2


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


def test_audit_finds_an_unseen_change_of_a_guard(monkeypatch):
    monkeypatch.setattr(math, "limit", 1000, raising=False)

    def numbers():
        yield from range(30)
        math.limit = 35
        yield from range(30, 40)

    with pytest.raises(idlemesh.Unsupported, match=r"(?s)varying number.*i > math.limit"):
        prepare(lambda i: 1 if i > math.limit else 0, numbers(), [])


def changing_unseen_weight(change, is_early):
    def body(s, batch, loss):
        if s.i == 20 and is_early:
            math.weight = change(math.weight)
        loss = loss * math.weight
        if s.i == 20 and not is_early:
            math.weight = change(math.weight)
        return loss

    return body


@pytest.mark.parametrize("is_early", [True, False])
@pytest.mark.parametrize("change", [lambda x: x / 2, lambda x: -x, lambda x: {1: 2}[x]])
def test_unseen_change_that_a_trial_repeats_is_announced(change, is_early, monkeypatch):
    monkeypatch.setattr(math, "weight", 1.0, raising=False)
    message = r"(?s)repeated too.*trace_every_step=True.*(math.weight|KeyError)"
    # An audit may then refuse the run.
    with pytest.warns(UserWarning, match=message), contextlib.suppress(idlemesh.Unsupported):
        prepare(*script(changing_unseen_weight(change, is_early)))


@pytest.mark.filterwarnings("error:the package has repeated")
def test_unseen_assignment_that_a_trial_repeats_causes_no_warning(monkeypatch):
    monkeypatch.setattr(math, "weight", 1.0, raising=False)
    prepare(*script(changing_unseen_weight(lambda _: 2.0, False), rows=[2] * 21))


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
        (HIDDEN["format"], 'exact value.*"format"'),
        (HIDDEN["join"], 'exact value.*"join"'),
        (reads_clock, "reads the clock.*def reads_clock"),
        (grows, r"log keeps changing.*append\(1\)"),
        (lambda s, batch, loss: loss * random.random(), r"random number.*loss \* random"),
        (lambda s, batch, loss: loss * next(s.iterator), r"changes .*iterator.*loss \* next"),
    ],
)
def test_slow_preparation_is_announced_with_its_line(body, message, monkeypatch):
    monkeypatch.setattr(slowness, "_LONG", 0)
    with pytest.warns(UserWarning, match="(?s)preparing the next.*" + message) as caught:
        prepare(*script(body, rows=[2] * 12))
    assert len(caught) == 1


@pytest.mark.filterwarnings("error")
def test_run_that_settles_is_not_announced(monkeypatch):
    monkeypatch.setattr(slowness, "_LONG", 0)
    prepare(*script(lambda s, batch, loss: every_fourth(s, batch, reads_texts(s, batch, warm_up(s, batch, loss)))))


FORMS = [f"({{}} {sign} {{}})" for sign in ("+", "-", "*", "/", "//", "%", "<", "==", "and", "or")]
FORMS += ["min({}, {})", "({} if {} else {})", "[{}, {}][int({}) % 2]", "abs({})", "round({})", "float({})"]
FORMS += ["divmod({}, {})[1]", "math.floor({})", "np.maximum({}, {})", "len(str({}))", "isinstance({}, int)"]
LEAVES = ["i", "i", "x", "x", "2", "0.5", "len(text)", "text.count('a')", "(text[:1] == 'a')", "bool(text)"]


def expression(rng, depth):
    if not depth:
        return rng.choice(LEAVES)
    return rng.choice(FORMS).format(*(expression(rng, rng.randrange(depth)) for _ in range(3)))


@pytest.mark.filterwarnings("ignore")
def test_tape_that_holds_gives_what_python_gives():
    rng, held = random.Random(0), 0
    samples = [{"i": i, "x": x, "text": t} for i in (0, 1, 4, -3) for x in (0.0, 2.5, 1) for t in ("", "ab", "ba")]
    for _ in range(500):
        code = compile(expression(rng, 4), "<generated>", "eval")
        writer = Writer(rng.choice(samples))
        try:
            result = writer.register_of(eval(code, globals(), {name: writer.input(name) for name in samples[0]}))
        except (ArithmeticError, TypeError, ValueError):
            continue
        tape = Tape(writer.instructions, writer.locations, Outputs((), (), (), (), ()))
        for inputs in samples:
            try:
                evaluation = Evaluation.start(tape, inputs)
                evaluation.finish([writer.values[register] for register in tape.parameters])
            except Mismatch:
                continue
            held += 1
            assert repr(evaluation.registers[result]) == repr(eval(code, globals(), inputs))
    assert held > 3000
