"""Trains a diffusion model on the mesh, exports it, and asks the server for its pictures."""

import itertools

import idlemesh
import pytest
import shapes
import torch
from PIL import Image
from serving import add, served, serving

STEPS = 2400  # With 1,200 steps, some seeds miss the bound on a picture's error, also in eager PyTorch.


def train(pipeline):
    networks = torch.nn.ModuleList([pipeline.text_encoder, pipeline.unet])
    optimizer = torch.optim.AdamW(networks.parameters(), weight_decay=0)
    scheduler = torch.optim.lr_scheduler.OneCycleLR(optimizer, 4e-3, STEPS, pct_start=0.1, cycle_momentum=False)

    def step(batch):
        noisy, t, ids, mask, clean = batch
        predicted = networks[1](noisy, t, networks[0](ids, mask)).sample
        loss = torch.nn.functional.mse_loss(predicted, clean)
        loss.backward()
        optimizer.step()
        optimizer.zero_grad()
        scheduler.step()
        return {"loss": loss}

    batches = list(shapes.batches(pipeline, STEPS))
    idlemesh.loop(step, batches, state=[networks, optimizer, scheduler], audit="none").wait()
    networks.eval()


@pytest.mark.campaign("pytorch")
def test_client_gets_the_shape_that_it_asks_for(tmp_path):
    pipeline = shapes.untrained()
    train(pipeline)
    model = add(idlemesh.export(pipeline, tmp_path / "shapes", steps=[10]))
    asked = list(itertools.product(range(3), shapes.COLOURS, shapes.SHAPES))
    with serving("--audit=none") as client:
        images = [served(client, model, f"a {colour} {shape}", seed=seed) for seed, colour, shape in asked]

    sheet = Image.new("RGB", (9 * shapes.SIDE, 3 * shapes.SIDE))
    for i, image in enumerate(images):
        sheet.paste(image, (i % 9 * shapes.SIDE, i // 9 * shapes.SIDE))
    sheet.resize((6 * sheet.width, 6 * sheet.height), Image.NEAREST).save(tmp_path / "shapes.png")
    found = [shapes.classify(image) for image in images]
    assert [own[:2] for own in found] == [own[1:] for own in asked], f"see {tmp_path / 'shapes.png'}"
    assert max(error for _, _, error in found) < 0.01  # A black image has about 0.05.
