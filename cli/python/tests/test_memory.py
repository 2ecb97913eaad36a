"""Tests the operators and the recomputation that keep a step's memory small."""

import copy

import idlemesh
import pytest
import torch
import torch.nn.functional as F
from campaigns import long_case
from idlemesh._compile import updates
from idlemesh._lower.passes import trace
from idlemesh._ops.attention import attention
from torch import nn
from torch.nn.attention import SDPBackend, sdpa_kernel
from torch.utils.checkpoint import checkpoint

CLASSES = 6500  # more than one block of the runner's


class Probe(nn.Module):
    """Makes a function's arguments parameters, and weighs each element of its result differently."""

    def __init__(self, function, *shapes):
        super().__init__()
        self.function, self.operands = function, nn.ParameterList(torch.randn(shape) for shape in shapes)
        self.register_buffer("weights", torch.rand_like(function(*self.operands)) + 0.5)

    def forward(self):
        return (self.function(*self.operands) * self.weights).sum()


def total(probes, scale):
    return sum(probe() for probe in probes.values()) * scale


def assert_gradients_follow_pytorch(probes):
    model = nn.ModuleDict(probes)
    local, sgd = copy.deepcopy(model).double(), torch.optim.SGD(model.parameters(), 0, momentum=0.5)
    run = idlemesh.train(model, total, sgd, [torch.ones(())] * 2)  # The second step is a replay.
    run.wait()
    loss = total(local, 1.5)
    loss.backward()
    got = {name: sgd.state[p]["momentum_buffer"] for name, p in model.named_parameters()}
    want = {name: p.grad for name, p in local.named_parameters()}
    errors = {name: float((got[name] - x).abs().max() / x.abs().max().clamp(min=1e-9)) for name, x in want.items()}
    assert not {name: error for name, error in errors.items() if not error < 5e-5}
    assert run.compared and run.losses[1] == pytest.approx(loss.item() / 1.5, rel=1e-4)


def attending(mask=None, **options):
    def function(q, k, v):
        own = mask() if callable(mask) else mask
        own = own.to(q.dtype) if own is not None and own.is_floating_point() else own
        return F.scaled_dot_product_attention(q, k, v, own, **options)

    return function


def penalised(function):
    """Returns the square of a function's gradient, whose own gradient needs second derivatives."""

    def penalty(x, *rest):
        with sdpa_kernel(SDPBackend.MATH):  # PyTorch's fused attention has none.
            return torch.autograd.grad(function(x, *rest).square().sum(), x, create_graph=True)[0].square()

    return penalty


@pytest.mark.usefixtures("unquoted")
def test_attention():
    padding = (torch.arange(300) >= torch.tensor([[0], [140]]))[:, None, None]  # Causal rows before 140 see nothing.
    long, short = [(2, 4, 300, 8)] * 3, [(2, 4, 5, 8), (2, 2, 7, 8), (2, 2, 7, 3)]
    assert_gradients_follow_pytorch(
        {
            "plain": Probe(attending(scale=0.2), *long),
            "causal groups": Probe(attending(is_causal=True, enable_gqa=True), (1, 6, 300, 8), *[(1, 2, 300, 8)] * 2),
            "more keys": Probe(attending(is_causal=True, enable_gqa=True), *short),
            "more queries": Probe(attending(is_causal=True), (3, 140, 4), (3, 9, 4), (3, 9, 4)),
            "triangle": Probe(attending(lambda: (torch.arange(300) <= torch.arange(300)[:, None]) & padding), *long),
            "mask for each head": Probe(attending(torch.rand(4, 5, 7) < 0.4, enable_gqa=True), *short),
            "bias": Probe(attending(torch.randn(2, 1, 300, 300)), *long),
            "heads in parts": Probe(attending(torch.randn(9, 1, 1200)), (2, 9, 64, 2), *[(2, 9, 1200, 2)] * 2),
            "one element": Probe(attending(), (1, 1, 1, 1), (1, 1, 2, 1), (1, 1, 2, 1)),
            "trained bias": Probe(lambda x, bias: attending(bias)(x, x, x), (2, 2, 300, 4), (2, 300, 300)),
            "trained bias of groups": Probe(lambda b, *qkv: attending(b, enable_gqa=True)(*qkv), (4, 1, 7), *short),
            "second derivative": Probe(penalised(lambda x: attending(is_causal=True)(x, x, x)), (1, 2, 5, 4)),
        }
    )


@pytest.mark.parametrize(("is_checkpointed", "width"), [long_case(False, 4), (True, 4), long_case(True, 150)])
@pytest.mark.usefixtures("unquoted")
def test_both_passes_of_attention_drop_the_same_weights(is_checkpointed, width):
    """With the identity as its values, the result shows the weights, and so does the values' gradient.

    The kernel sdpa runs only if the keys are as wide as the values.
    """
    n, rate = 150, 0.25
    model = nn.ParameterList([torch.randn(1, 3, n, width) * 2 / width**0.5, torch.eye(n).repeat(1, 3, 1, 1)])
    state = {"model": model, "weights": torch.zeros(1, 3, n, n), "gradient": torch.zeros(1, 3, n, n)}

    def step(_):
        function, (x, values) = attending(dropout_p=rate, is_causal=True), model
        weights = checkpoint(function, x, x, values, use_reentrant=False) if is_checkpointed else function(x, x, values)
        state["weights"].copy_(weights.detach())
        state["gradient"].copy_(torch.autograd.grad(weights.diagonal(0, 2, 3).sum(), values)[0])

    run = idlemesh.loop(step, [torch.ones(())] * 2, state=state)
    run.wait()
    undropped = attending(is_causal=True)(model[0], model[0], model[1]).detach()
    kept = state["weights"] > 0
    assert run.compared and torch.equal(state["weights"], state["gradient"].mT)
    torch.testing.assert_close(state["weights"], undropped * kept / (1 - rate))
    assert kept.sum() / (undropped > 0).sum() == pytest.approx(1 - rate, abs=0.02)
    assert not torch.equal(kept[0, 0], kept[0, 1])


def test_triangular_mask_and_dropout_leave_the_graph():
    def function(x, padding):
        mask = (torch.arange(6) <= torch.arange(6)[:, None]) & padding[:, None, None] & torch.ones((), dtype=torch.bool)
        return [attention(x, x, x, mask.expand(2, 1, 6, 6), 0.1)]

    graph = trace(function, [torch.empty(2, 3, 6, 4), torch.empty(2, 6, dtype=torch.bool)]).graph
    *_, mask, noise, causal, _, _ = graph.find_nodes(op="output")[0].args[0][0].args
    assert causal and mask.meta["val"].shape == (2, 1, 1, 6) and noise.meta["val"].dtype is torch.int64


@pytest.mark.campaign("pytorch")
@pytest.mark.usefixtures("unquoted")
def test_cross_entropy():
    def losing(rows, head=F.linear, **options):
        target = torch.where(torch.rand(rows) < 0.2, options.get("ignore_index", -100), torch.randint(CLASSES, (rows,)))
        return lambda *operands: F.cross_entropy(head(*operands).view(rows, CLASSES), target, **options)

    def reused(x, weight):
        logits = F.linear(x, weight)
        return F.cross_entropy(logits, torch.arange(3)) + logits.square().mean()

    assert_gradients_follow_pytorch(
        {
            "rows in parts": Probe(losing(5200), (2, 2600, 3), (CLASSES, 3), (CLASSES,)),
            "sum": Probe(losing(7, reduction="sum", ignore_index=0), (7, 5), (CLASSES, 5)),
            "transposed": Probe(losing(7, torch.matmul), (7, 5), (5, CLASSES)),
            "no head": Probe(losing(7, torch.tanh), (7, CLASSES)),
            "logits are read": Probe(reused, (3, 5), (CLASSES, 5)),
            "second derivative": Probe(penalised(losing(2)), (2, 5), (CLASSES, 5)),
        }
    )


@pytest.mark.usefixtures("unquoted")
@pytest.mark.parametrize("reduction", ["mean", "sum"])
def test_batch_without_targets_changes_nothing(reduction):
    def loss(model, batch):
        count = (batch[1] >= 0).sum() if reduction == "sum" else 1  # A Trainer divides by the number of targets.
        return F.cross_entropy(model(batch[0]), batch[1], reduction=reduction) / count

    model = nn.Linear(4, CLASSES)
    before, batch = copy.deepcopy(model), (torch.randn(3, 4), torch.full((3,), -100))
    sgd = torch.optim.SGD(model.parameters(), 1)
    idlemesh.train(model, loss, sgd, [batch]).wait()
    assert torch.equal(model.weight, before.weight)


@pytest.mark.usefixtures("unquoted")
@pytest.mark.campaign("pytorch")
def test_frozen_bfloat16_weights_give_the_bits_of_float32():
    def loss(model, ids):
        table, adapter = model
        return F.cross_entropy(F.linear(adapter(table(ids).float()), table.weight.float()), ids)

    half = nn.ModuleList([nn.Embedding(CLASSES, 32).requires_grad_(False).bfloat16(), nn.Linear(32, 32)])
    wide, ids = copy.deepcopy(half).float(), torch.randint(CLASSES, (9,))
    runs = [idlemesh.train(x, loss, torch.optim.SGD(x[1].parameters(), 0.1), [ids] * 2) for x in (half, wide)]
    for run in runs:
        run.wait()
    assert runs[0].losses == runs[1].losses and torch.equal(half[1].weight, wide[1].weight)


def quote_of(model, loss, batch):
    sgd = torch.optim.SGD([p for p in model.parameters() if p.requires_grad], 0.1)
    return idlemesh.train(model, loss, sgd, [batch], dry_run=True, compare=False).quote


def test_scores_logits_and_wide_weights_take_no_memory():
    tokens, width, classes = 4096, 256, 1 << 16
    model = nn.ModuleList([nn.Linear(width, width), nn.Embedding(classes, width).requires_grad_(False)]).bfloat16()

    def loss(model, ids):
        heads = model[0](model[1](ids)).view(1, tokens, 8, -1).transpose(1, 2)
        x = F.scaled_dot_product_attention(heads, heads, heads, dropout_p=0.1, is_causal=True)
        logits = F.linear(x.transpose(1, 2).reshape(1, tokens, width), model[1].weight)
        return F.cross_entropy(logits.float().view(tokens, classes), ids)

    # The scores alone would take 512 MiB, and the logits 1 GiB.
    assert quote_of(model, loss, torch.arange(tokens)).device_memory < 300 << 20


class Block(nn.Module):
    """Has hand-written attention, dropout, and running statistics that must change only once."""

    def __init__(self, width):
        super().__init__()
        self.norm, self.qkv = nn.LayerNorm(width), nn.Linear(width, 3 * width)
        self.mlp = nn.Sequential(nn.BatchNorm1d(width), nn.Linear(width, 4 * width), nn.GELU(), nn.Dropout(0.1))
        self.down = nn.Linear(4 * width, width)

    def forward(self, x):
        q, k, v = self.qkv(self.norm(x)).chunk(3, -1)
        x = x + F.dropout((q @ k.T / 8).softmax(-1), 0.1) @ v
        heads = x.view(-1, 2, 16).transpose(0, 1)
        x = x + F.scaled_dot_product_attention(heads, heads, heads, dropout_p=0.1).transpose(0, 1).flatten(1)
        return x + self.down(self.mlp(x))


@pytest.mark.campaign("pytorch")
def test_recomputation_saves_memory_and_changes_no_bit(monkeypatch):
    initial, batches = nn.Sequential(*(Block(32) for _ in range(6))), [torch.randn(768, 32) for _ in range(3)]
    quotes, states = [], []
    for budget in 1 << 40, 1:
        monkeypatch.setattr(updates, "_MEMORY_BUDGET", budget)
        model = copy.deepcopy(initial)
        adamw = torch.optim.AdamW(model.parameters())
        run = idlemesh.train(model, lambda model, x: model(x).square().mean(), adamw, batches, seed=1, compare=False)
        status = run.wait()
        assert sum(task["receipt"]["usage"]["flop"] for task in status["tasks"]) == run.quote.kernel_flop
        quotes.append(run.quote)
        states.append(list(model.state_dict().values()))
    print(*quotes, [quote.kernel_flop for quote in quotes])
    assert all(map(torch.equal, *states))
    assert quotes[1].device_memory < quotes[0].device_memory / 2
    assert quotes[0].kernel_flop < quotes[1].kernel_flop < 1.5 * quotes[0].kernel_flop
