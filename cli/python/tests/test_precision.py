"""Tests precision="int8" on small models. tests/quality.py measures it on trained ones."""

import copy

import idlemesh
import numpy as np
import pytest
import speed
import torch
from cases import own_loss
from eager import billed_flop, relative_error, train_locally
from idlemesh._format.precision import quantized
from torch import nn


def llama():
    sizes = {"vocab_size": 4096, "hidden_size": 256, "intermediate_size": 512, "num_hidden_layers": 2}
    return speed.llama_with_lora(160, **sizes, num_attention_heads=4, num_key_value_heads=2)


@pytest.mark.campaign("pytorch")
def test_lora_in_int8_follows_float32_and_both_quotes_show_both_prices():
    model, _, batch = llama()
    local, batches = copy.deepcopy(model), [batch] * 8
    optimizers = [torch.optim.AdamW([p for p in m.parameters() if p.requires_grad], 0.01) for m in (model, local)]
    plain = idlemesh.train(model, own_loss, optimizers[0], batches, dry_run=True).quote
    run = idlemesh.train(model, own_loss, optimizers[0], batches, precision="int8")
    assert billed_flop(run.wait()) == run.quote.kernel_flop
    want = train_locally(local, own_loss, optimizers[1], batches)
    assert run.losses == pytest.approx(want, abs=0.1 * (want[0] - want[-1]))

    assert run.quote.device_memory < plain.device_memory
    assert 'with precision="int8", about' in str(plain) and 'with precision="float32", about' in str(run.quote)
    for quote, other in ((plain, run.quote), (run.quote, plain)):
        assert other.by_precision == pytest.approx(quote.by_precision, rel=0.1)


@torch.no_grad()
def test_map_in_int8_uploads_a_quarter_of_the_weights():
    model, x = nn.Sequential(nn.Linear(1024, 2048), nn.GELU(), nn.Linear(2048, 1024)), torch.randn(128, 1024)
    weights = sum(p.nbytes for p in model.parameters())
    uploads = [idlemesh.map(model, [x], precision=name).quote.upload_bytes for name in ("float32", "int8")]
    assert uploads[0] - uploads[1] > 0.72 * weights

    # The second batch is too small for int8, so it reads the same weights as float32.
    large, small = idlemesh.map(model, [x, x[:3]], precision="int8")
    assert relative_error([small], [model(x[:3])]) < 0.008 < relative_error([large], [model(x)]) < 0.025


@torch.no_grad()
def test_frozen_weights_of_inputs_in_large_units_are_not_erased():
    model, units = nn.Linear(256, 256, bias=False), torch.logspace(-3, 3, 256)[torch.randperm(256)]
    model.weight /= units
    x = torch.randn(128, 256) * units
    assert relative_error(list(idlemesh.map(model, [x], precision="int8")), [model(x)]) < 0.025


def test_weights_are_rounded_to_blocks_of_q8_0():
    weight = torch.randn(256, 256) * torch.logspace(-4, 0, 256)[:, None]
    weight[0] = 0
    blocks = quantized(weight.bfloat16()).reshape(-1, 34)
    decoded = blocks[:, :2].copy().view(np.float16).astype(np.float32) * blocks[:, 2:].view(np.int8)
    rows = weight.bfloat16().float().reshape(-1, 32)
    assert ((torch.from_numpy(decoded) - rows).abs() <= rows.abs().amax(1, True) / 230 + 2**-18).all()


@pytest.mark.parametrize(
    "weight",
    [
        torch.ones(1 << 16),
        torch.ones(16, 576),
        torch.ones(257, 257),
        torch.full((256, 256), 1e-5),
        torch.full((256, 256), 1e9),
        torch.full((256, 256), torch.nan),
        torch.ones(256, 256).index_fill(1, torch.tensor(7), 1e-3),
        torch.ones(2048, 50).index_fill(0, torch.tensor(2000), 1e-8),
        0.5 ** (torch.arange(256.0)[:, None] - torch.arange(256)).abs(),
        torch.ones(256, 256, dtype=torch.long),
    ],
)
def test_weights_that_would_lose_too_much_keep_their_type(weight):
    assert quantized(weight) is None


def test_unknown_precision_is_refused():
    with pytest.raises(idlemesh.InvalidInput, match="'float32' or 'int8', not 'bf16'"):
        idlemesh.map(nn.Identity(), [], precision="bf16")
    with pytest.raises(idlemesh.InvalidInput, match="'float32' or 'int8'"):
        idlemesh.loop(lambda x: x, [torch.ones(())], state=[], precision="fp8")
