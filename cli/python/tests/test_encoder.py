"""An evaluation of nn.TransformerEncoder returns at padded positions what PyTorch's fast path does."""

import idlemesh
import pytest
import torch
from devices import on_mesh, run_both
from torch import nn

pytestmark = pytest.mark.filterwarnings("ignore:The PyTorch API of nested tensors")

ALIGNED = torch.tensor([[0, 0, 0, 0], [0, 0, 1, 1]]).bool()
MASKS = ALIGNED, ALIGNED.flip(1)


def encoder():
    norm = nn.LayerNorm(8)
    nn.init.normal_(norm.bias)
    return nn.TransformerEncoder(nn.TransformerEncoderLayer(8, 2, 8, batch_first=True), 2, norm).eval()


def test_script_gets_pytorchs_padded_positions():
    def script():
        model, x = encoder(), torch.randn(2, 4, 8)
        with_gradients = model(x, src_key_padding_mask=ALIGNED).detach()
        with torch.no_grad():
            return with_gradients, [model(x, src_key_padding_mask=mask) for mask in MASKS]

    run_both(script)


def test_autocast_of_the_gpu_rules_the_fast_path_out():
    model, x = encoder(), torch.randn(2, 4, 8)
    want = [model(x, src_key_padding_mask=ALIGNED).detach()]
    with torch.no_grad():
        want.append(model(x, src_key_padding_mask=ALIGNED))
        got = []
        with on_mesh():
            for enabled in (True, False):
                with torch.autocast("cuda", enabled=enabled):
                    got.append(model(x, src_key_padding_mask=ALIGNED))
    torch.testing.assert_close(got, want)


def test_map_gets_pytorchs_padded_positions():
    model = encoder()
    batches = [{"src": torch.randn(2, 4, 8), "src_key_padding_mask": mask} for mask in MASKS]
    with torch.no_grad():
        want = [model(**batch) for batch in batches]
    torch.testing.assert_close(list(idlemesh.map(model, batches, progress=False)), want)
