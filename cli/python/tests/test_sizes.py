"""Tests that weights and samples are stored once, and that batches of many lengths share a graph."""

import copy
import io
import math

import idlemesh
import pytest
import torch
import transformers
from campaigns import long_case, long_except
from eager import train_locally
from idlemesh._compile import program as _program
from idlemesh._dynamic_shapes import formulas
from idlemesh._training import loaders
from torch import nn
from torch.utils.data import DataLoader, TensorDataset


def squares(model, x):
    return model(x).float().square().mean()


@pytest.fixture
def graphs(monkeypatch):
    """Collects the number of graphs of each job."""
    counts, save = [], _program.Program.save

    def counting(program, *args, **kwargs):
        counts.append(len(program.variants))
        return save(program, *args, **kwargs)

    monkeypatch.setattr(_program.Program, "save", counting)
    return counts


def assert_follows_pytorch(model, loss_fn, batches, optimizer=torch.optim.AdamW, **options):
    """Returns how often the mesh's client has called the function."""
    local = copy.deepcopy(model)
    counted = Counted(loss_fn)
    run = idlemesh.train(model, counted, optimizer(model.parameters(), 1e-3), batches, compare=False, **options)
    run.wait()
    accumulation = options.get("accumulation_steps", 1)
    want = train_locally(local, loss_fn, optimizer(local.parameters(), 1e-3), batches, accumulation=accumulation)
    assert run.losses == pytest.approx(want, rel=1e-4, abs=1e-6)
    return counted.calls.tell()


class Counted:
    """Counts its calls where tracing cannot set the count back."""

    def __init__(self, function):
        self.function, self.calls = function, io.StringIO()

    def __call__(self, *args):
        print(end=".", file=self.calls)  # Unlike a call of write, print lets a step be skipped.
        return self.function(*args)


@pytest.mark.campaign("pytorch")
def test_second_run_uploads_no_frozen_weight():
    base = nn.Sequential(*(nn.Linear(1024, 1024, bias=False) for _ in range(4))).bfloat16().requires_grad_(False)
    size, uploads = sum(p.nbytes for p in base.parameters()), []
    batches = [torch.randn(1, 1024).bfloat16()]
    idlemesh.train(warm := nn.Linear(1, 1), squares, torch.optim.SGD(warm.parameters()), [torch.ones(1)]).wait()
    for rank in (8, 16):
        model = nn.Sequential(base, nn.Linear(1024, rank).bfloat16())
        run = idlemesh.train(model, squares, torch.optim.AdamW(model[1].parameters()), batches)
        run.wait()
        uploads.append(run.quote.upload_bytes / size)
    assert 1 < uploads[0] < 1.05 and uploads[1] < 0.05


@pytest.mark.parametrize("dtype", [torch.uint8, long_case(torch.bfloat16)])
def test_shuffled_epochs_are_stored_once_in_their_own_type(dtype):
    rows = (100 * torch.rand(64, 4096)).to(dtype)
    rows[1::2] = rows[0]
    rows[1::2, 1] = torch.arange(32)  # These rows look equal unless all their bytes are compared.
    order = [batch for _ in range(10) for batch in DataLoader(rows, 16, shuffle=True)]

    def loss(model, x):
        return model((x.float() - 50) / 1000).square().mean() + x[:, 1].float().mean()

    model = nn.Linear(4096, 1)
    assert_follows_pytorch(model, loss, order[:1])
    quote = idlemesh.train(model, loss, torch.optim.SGD(model.parameters()), order, dry_run=True).quote
    assert quote.upload_bytes < 1.3 * rows.nbytes
    assert_follows_pytorch(model, loss, order)


@pytest.mark.parametrize("options", [{"shuffle": True}, {"shuffle": True, "drop_last": True}, {"sampler": [3, -1, 3]}])
def test_loader_of_tensors_gives_the_same_batches_faster(options):
    loader = DataLoader(TensorDataset(torch.randn(10, 2, 3), torch.arange(10)), 4, **options)
    assert loaders.accelerated(loader) is not loader
    outcomes = []
    for batches in (loader, loaders.accelerated(loader)):
        torch.manual_seed(1)
        outcomes.append([list(batches), list(batches), torch.rand(1)])
    torch.testing.assert_close(*outcomes, rtol=0, atol=0)


@pytest.mark.campaign("pytorch")
def test_padding_does_not_store_a_sample_again():
    samples = [torch.randint(1, 50, (length,)) for length in range(900, 964)]
    pad = nn.utils.rnn.pad_sequence
    loader = DataLoader(samples, 4, shuffle=True, collate_fn=lambda rows: pad(rows, batch_first=True))
    order, model = [batch for _ in range(5) for batch in loader], nn.Embedding(50, 2)
    assert_follows_pytorch(model, squares, order[:1])
    quote = idlemesh.train(model, squares, torch.optim.SGD(model.parameters()), order, dry_run=True).quote
    assert quote.upload_bytes < 1.3 * sum(sample.nbytes for sample in samples)
    assert_follows_pytorch(model, squares, order)


@pytest.mark.campaign("pytorch")
def test_long_run_is_quoted_from_some_of_its_steps():
    model = nn.Linear(64, 64)
    run = idlemesh.train(model, squares, torch.optim.SGD(model.parameters()), [torch.randn(64, 64)] * 1000)
    status = run.wait()
    usage = status["tasks"][0]["receipt"]["usage"]
    assert run.steps == 1000 and run.quote.kernel_flop == usage["flop"]


@pytest.mark.usefixtures("unquoted")
@pytest.mark.campaign("pytorch")
def test_sorted_lengths_share_a_graph(graphs):
    sizes = {"hidden_size": 16, "num_attention_heads": 2, "intermediate_size": 16, "num_hidden_layers": 1}
    config = transformers.BertConfig(vocab_size=100, max_position_embeddings=110, **sizes)
    model = transformers.BertForMaskedLM(config).eval()
    tokens = [torch.randint(100, (2, length)) for length in range(8, 108)]
    batches = [{"input_ids": x, "attention_mask": (x > 20).long(), "labels": x} for x in tokens]
    calls = assert_follows_pytorch(model, lambda model, batch: model(**batch).loss, batches)
    audits = 2  # after 16 reuses, and at the end
    assert calls - audits <= 20 and graphs == [1]


@pytest.mark.campaign("pytorch")
@pytest.mark.usefixtures("unquoted")
def test_two_lengths_share_a_graph(graphs):
    def loss(model, batch):
        source, target = batch
        weights = (model(target[:, :-1]) @ source.mT).softmax(-1)
        return nn.functional.mse_loss(weights @ source, target[:, 1:])

    lengths = torch.randint(4, 60, (80, 2)).tolist()
    batches = [(torch.randn(3, a, 64), torch.randn(3, b, 64)) for a, b in lengths]
    assert assert_follows_pytorch(nn.Linear(64, 64), loss, batches) <= 30 and graphs[0] <= 2


LENGTH_RULES = {
    "one length": lambda y: y * 2 if y.shape[1] == 37 else y,
    "multiples": lambda y: y * 2 if y.size(1) % 16 == 0 else y,
    "threshold": lambda y: y * 2 if y.shape[1] > 40 else y,
    "len": lambda y: y * 2 if len(y[0]) == 41 else y,
    "table": lambda y: y * {23: 2}.get(y.shape[1], 1),
    "elements": lambda y: y * 2 if torch.arange(y.shape[1]).max().item() == 30 else y,
    "slice": lambda y: y[:, :45],
    "stride": lambda y: y[:, ::8],
    "padding": lambda y: nn.functional.pad(y, (0, 0, 0, -y.shape[1] % 8)),
    "scale": lambda y: y / y.shape[1],
    "large divisor": lambda y: y * 1e10 / (y.shape[1] * 1_000_000_007),
    "root": lambda y: y * math.sqrt(y.shape[1]),
}


@pytest.mark.parametrize("name", long_except(LENGTH_RULES, "multiples", "table", "slice", "scale"))
@pytest.mark.usefixtures("unquoted")
def test_code_that_depends_on_the_length_follows_pytorch(name):
    rule, lengths = LENGTH_RULES[name], [9, 10, 11, 12, 13, 14, 15, 17, 50, 37, 32, 41, 23, 31, 48, 18, 44, 46, 1, 2]
    batches = [torch.randn(2, length, 4) for length in lengths]
    assert_follows_pytorch(nn.Linear(4, 4), lambda model, x: rule(model(x)).square().mean(), batches)


@pytest.mark.usefixtures("unquoted")
@pytest.mark.campaign("pytorch")
def test_mean_of_many_elements_may_differ_in_size():
    batches = [torch.randn(rows, 1) for rows in (8, 24, 100, 50, 70_001, 40)]
    assert_follows_pytorch(nn.Linear(1, 255), squares, batches)


@pytest.mark.parametrize("terms", [2**21, 2**21 + 4001])
@pytest.mark.campaign("pytorch")
def test_long_sums_over_an_inner_axis_keep_their_precision(terms):
    class Sum(nn.Module):
        def forward(self, x):
            return x.square().sum(1)

    x = torch.rand(2, terms, 3) + torch.arange(6).reshape(2, 1, 3)
    (got,) = idlemesh.map(Sum().eval(), [x])
    torch.testing.assert_close(got.double(), Sum()(x.double()), rtol=1e-6, atol=0)


@pytest.mark.usefixtures("unquoted")
def test_large_integer_is_not_rounded_in_integer_arithmetic():
    def loss(model, x):
        odd = (x.long() + x.shape[0] * 1_000_000_007) % 2
        return squares(model, x + odd)

    batches = [torch.randn(rows, 4) for rows in range(5, 25)]
    assert_follows_pytorch(nn.Linear(4, 4), loss, batches)


@pytest.mark.usefixtures("unquoted")
def test_lengths_share_graphs_with_accumulation_and_a_traced_optimizer(graphs):
    batches = [torch.randn(2, length, 4) for length in (torch.randperm(60) + 4).tolist()]
    calls = assert_follows_pytorch(nn.Linear(4, 4), squares, batches, torch.optim.NAdam, accumulation_steps=2)
    assert calls < 40 and graphs[0] <= 5


def test_formulas_refuse_rounded_quotients():
    fit = formulas.Fit(formulas.full_basis(1), [(8,), (12,), (16,), (20,)])
    template = fit.template([(n, "x", [3 * n * (n - 1), 1 / (2 * n)]) for (n,) in fit.points])
    assert formulas.instance(template, (5,)) == (5, "x", [60, pytest.approx(0.1)])
    with pytest.raises(formulas.NoFit):
        fit.template([n // 4 for (n,) in fit.points])
