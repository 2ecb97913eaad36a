"""Compares float64, and integers that float32 would round, with eager PyTorch."""

import copy
import random

import idlemesh
import pytest
import torch
import torch.nn.functional as F
from campaigns import long_case
from test_operators import INF, NAN, T, quote_of, run, with_gradients
from torch import nn

LARGE = 2**53 + 1


def doubles(*shape):
    return torch.randn(*shape, dtype=torch.float64)


def assert_precise(got, want):
    torch.testing.assert_close(got, want, rtol=1e-11, atol=1e-12, equal_nan=True)


def test_times_keep_their_differences():
    times = 1.7e9 + 10 * torch.arange(4, dtype=torch.float64) + 0.125
    cases = {
        "elapsed": (lambda x: (x - x[0]).float(), times),
        "origin": (lambda x: x - 1700000000.0625, times),
        "later": (lambda x: x > 1700000010.12, times),
        "seconds": (lambda x: x.long(), times),
        "total": (lambda x: x.sum(dtype=torch.int64), times),
        "copy": (lambda x: x.clone(), times),
        "nanoseconds": (lambda x: (x[1:] - x[:-1]) / 1e9 + x[1:].double(), T([LARGE, LARGE + 2, LARGE + 7])),
        "range": (lambda x: torch.arange(LARGE, LARGE + 3) + F.pad(x, (1, 0), value=2**24 + 1), T([1, 2])),
        "counts": (lambda x: (x > 0).sum() + (x < 1).sum() + 2**24, torch.ones(5000) / 2),
    }
    got, want = run(cases)
    assert got["elapsed"].tolist() == [0, 10, 20, 30]
    torch.testing.assert_close(got, want, rtol=0, atol=0)


def test_layers_and_their_gradients():
    x, w, labels = doubles(6, 8), doubles(8, 8), T([0, 3, 7, -100, 2, 2])
    cases = {
        "linear": (lambda x, w: F.gelu(F.linear(x, w, w[0])), x, w),
        "norms": (lambda x, w: F.rms_norm(F.layer_norm(x, [8], w[0], w[1]), [8], w[2]), x, w),
        "batch norm": (lambda x, w: F.batch_norm(x, None, None, w[0], w[1], training=True), x, w),
        "loss": (lambda x, y: F.cross_entropy(x, y), x, labels),
        "embedding": (lambda w, i: F.embedding(i, w, padding_idx=1), w, T([[1, 2], [2, 7]])),
        "attention": (lambda q: F.scaled_dot_product_attention(q, q, q, is_causal=True), doubles(1, 2, 5, 4)),
        "swiglu": (lambda a, b: F.silu(a) * b, doubles(64, 64), doubles(64, 64)),
        "convolution": (lambda x, w: F.conv2d(x, w, None, 2, (1, 2), 1, 2), doubles(2, 4, 6, 7), doubles(6, 2, 3, 2)),
        "variance": (lambda x: (x.var(0), x.std(), x.logsumexp(1)), x),
        "mixed": (lambda x, y: (x * y.double()).sum(0) + y[0], x, torch.randn(6, 8).half().double()),
    }
    assert_precise(*run({name: (with_gradients(f), *tensors) for name, (f, *tensors) in cases.items()}))


def test_values_that_are_not_finite():
    x = T([[INF, 0.0, -1.0, 1e300], [-INF, -INF, 2.0, 1e-300], [1.0, NAN, 3.0, NAN]], dtype=torch.float64)
    functions = {
        "extremes": lambda x: (x.max(1), x.min(0), x.argmax(), x.amin(), x.cummax(1)),
        "order": lambda x: (x.sort(stable=True), x.sort(dim=0, descending=True, stable=True)),
        "tests": lambda x: (x.isnan(), x.isinf(), x.isfinite(), x.bool(), x.sign(), x.relu(), x.clamp(-1e301, 2)),
    }
    cases = {name: (f, x) for name, f in functions.items()}
    cases |= {name + " on the device": (lambda x, f=f: f(x * 1), x) for name, f in functions.items()}
    assert_precise(*run(cases))


# Each step keeps a square matrix of moderate numbers, and is well conditioned, so that errors do not grow.
STEPS = [
    lambda a, b: a + b / 3,
    lambda a, b: torch.sub(a, b[0], alpha=0.1),
    lambda a, b: a * b.tanh(),
    lambda a, b: a / (b.abs() + 1.1),
    lambda a, b: a @ b.T / len(a) ** 2,
    lambda a, b: torch.where(a > b + 1e-3, a, 0.1) - b.clamp(-0.3, 0.7),
    lambda a, b: a.T.reshape(-1).flip(0).view_as(a),
    lambda a, b: torch.cat([a[1:], b[:1]]).roll(1, 1),
    lambda a, b: a.cumsum(0) / len(a) - b.mean(1, keepdim=True),
    lambda a, b: a.sort(0).values + b.topk(1).values,
    lambda a, b: a[torch.arange(len(a)) // 2] + b.amax(0),
    lambda a, b: a.index_add(0, torch.arange(len(a)) // 3, b) / 4,
    lambda a, b: a.softmax(1) + b.sigmoid().log1p(),
    lambda a, b: a.sin() + b.cos().exp() * (b.square() + 1).rsqrt(),
    lambda a, b: a.erf() + (b.abs() + 1) ** 0.3,
    lambda a, b: a.slice_scatter(b[::2], step=2).tril(),
    lambda a, b: a + torch.arange(len(a)) * 0.25 + (b > 1e-3),
]


def generated_program(seed):
    rng = random.Random(seed)
    steps = [(rng.choice(STEPS), rng.randrange(i + 2), rng.randrange(i + 2)) for i in range(8)]

    def program(*values):
        values = list(values)
        for step, a, b in steps:
            values.append(step(values[a], values[b]))
        return values[2:]

    size = rng.choice([2, 7, 70])
    return program, doubles(size, size), doubles(size, size)


@pytest.mark.campaign("pytorch")
def test_generated_programs():
    assert_precise(*run({f"program {seed}": generated_program(seed) for seed in range(30)}))


@pytest.mark.parametrize("function", [lambda x: F.conv_transpose1d(x, x), lambda x: F.interpolate(x, 5, mode="linear")])
def test_operator_that_lacks_float64_is_refused_with_its_line(function):
    with pytest.raises(idlemesh.Unsupported, match=r"(?s)only in float32.*test_wide_numbers.py, line"):
        quote_of(function, doubles(2, 2, 2))


class Counting(nn.Module):
    def __init__(self, dtype):
        super().__init__()
        self.layer = nn.Linear(3, 2, dtype=dtype)
        self.register_buffer("seen", T(2**24 - 3))
        self.register_buffer("hashes", T([LARGE, -LARGE]))
        self.register_buffer("positive", T(2**24 - 3, dtype=torch.int32))
        self.register_buffer("clock", T(1.7e9, dtype=dtype))


def training(model):
    optimizer = torch.optim.AdamW(model.parameters(), 0.01)
    schedule = torch.optim.lr_scheduler.ExponentialLR(optimizer, 0.9)

    def step(x):
        before = model.clock.clone()
        y = model.layer(x)
        loss = y.square().mean()
        loss.backward()
        optimizer.step()
        optimizer.zero_grad()
        schedule.step()
        model.seen += 1
        model.hashes.mul_(31).add_(model.seen)
        model.positive += (y > 0).sum()
        model.clock += 0.1
        return {"loss": loss.item(), "seen": model.seen, "before": before}

    def validate(x):
        return {"y": model.layer(x), "hashes": model.hashes}

    return step, validate, [model, optimizer, schedule]


@pytest.mark.parametrize("dtype", [long_case(torch.float32), torch.float64])
def test_loop_keeps_state_metrics_and_tensors(dtype):
    model = Counting(dtype)
    local, batches = copy.deepcopy(model), [torch.randn(4, 3, dtype=dtype) for _ in range(10)]
    compare = assert_precise if dtype is torch.float64 else torch.testing.assert_close
    step, validate, state = training(model)
    local_step, local_validate, _ = training(local)
    for _ in range(2):  # The second call starts from the first one's state.
        run = idlemesh.loop(step, batches, state=state, validate=validate, validation=batches[:1])
        run.wait()
        want = [{name: float(x) for name, x in local_step(batch).items()} for batch in batches]
        assert run.metrics["seen"][-10:] == [metrics["seen"] for metrics in want]
        for name in ("loss", "before"):
            compare(T(run.metrics[name][-10:], dtype=dtype), T([metrics[name] for metrics in want], dtype=dtype))
        compare(model.state_dict(), local.state_dict())
        for name, x in local_validate(batches[0]).items():
            compare(run.tensors["val_" + name][1][0], x.detach())
    assert model.seen == 2**24 + 17


def test_numbers_that_differ_between_steps_keep_their_bits():
    def make():
        model = Counting(torch.float64)
        model.steps = 0

        def step(x):
            model.steps += 1
            model.seen += 2**24 + model.steps
            model.hashes += T([LARGE + model.steps, -model.steps])
            model.clock += (x.double() * T([0.1, 0.7], dtype=torch.float64).mul(model.steps)).sum() + 1 / model.steps

        return model, step

    (model, step), (local, local_step), batches = make(), make(), [torch.ones(2)] * 6
    idlemesh.loop(step, batches, state=[model]).wait()
    for batch in batches:
        local_step(batch)
    torch.testing.assert_close(dict(model.named_buffers()), dict(local.named_buffers()), rtol=0, atol=0)


def test_maximum_of_an_empty_selection_is_an_error():
    model = nn.Linear(2, 1)

    def step(x):
        y = model(x)
        return y[y > 1e9].max()

    with pytest.raises(idlemesh.Error, match="at least one element"):
        idlemesh.loop(step, [torch.ones(3, 2)], state=[model], compare=False).wait()
