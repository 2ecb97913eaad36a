"""A 16-bit tensor has the values of its type, in map, in loop and in a script."""

import copy

import idlemesh
import pytest
import torch
import torch.nn.functional as F
from devices import on_mesh
from test_operators import Expressions, run
from torch import nn

HALVES = (torch.float16, torch.bfloat16)


def neighbours(dtype):
    """Returns every number of a 16-bit type, the midpoints between them, and the float32 numbers next to those."""
    exact = torch.arange(1 << 15).short().view(dtype).float()
    exact = exact[exact.isfinite()]
    middle = exact + exact.diff(append=2 * exact[-1:].double() - exact[-2:-1]).float() / 2
    middle[-1] = exact[-1] + (exact[-1] - exact[-2]) / 2
    near = [(middle.view(torch.int32) + step).view(torch.float32) for step in (-1, 0, 1)]
    near += [(exact[1:].view(torch.int32) + step).view(torch.float32) for step in (-1, 1)]
    x = torch.cat([exact, *near, torch.tensor([torch.inf, torch.finfo().max])])
    return torch.cat([x, -x])


def test_cast_has_the_bits_of_pytorchs():
    cases = {str(dtype): (lambda x, dtype=dtype: x.to(dtype).float(), neighbours(dtype)) for dtype in HALVES}
    cases["NaN"] = (lambda x: x.half().isnan() & x.bfloat16().isnan(), torch.tensor([torch.nan, 1]))
    got, want = run(cases)
    assert torch.equal(got.pop("NaN"), want["NaN"])
    for name, elements in got.items():
        assert torch.equal(elements.view(torch.int32), want[name].view(torch.int32))


def expressions(dtype):
    def through_view(x):
        y = torch.zeros(2, *x.shape, dtype=dtype)
        y[1] = x
        y[1, 2:].mul_(3)
        return y.float()

    def gradient(x):
        with torch.enable_grad():
            y = x.to(dtype).requires_grad_()
            return torch.autograd.grad((y.float() * x).sum(), y)[0].float()

    return {
        "error of a cast": lambda x: x - x.to(dtype),
        "cancellation": lambda x: x.to(dtype) + 256 - 256,
        "overflow": lambda x: ((x.to(dtype) * 300) * 300 / 300).float(),
        "comparison": lambda x: (x * 0 + 0.1).to(dtype) == 0.1,
        "constants": lambda x: torch.full((4,), 0.1, dtype=dtype).float() + torch.arange(2050, 2054).to(dtype),
        "fill": lambda x: x.to(dtype).masked_fill(x > 0, 0.1).float(),
        "integers": lambda x: (x * 1000).long().to(dtype).long(),
        "matmul": lambda x: (x[:, :1] @ x[:1]).to(dtype).view(-1).float() + x.view(-1),
        "16-bit matmul": lambda x: (x[:, :1].to(dtype) @ x[:1].to(dtype)).view(-1).float() + x.view(-1),
        "view": through_view,
        "gradient": gradient,
    }


def test_map_rounds_each_result():
    x = torch.randn(64, 64)
    cases = {f"{name} in {dtype}": (f, x) for dtype in HALVES for name, f in expressions(dtype).items()}
    torch.testing.assert_close(*run(cases), rtol=0, atol=0)


def test_script_computes_with_what_it_reads():
    def script():
        torch.manual_seed(0)
        model = nn.Linear(64, 64, bias=False).to("cpu")
        optimizer = torch.optim.SGD(model.parameters(), 0)
        model(torch.ones(64)).sum().backward()
        optimizer.step()
        x = model.weight.detach() * 8
        results = [function(x) for dtype in HALVES for function in expressions(dtype).values()]
        return [result.cpu() for result in results]

    want = script()
    with on_mesh() as session:
        got = script()
    torch.testing.assert_close(got, want, rtol=0, atol=0)
    assert session.statistics.graphs


def trainer(kind, dtype=torch.bfloat16):
    """Returns a step whose updates are too small to change a weight of 1, but do change one of 0."""
    model = nn.Linear(2, 1, bias=False, dtype=dtype)
    model.weight.data.copy_(torch.tensor([[1.0, 0.0]]))
    optimizer = kind(model.parameters(), 2**-11)

    def step(x):
        model(x).sum().backward()
        optimizer.step()
        optimizer.zero_grad()
        return {"weight": model.weight.detach()[0, 0].float()}

    return model, optimizer, step


@pytest.mark.usefixtures("unquoted")
@pytest.mark.parametrize("kind", [torch.optim.Adam, lambda *args: torch.optim.SGD(*args, 2**-9, nesterov=True)])
def test_update_rounds_a_16_bit_weight(kind):
    batches = [torch.ones(1, 2).bfloat16()] * 12
    local, _, step = trainer(kind)
    want = [float(step(batch)["weight"]) for batch in batches]

    model, optimizer, step = trainer(kind)
    trained = idlemesh.loop(step, batches, state=[model, optimizer])
    trained.wait()
    assert trained.metrics["weight"] == want == [1] * 12
    torch.testing.assert_close(model.weight, local.weight, rtol=0.05, atol=0)

    with on_mesh():
        model, _, step = trainer(kind)
        assert [float(step(batch)["weight"]) for batch in batches] == want
    torch.testing.assert_close(model.weight, local.weight, rtol=0.05, atol=0)


@pytest.mark.usefixtures("unquoted")
def test_gradients_pass_through_float16_without_loss_scaling():
    model = nn.ModuleList([nn.Linear(4, 4), nn.Linear(4, 4).requires_grad_(False).half()])
    local, x = copy.deepcopy(model), torch.randn(8, 4)

    def loss_fn(model, x):
        return F.silu(model[1](model[0](x).half())).float().sum() * 2**-30

    (loss_fn(local, x) * 2**30).backward()
    want = local[0].weight - local[0].weight.grad
    idlemesh.train(model, loss_fn, torch.optim.SGD(model[0].parameters(), 2**30), [x], compare=False).wait()
    torch.testing.assert_close(model[0].weight, want, rtol=0.01, atol=0.01)


def test_cast_within_autocast_rounds_if_it_is_read_in_another_type():
    def errors(x):
        with torch.autocast("cpu"):
            return torch.stack([x - x.bfloat16(), x - x.bfloat16().T.float().T, (x.bfloat16() == x).float()])

    torch.testing.assert_close(*run({"errors": (errors, torch.randn(64, 64))}), rtol=0, atol=0)


def test_sum_of_squares_within_autocast_does_not_overflow():
    def mean_square(x):
        half = x.half()
        with torch.autocast("cpu", torch.float16):
            return (half.pow(2).sum() / x.numel()).float()

    x = torch.full((64, 64), 10.0)
    (got,) = idlemesh.map(Expressions({"f": (mean_square,)}), [{"f": [x]}], progress=False, compare=False)
    assert got["f"] == 100
