"""Tests that asking for 16 bits gives the 16-bit product. tests/half_errors.py measures it on trained models."""

import copy
from contextlib import nullcontext

import idlemesh
import pytest
import torch
import torch.nn.functional as F
import transformers as T
from eager import billed_flop, relative_error
from idlemesh._client.jobs import submit
from idlemesh._format.precision import FORMAT_LABEL
from launching import run_on_mesh
from torch import nn
from torch.utils.checkpoint import checkpoint


def precision_of(got, want):
    """Names the precision that has the relative error of a result. That of bfloat16 would be about 3e-3."""
    error = relative_error([torch.as_tensor(got)], [torch.as_tensor(want)])
    assert error < 2.5e-3
    return "half" if error > 5e-5 else "float32"


class Probe(nn.Module):
    """Has one product of each kind. None of their results or gradients depends on another's."""

    def __init__(self):
        super().__init__()
        names = "layer", "recomputed", "disabled", "outside", "decoding", "weighted"
        self.layers = nn.ModuleDict({name: nn.Linear(64, 64, bias=False) for name in names})
        self.thin = nn.Linear(64, 16, bias=False)
        self.convolution = nn.Conv2d(64, 128, 3, stride=2, bias=False)
        self.transposed = nn.ConvTranspose2d(128, 64, 2, stride=2, bias=False)
        self.queries = nn.Parameter(torch.randn(1, 1, 96, 64))

    def forward(self, x, device="cpu"):
        layers, images = self.layers, x.T.reshape(1, 64, 8, 12)
        with torch.autocast(device, torch.bfloat16) if device else nullcontext():
            results = {
                "layer": layers.layer(x),
                "recomputed": checkpoint(lambda x: layers.recomputed(x).sin(), x, use_reentrant=False),
                "decoding": layers.decoding(self.queries.detach().view(96, 1, 64).sin()),
                "weighted": x[:64].softmax(1) @ layers.weighted.weight.sin(),
                "thin": self.thin(x),
                "convolution": self.convolution(images),
                "transposed": self.transposed(torch.cat([images, -images], 1)),
                "queries": F.scaled_dot_product_attention(self.queries, x[None, None], x[None, None]),
            }
            with torch.autocast(device, enabled=False) if device else nullcontext():
                results["disabled"] = layers.disabled(x)
        return results | {"outside": layers.outside(x)}


IN_HALF = {"layer", "recomputed", "convolution", "transposed"}


def loss_of(results):
    return sum((y * torch.arange(y.numel()).view(y.shape).sin()).sum() for y in results.values())


def with_half(got, want):
    return {name for name in want if precision_of(got[name], want[name]) == "half"}


def gradients_of(model):
    return {name.split(".")[-2:][0]: p.grad for name, p in model.named_parameters()}


def expected(model, x):
    model = copy.deepcopy(model)
    results = model(x, None)
    loss_of(results).backward()
    return results, gradients_of(model)


@torch.no_grad()
def test_map_within_autocast_rounds_layers_and_convolutions():
    model, x = Probe().eval(), torch.randn(96, 64)
    assert with_half(*idlemesh.map(model, [x]), model(x, None)) == IN_HALF


@pytest.mark.parametrize("device", ["cpu", "cuda"])
def test_loop_gives_a_gradient_the_precision_of_its_forward_call(device, recwarn):
    model, x = Probe(), torch.randn(96, 64)
    _, want = expected(model, x)

    def step(batch):
        loss_of(model(batch, device)).backward()

    run = idlemesh.loop(step, [x], state=[model])
    assert billed_flop(run.wait()) == run.quote.kernel_flop
    assert with_half(gradients_of(model), want) >= IN_HALF and not recwarn
    assert with_half(gradients_of(model), want).isdisjoint({"disabled", "outside", "thin"})


PROBING = """
import json, torch
from test_half import Probe, expected, gradients_of, loss_of, with_half
model, x = Probe(), torch.randn(96, 64)
want = expected(model, x)
model.cuda()
results = model(x.cuda(), "cuda")
loss = loss_of(results)
print(loss.item())  # The backward pass then has a graph of its own.
loss.backward()
got = {name: y.cpu() for name, y in results.items()}, {name: g.cpu() for name, g in gradients_of(model).items()}
json.dump([sorted(with_half(*pair)) for pair in zip(got, want)], open("result.json", "w"))
"""


def test_script_within_autocast_rounds_both_passes(tmp_path):
    outcome = run_on_mesh(tmp_path, PROBING)
    assert outcome.code == 0, outcome.stderr
    results, gradients = map(set, outcome.result)
    assert results == IN_HALF and gradients >= IN_HALF and gradients.isdisjoint({"disabled", "outside", "thin"})


LAYER = """
import json, torch
torch.manual_seed(0)
x, y = torch.randn(2, 64, 64)

class Model(BASE):
    def __init__(self):
        super().__init__()
        self.layer = torch.nn.Linear(64, 64)
    def forward(self, x, labels):
        return {"loss": (self.layer(x) * labels).sum()}
    def training_step(self, batch):
        return self(*batch)["loss"]
    def configure_optimizers(self):
        return torch.optim.SGD(self.parameters(), 1)

model = Model()
want = model.layer.weight.detach().numpy() - y.numpy().T @ x.numpy()
"""
STEP = """
model, optimizer = PREPARE(model, model.configure_optimizers())
BACKWARD(model(x.cuda(), y.cuda())["loss"])
optimizer.step()
"""
FRAMEWORKS = {
    "Trainer": """
import transformers as T
arguments = T.TrainingArguments("out", max_steps=1, per_device_train_batch_size=64, max_grad_norm=0, bf16=ASKS)
rows = [{"x": a, "labels": b} for a, b in zip(x, y)]
T.Trainer(model, arguments, train_dataset=rows, optimizers=(model.configure_optimizers(), None)).train()
""",
    "Lightning": """
L.Trainer(max_steps=1, precision="bf16-mixed" if ASKS else None).fit(model, torch.utils.data.DataLoader(list(zip(x, y)), 64))
""",
    "Accelerate": """
import accelerate
accelerator = accelerate.Accelerator(mixed_precision="fp16" if ASKS else None)
PREPARE, BACKWARD = accelerator.prepare, accelerator.backward
"""
    + STEP,
    "Fabric": """
fabric = L.Fabric(precision="16-mixed" if ASKS else None)
PREPARE, BACKWARD = fabric.setup, fabric.backward
"""
    + STEP,
}


@pytest.mark.parametrize("asks", [True, pytest.param(False, marks=pytest.mark.campaign("trainers"))])
@pytest.mark.parametrize("framework", FRAMEWORKS)
def test_flag_of_a_trainer_asks_for_16_bits(framework, asks, tmp_path):
    start = f"import lightning as L\nASKS, BASE = {asks}, L.LightningModule\n"
    end = 'json.dump([model.layer.weight.tolist(), want.tolist()], open("result.json", "w"))'
    outcome = run_on_mesh(tmp_path, start + LAYER + FRAMEWORKS[framework] + end)
    assert outcome.code == 0, outcome.stderr
    assert precision_of(*outcome.result) == ("half" if asks else "float32")


def llama(dtype):
    sizes = {"vocab_size": 256, "hidden_size": 128, "intermediate_size": 256, "num_hidden_layers": 2}
    return T.LlamaForCausalLM(T.LlamaConfig(**sizes, num_attention_heads=2, use_cache=False)).to(dtype).eval()


class Autocast(nn.Module):
    def __init__(self, model):
        super().__init__()
        self.model = model

    def forward(self, **inputs):
        with torch.autocast("cpu"):
            return self.model(**inputs).logits


@torch.no_grad()
def test_later_tokens_and_padding_change_no_earlier_bit():
    model, ids = llama(torch.float32), torch.randint(256, (1, 200))
    # The last bits of PyTorch's rotary tables depend on their length, so all lengths share one.
    tables = model.model.rotary_emb(torch.zeros(1), torch.arange(200)[None])
    model.model.rotary_emb.forward = lambda x, *_, **__: tuple(table[:, : x.shape[1]] for table in tables)
    other = torch.cat([ids[:, :20], torch.randint(256, (1, 180))], 1)
    batches = [{"input_ids": x, "attention_mask": torch.ones_like(x)} for x in (ids, other, ids[:, :20], ids[:, :70])]
    batches.append({"input_ids": other, "attention_mask": (torch.arange(200) < 20).long()[None]})
    first, *others = idlemesh.map(Autocast(model), batches)
    assert precision_of(first, model(ids).logits) == "half"
    assert all(torch.equal(logits[:, :20], first[:, :20]) for logits in others)


class Scores(nn.Module):
    def __init__(self):
        super().__init__()
        self.queries, self.keys = nn.Linear(64, 64), nn.Linear(64, 64)

    def forward(self, x):
        with torch.autocast("cpu"):
            return self.queries(x) @ self.keys(x).T


@torch.no_grad()
def test_later_keys_change_no_earlier_score_of_a_plain_matmul():
    x = torch.randn(96, 64)
    first, second = idlemesh.map(Scores(), [x, torch.cat([x[:20], 9 * torch.randn(76, 64)])])
    assert torch.equal(first[:20, :20], second[:20, :20])


@pytest.mark.parametrize("precision", ["float32", "int8"])
def test_masked_padding_does_not_erase_a_gradient(precision):
    def step(x):
        with torch.autocast("cpu"):
            outputs = model(x)
        (outputs.square().mean(-1) * (x[..., 0] > -9999)).sum().backward()

    model, x = nn.Linear(128, 128), torch.randn(4, 64, 128)
    x[:, 40:, :100] = -9999
    (want,) = torch.autograd.grad(model(x[:, :40]).square().mean(-1).sum(), model.weight)
    run = idlemesh.loop(step, [x], state=[model], precision=precision)
    run.wait()
    assert run.quote.format == {"float32": "16-bit", "int8": "int8"}[precision]
    assert relative_error([model.weight.grad], [want]) < {"float32": 2e-3, "int8": 2e-2}[precision]


@torch.no_grad()
def test_16_bit_weights_cost_less_and_both_quotes_show_both_prices():
    def work(dtype, precision="float32"):
        model, x = nn.Linear(2048, 2048, bias=False, dtype=dtype), torch.zeros(4096, 2048, dtype=dtype)
        return idlemesh.map(model, [x], precision=precision, compare=False).quote.by_precision

    plain, half = work(torch.float32), work(torch.bfloat16)
    assert plain["float32"] - half["float32"] > (plain["float32"] - plain["int8"]) / 2
    assert work(torch.bfloat16, "int8") == pytest.approx(half, rel=0.1)


@torch.no_grad()
def test_generate_reads_a_prompt_in_16_bits_if_the_weights_have_them(monkeypatch):
    def work():
        return idlemesh.generate(model, [prompt], max_new_tokens=2).quote.gpu_seconds

    model, prompt = llama(torch.bfloat16), torch.randint(256, (8, 128))
    half = work()
    monkeypatch.setattr("idlemesh._inference.map.runner_arguments", lambda _: [])
    assert half != work()


@torch.no_grad()
def test_infinities_and_nans_reach_only_their_own_rows():
    x = torch.randn(4, 64)
    x[1, 0], x[2, 63], x[3, 5] = torch.inf, torch.nan, 1e30
    (y,) = idlemesh.map(nn.Linear(64, 64).bfloat16(), [x.bfloat16()], compare=False)
    assert y.isfinite().sum(1).tolist() == [64, 0, 0, 64]


@pytest.mark.usefixtures("unquoted")
def test_run_that_has_begun_in_float32_stays_in_it(monkeypatch):
    def run(model, **options):
        def step(x):
            with torch.autocast("cpu"):
                model.total += model(x).detach()

        return idlemesh.loop(step, [x], state=[model], **options)

    model, x = nn.Linear(64, 64), torch.randn(8, 64)
    model.register_buffer("total", torch.zeros(8, 64))
    with monkeypatch.context() as earlier_release:
        never = property(lambda _: False, lambda *_: None)
        earlier_release.setattr("idlemesh._training.preparation.Preparation.autocasts", never, raising=False)
        first = run(model)
    run(model, resume=first).wait()
    assert precision_of(model.total, 2 * model(x)) == "float32"
    run(model, resume=run(model)).wait()
    assert precision_of(model.total, 4 * model(x)) == "half"


@pytest.mark.filterwarnings("ignore:.*compute in float32")
@torch.no_grad()
def test_later_jobs_of_map_keep_the_format_of_the_first(monkeypatch):
    def submit_to_old_mesh(*args, **options):
        monkeypatch.setattr("idlemesh._inference.map.submit", submit)
        return submit(*args, **options | {"label": {FORMAT_LABEL: "float32"}})

    monkeypatch.setattr("idlemesh._inference.map.submit", submit_to_old_mesh)
    monkeypatch.setattr("idlemesh._inference.map._TASK_BATCHES", 1)
    results = idlemesh.map(Scores(), [torch.randn(8, 64)] * 2, label="kept=yes")
    assert torch.equal(*results)
    assert results.jobs[1].status()["labels"].items() >= {(FORMAT_LABEL, "float32"), ("kept", "yes")}


@pytest.mark.filterwarnings("ignore:.*compute in float32")
def test_resumed_run_keeps_the_format_that_it_was_granted(tmp_path):
    def step(x):
        with torch.autocast("cpu"):
            model.total += model(x).detach()

    model, x = nn.Linear(64, 64), torch.randn(8, 64)
    model.register_buffer("total", torch.zeros(8, 64))
    # A mesh without the kernels gives the first job this label.
    first = idlemesh.loop(step, [x], state=[model], label={FORMAT_LABEL: "float32"})
    second = idlemesh.loop(step, [x], state=[model], resume=first)
    second.wait()
    second.save(tmp_path / "run")
    third = idlemesh.loop(step, [x], state=[model], resume=tmp_path / "run")
    third.wait()
    assert precision_of(model.total, 3 * model(x)) == "float32" and third.quote.format == "float32"
    assert idlemesh.loop(step, [x], state=[model]).wait()["labels"][FORMAT_LABEL] == "16-bit"
