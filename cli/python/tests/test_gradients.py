"""Compares the gradients of single layers with PyTorch's, in the shapes that choose another algorithm or hit an edge."""

import copy

import idlemesh
import pytest
import torch
import torch.nn.functional as F
from torch import nn

IMAGES = (3, 4, 11, 9)


def layers():
    frozen = nn.BatchNorm2d(4).eval()
    frozen.running_mean.normal_(), frozen.running_var.uniform_(0.5, 2)
    return {
        "winograd": (nn.Conv2d(32, 40, 3, padding=1), (4, 32, 14, 13)),
        "winograd in parts, with uneven padding": (nn.Conv2d(33, 32, 3, padding=(0, 1)), (5, 33, 61, 58)),
        "columns in parts": (nn.Conv2d(6, 4, 7, 2, 3), (5, 6, 90, 91)),
        "groups and dilation": (nn.Conv2d(4, 6, (3, 2), (2, 3), 1, 2, groups=2), IMAGES),
        "depthwise": (nn.Conv2d(4, 4, 3, padding=1, groups=4), IMAGES),
        "padding beyond the filter": (nn.Conv2d(4, 2, 1, 2, (2, 1)), IMAGES),
        "one axis": (nn.Conv1d(4, 5, 3, 2, 1), (2, 4, 17)),
        "transposed": (nn.ConvTranspose2d(4, 6, 3, 2, 1, 1, groups=2), IMAGES),
        "transposed and cropped": (nn.ConvTranspose1d(4, 2, 2, 3, 3), (2, 4, 9)),
        "transposed with dilation": (nn.ConvTranspose1d(4, 2, 2, 1, 0, 2, dilation=3), (2, 4, 9)),
        "maximum with ties": (lambda x: F.max_pool2d(x - x.detach() + x.detach().round(), 3, 2, 1), IMAGES),
        "maximum in parts": (nn.MaxPool2d(3, 2, 1, ceil_mode=True), (3, 40, 50, 50)),
        "average": (nn.AvgPool2d(3, 2, 1, count_include_pad=False), IMAGES),
        "batch norm far from zero": (nn.Sequential(nn.Softplus(0.05), nn.BatchNorm2d(4)), IMAGES),
        "batch norm of vectors": (nn.BatchNorm1d(20, affine=False, momentum=0.3), (7, 20)),
        "batch norm of one channel": (nn.BatchNorm2d(1), (1, 1, 5, 5)),
        "batch norm without statistics": (nn.BatchNorm2d(4, track_running_stats=False), IMAGES),
        "frozen batch norm": (frozen, IMAGES),
        "instance norm": (nn.InstanceNorm2d(4, affine=True), IMAGES),
        "activations": (lambda x: F.gelu(x) + F.silu(x) * x.tanh() + x.sigmoid() + F.threshold(x, 0.3, 2), IMAGES),
        "mask with five axes": (lambda x: torch.where(x[:, :1, :, :1] > 0, x, x.transpose(0, 4)), (2, 3, 2, 3, 2)),
    }


class Probe(nn.Module):
    """Makes a layer's input a parameter, and weighs each output differently."""

    def __init__(self, layer, shape):
        super().__init__()
        self.layer, self.input = layer, nn.Parameter(torch.randn(shape))
        self.register_buffer("weights", torch.randn_like(copy.deepcopy(layer)(self.input)))

    def forward(self):
        return (self.layer(self.input).square() * self.weights).sum()


def total(probes, scale):
    return sum(probe() for probe in probes.values()) * scale


@pytest.mark.usefixtures("unquoted")
def test_gradients_of_layers():
    model = nn.ModuleDict({name: Probe(*layer) for name, layer in layers().items()})
    local, sgd = copy.deepcopy(model).double(), torch.optim.SGD(model.parameters(), 0, momentum=0.5)
    idlemesh.train(model, total, sgd, [torch.ones(())] * 2).wait()  # The second step is a replay.
    for scale in 0.5, 1:
        total(local, scale).backward()

    got = {name: sgd.state[p]["momentum_buffer"] for name, p in model.named_parameters()} | dict(model.named_buffers())
    want = {name: p.grad for name, p in local.named_parameters()} | dict(local.named_buffers())
    errors = {name: float((got[name] - x).abs().max() / x.abs().max().clamp(min=1e-9)) for name, x in want.items()}
    assert not {name: error for name, error in errors.items() if not error < 5e-5}
