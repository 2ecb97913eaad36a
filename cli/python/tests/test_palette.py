"""Elements with few distinct values travel as bytes, and arrive with the same bits."""

import numpy as np
import pytest
import torch
from devices import on_mesh
from idlemesh._remote import palette, request
from idlemesh._remote.link import Link


def pictures(*shape):
    mean, std = torch.tensor([[0.485, 0.456, 0.406], [0.229, 0.224, 0.225]])[:, :, None, None]
    return (torch.randint(256, shape) / 255 - mean) / std


def drawn(bits, shape):
    return np.random.default_rng(0).choice(np.array(bits, np.uint32), shape).view(np.float32)


@pytest.mark.parametrize(
    "array",
    [
        pictures(5, 3, 67, 61).numpy(),
        pictures(2, 3, 200, 200).numpy(),
        drawn(range(0x3F800000, 0x3F800100), 70_001),
        drawn([0, 1, 0x80000000, 0x7F800000, 0x7FC00001], (300, 300)),
        np.arange(256, dtype=np.float32).repeat(1000),
    ],
    ids=["pictures", "large planes", "neighbours", "special", "late values"],
)
def test_codes_stand_for_the_same_bits(array):
    codes, tables, plane = palette.encode(array)
    assert tables[np.arange(array.size) // plane % len(tables), codes.astype(int) + 128].tobytes() == array.tobytes()


@pytest.mark.parametrize("last", [0x3F800100, 0xFFFFFFFF, 0xFFFFFF00])
def test_one_further_value_is_never_rounded_to_a_known_one(last):
    array = drawn(range(0x3F800000, 0x3F800100), 70_001)
    array.view(np.uint32)[-1] = last
    assert palette.encode(array) is None


def test_loop_on_pictures_sends_a_quarter_and_trains_the_same_weights(monkeypatch):
    def train():
        torch.manual_seed(0)
        link = Link({"max_total": 5, "audit": "none"}, "float32", None)
        with on_mesh(link):
            model = torch.nn.Conv2d(3, 2, 7, 7)
            optimizer = torch.optim.SGD(model.parameters(), 0.1)
            for _ in range(3):
                model(pictures(7, 3, 111, 111)).square().mean().backward()
                optimizer.step()
        return model.weight, link.usage.sent_bytes

    monkeypatch.setattr(request, "WRITE_BYTES", 400_004)  # A command then starts and ends within a plane.
    weights, size = train()
    monkeypatch.setattr(palette, "encode", lambda _: None)
    plain_weights, plain_size = train()
    assert torch.equal(weights, plain_weights) and size < 0.3 * plain_size
