"""Exports pipelines and modules, and sends requests with the official clients."""

import idlemesh
import numpy as np
import openai
import pytest
import shapes
import torch
import transformers as T
import tritonclient.http as triton
from campaigns import long_except
from pipelines import FAMILIES, TOLERANCE, distance, eager, stable_diffusion
from processes import until
from serving import add, served, serving
from tritonclient.utils import InferenceServerException, np_to_triton_dtype


@pytest.fixture(scope="module")
def client():
    with serving("--audit=none", "--idle=1s") as client:
        yield client


def add_to(client, directory):
    """Adds a model, and waits until the server has seen it."""
    name = add(directory)
    until(lambda: name in [model.id for model in client.models.list()])
    return name


@pytest.mark.parametrize("family", long_except(FAMILIES, stable_diffusion))
def test_served_image_equals_that_of_diffusers(family, client, tmp_path):
    pipeline, arguments = family(), FAMILIES[family] | {"num_inference_steps": 3}
    directory = idlemesh.export(pipeline, tmp_path / family.__name__, arguments, steps=[3, 4], compare=False)
    model, prompt = add_to(client, directory), "A red fox, on  the café's roof"
    assert all(file.suffix in (".json", ".npy", ".onnx", ".data") for file in directory.iterdir())

    image = served(client, model, prompt, seed=7)
    assert distance(image, eager(pipeline, arguments | {"prompt": prompt})) <= TOLERANCE
    assert image.info["parameters"].startswith(prompt + "\nSteps: 3, CFG scale: ")

    settings = {"num_inference_steps": 4, "guidance_scale": 2.5}
    if family.__name__ != "flux2_klein":
        settings["negative_prompt"] = "red fog"
    image = served(client, model, "Blue whales", seed=2**40 + 1, **settings)
    assert distance(image, eager(pipeline, arguments | settings | {"prompt": "Blue whales"}, 2**40 + 1)) <= TOLERANCE
    with pytest.raises(openai.BadRequestError, match="the model has 48x32, not 64x64"):
        served(client, model, prompt, "64x64")


def test_export_refuses_what_it_cannot_serve_and_keeps_other_files(tmp_path):
    pipeline = shapes.untrained([4])
    (tmp_path / "notes.txt").touch()
    with pytest.raises(idlemesh.InvalidInput, match="not an earlier export"):
        idlemesh.export(pipeline, tmp_path)

    directory = idlemesh.export(pipeline, tmp_path / "model", steps=[1])
    (directory / "LICENSE").touch()
    before = {file: file.read_bytes() for file in directory.iterdir()}
    tokens = pipeline.tokens
    pipeline.tokens = lambda texts: tokens([" ".join(text.split()) for text in texts])
    with pytest.raises(idlemesh.Unsupported, match="changes its prompt in Python"):
        idlemesh.export(pipeline, directory, steps=[1])
    assert {file: file.read_bytes() for file in directory.iterdir()} == before
    assert sorted(file.name for file in tmp_path.iterdir()) == ["model", "notes.txt"]

    del pipeline.tokens
    idlemesh.export(pipeline, directory, steps=[1])
    assert {file: file.read_bytes() for file in directory.iterdir()} == before

    idlemesh.export(torch.nn.Linear(2, 2), directory, torch.ones(1, 2))
    assert sorted(file.name for file in directory.iterdir()) == ["LICENSE", "idlemesh.json", "model.onnx"]


def infer(client, model, **inputs):
    tensors = [
        triton.InferInput(name, x.shape, np_to_triton_dtype(x.numpy().dtype)).set_data_from_numpy(x.numpy())
        for name, x in inputs.items()
    ]
    address = f"{client.base_url.host}:{client.base_url.port}"
    return triton.InferenceServerClient(address, network_timeout=600).infer(model, tensors)


def assert_close(answer, name, want):
    np.testing.assert_allclose(answer.as_numpy(name), want.detach().numpy(), rtol=0, atol=1e-4)


def resnet():
    sizes = {"embedding_size": 16, "hidden_sizes": [16, 32], "depths": [1, 1], "layer_type": "basic"}
    return T.ResNetForImageClassification(T.ResNetConfig(**sizes)), "logits"


def clip_image_encoder():
    sizes = {"hidden_size": 32, "intermediate_size": 48, "num_hidden_layers": 2, "num_attention_heads": 4}
    return T.CLIPVisionModelWithProjection(T.CLIPVisionConfig(**sizes, image_size=32, patch_size=8)), "image_embeds"


@pytest.mark.parametrize("case", [resnet, clip_image_encoder])
@pytest.mark.campaign("pytorch")
def test_exported_module_takes_any_batch_size(case, client, tmp_path):
    module, output = case()
    model = add_to(client, idlemesh.export(module.eval(), tmp_path / case.__name__, torch.randn(1, 3, 32, 32)))
    for count in (1, 2, 37):
        pixels = torch.randn(count, 3, 32, 32)
        assert_close(infer(client, model, pixel_values=pixels), output, module(pixels)[output])


@pytest.mark.campaign("pytorch")
def test_exported_encoder_takes_any_length_up_to_its_own_limit(client, tmp_path):
    sizes = {"hidden_size": 16, "intermediate_size": 24, "num_hidden_layers": 1, "num_attention_heads": 2}
    module = T.BertModel(T.BertConfig(vocab_size=50, **sizes, max_position_embeddings=70)).eval()

    def batch(count, length):
        mask = torch.arange(length) <= torch.randint(length, (count, 1))
        return {"input_ids": torch.randint(50, (count, length)), "attention_mask": mask.long()}

    model = add_to(client, idlemesh.export(module, tmp_path / "bert", batch(2, 8)))
    for shape in [(1, 1), (1, 9), (5, 1), (2, 2), (19, 70)]:
        inputs = batch(*shape)
        assert_close(infer(client, model, **inputs), "last_hidden_state", module(**inputs).last_hidden_state)
    with pytest.raises(InferenceServerException, match="axis 1 of input_ids must have from 1 to 70 elements"):
        infer(client, model, **batch(1, 71))
    with pytest.raises(InferenceServerException, match="axis 1 of attention_mask must equal axis 1 of input_ids"):
        infer(client, model, **batch(2, 5) | {"attention_mask": torch.ones(2, 1, dtype=torch.int64)})


class PackedAttention(torch.nn.Module):
    """Builds its mask for the whole batch from the positions alone, as transformers' decoders do without one."""

    def forward(self, x):
        positions = torch.arange(x.shape[1])
        sequences = (positions == 0).expand(x.shape[:2]).cumsum(1)
        mask = (positions[:, None] >= positions) & (sequences[:, :, None] == sequences[:, None])
        return torch.nn.functional.scaled_dot_product_attention(x, x, x, mask)


@pytest.mark.filterwarnings("error:axis")
def test_export_allocates_neither_its_largest_mask_nor_its_largest_input(client, tmp_path):
    module, x = PackedAttention(), torch.randn(3, 11, 4096) / 8
    model = add_to(client, idlemesh.export(module, tmp_path / "packed", x[:2, :8].clone(), x[:2, :7].clone()))
    assert_close(infer(client, model, x=x), "output", module(x))


class Branching(torch.nn.Module):
    def forward(self, x):
        return x.sum(1) * (2 if x.shape[1] % 8 == 0 else 3) / len(x)


def test_length_on_which_python_branches_keeps_its_size(client, tmp_path):
    module = Branching()
    with pytest.warns(UserWarning, match="axis 1 of x keeps the size of the example"):
        model = add_to(client, idlemesh.export(module, tmp_path / "branching", torch.ones(2, 16), torch.ones(2, 5)))
    x = torch.randn(11, 16)
    assert_close(infer(client, model, x=x), "output", module(x))
    with pytest.raises(InferenceServerException, match=r"\b16\b"):
        infer(client, model, x=torch.randn(11, 7))
