"""Weights that are in the user's files are not copied, and public ones are not uploaded."""

import io
import itertools
import json
import mmap
import random
import types

import idlemesh
import peft
import pytest
import torch
import transformers as T
from cases import own_loss
from hub import COMMIT, add_to_cache, mock_hub
from huggingface_hub.utils._shared_blobs import publish_blob_to_shared_store
from idlemesh._client import transfers
from idlemesh._compile.weight_files import WeightFiles
from idlemesh._format import safetensors
from idlemesh._format.contract import SOURCES_FILE
from idlemesh._format.precision import is_quantized, quantized
from processes import Mesh, tenant_of
from safetensors.torch import load_file, save, save_file

DTYPES = (torch.float32, torch.float16, torch.bfloat16)
pytestmark = pytest.mark.filterwarnings("error:uploading the weights")


@pytest.fixture(scope="module")
def hub_with_mesh(tmp_path_factory):
    with mock_hub(tmp_path_factory.mktemp("hub")) as hub, tenant_of(Mesh(tmp_path_factory.mktemp("mesh"))) as mesh:
        mesh.create_with_provider(f"--hub={hub.url}")
        yield hub


@pytest.fixture
def hub(hub_with_mesh, monkeypatch):
    monkeypatch.setattr("huggingface_hub.constants.HF_HUB_CACHE", str(hub_with_mesh.cache))
    monkeypatch.setattr("huggingface_hub.constants.HF_HUB_OFFLINE", True)
    monkeypatch.setenv("HF_TOKEN", "hf_secret")
    monkeypatch.setenv("HF_ENDPOINT", hub_with_mesh.url)
    monkeypatch.delenv("IDLEMESH_HUB", raising=False)
    hub_with_mesh.requests, hub_with_mesh.refusal = [], None
    yield hub_with_mesh
    assert not any("hf_secret" in str(headers) for headers in hub_with_mesh.requests)


def copy_all_weights(monkeypatch):
    monkeypatch.setattr(WeightFiles, "refer", lambda *_: None)


class Echo(torch.nn.Module):
    """Returns its weights as the device has them."""

    def __init__(self, source, weights):
        super().__init__()
        self.name_or_path, self.weights = str(source), torch.nn.ParameterList(weights)

    def forward(self, one):
        return torch.stack([weight.float() * one for weight in self.weights])


def echo(model, **options):
    (result,) = idlemesh.map(model.eval(), [torch.ones(1)], compare=False, **options)
    return result


def publish(hub, repository, tensors):
    named = {str(i): tensor for i, tensor in enumerate(tensors)}
    add_to_cache(hub.cache, repository, lambda directory: save_file(named, directory / "model.safetensors"))


@pytest.mark.campaign("pytorch")
def test_lora_on_a_sharded_model_uploads_little_and_keeps_its_bits(hub, monkeypatch):
    sizes = {"vocab_size": 4096, "hidden_size": 256, "intermediate_size": 512, "num_hidden_layers": 1}
    base = T.LlamaForCausalLM(T.LlamaConfig(**sizes, num_attention_heads=4, tie_word_embeddings=True)).bfloat16()
    add_to_cache(hub.cache, "o/llama", lambda directory: base.save_pretrained(directory, max_shard_size="1MB"))

    def train(**options):
        torch.manual_seed(0)
        model = T.LlamaForCausalLM.from_pretrained("o/llama", cache_dir=hub.cache, local_files_only=True).float()
        model.model.layers[0].self_attn.k_proj.weight.data[7, 7] += 1
        model = peft.get_peft_model(model, peft.LoraConfig(target_modules=["q_proj"], modules_to_save=["down_proj"]))
        trained, ids = [p for p in model.parameters() if p.requires_grad], torch.randint(4096, (1, 8))
        batches = [{"input_ids": ids, "attention_mask": torch.ones_like(ids), "labels": ids}] * 2
        run = idlemesh.train(model.train(), own_loss, torch.optim.SGD(trained, 0.1), batches, **options)
        run.wait()
        return trained, run.quote.upload_bytes

    echo(Echo("", [torch.ones(1)]))  # This uploads the runner.
    fetched, uploaded = train()
    assert 4 * 256 * 256 < uploaded < 0.1 * 4 * base.num_parameters()
    assert any("Range" in headers for headers in hub.requests)
    assert all(map(torch.equal, fetched, train(stream=True)[0]))
    copy_all_weights(monkeypatch)
    assert all(map(torch.equal, fetched, train()[0]))


@pytest.mark.parametrize("precision", ["float32", "int8"])
def test_every_conversion_gives_the_bits_of_a_copy(hub, monkeypatch, precision):
    def weight():
        x = torch.randn(256, 256) * torch.logspace(-12, 3, 256)[:, None]  # Small rows are subnormal in float16.
        x[1] = 0
        x[2] = torch.arange(-128, 128) / 2  # These are ties in blocks with the scale 1.
        x[2, ::32] = 127
        x[3] = 1 + torch.arange(256) / 2048  # These are ties in both 16-bit types.
        return x

    pairs = list(itertools.product(DTYPES, DTYPES))
    stored = [weight().to(in_file) for in_file, _ in pairs]
    publish(hub, f"o/{precision}", stored)
    model = Echo(f"o/{precision}", [x.to(in_memory) for x, (_, in_memory) in zip(stored, pairs)])
    references, refer = [], WeightFiles.refer
    monkeypatch.setattr(WeightFiles, "refer", lambda *args: references.append(refer(*args)) or references[-1])
    fetched = echo(model, precision=precision)
    assert hub.requests and len(references) == len(pairs) and all(references)
    copy_all_weights(monkeypatch)
    assert torch.equal(fetched.view(torch.int32), echo(model, precision=precision).view(torch.int32))


def test_gated_weights_are_uploaded_and_the_tenant_can_turn_the_hub_off(hub, monkeypatch):
    weights = [torch.randn(256, 256) for _ in range(3)]
    publish(hub, "o/gated", weights)
    assert torch.equal(echo(Echo("o/gated", weights[:1]), no_hub=True)[0], weights[0])
    with monkeypatch.context() as patch:
        patch.setenv("IDLEMESH_HUB", "off")
        assert torch.equal(echo(Echo("o/gated", weights[1:2]))[0], weights[1])
    assert not hub.requests
    hub.refusal = 401
    with pytest.warns(UserWarning, match="model.safetensors of o/gated.*without a login"):
        assert torch.equal(echo(Echo("o/gated", weights[2:]))[0], weights[2])


def test_a_file_that_changes_before_the_upload_is_refused(tmp_path):
    weight = torch.randn(256, 256)
    save_file({"w": weight}, tmp_path / "model.safetensors")

    def batches():
        yield torch.ones(1)
        save_file({"w": weight + 1}, tmp_path / "model.safetensors")

    with pytest.raises(idlemesh.InvalidInput, match="model.safetensors was changed or removed"):
        list(idlemesh.map(Echo(tmp_path, [weight]).eval(), batches(), compare=False))


def test_a_mapped_weight_is_found_until_any_bit_changes(tmp_path):
    stored = torch.randn(300_001)
    stored[[1000, -1]] = 0
    save_file({"secret": torch.randn(300_001), "w": stored}, tmp_path / "a.safetensors")
    weight, files = load_file(tmp_path / "a.safetensors")["w"], WeightFiles(list)
    assert files.refer(weight, "F32")
    for position in (1000, -1):
        weight.numpy()[position] = -0.0
        assert files.refer(weight, "F32") is None
        weight.numpy()[position] = 0.0
    files.save(tmp_path)
    (file,) = json.loads((tmp_path / SOURCES_FILE).read_text())
    assert not file["repository"]
    assert [excerpt["length"] for excerpt in file["excerpts"].values()] == [weight.nbytes]


def test_small_neighbours_share_a_location_and_a_nan_is_not_converted(tmp_path):
    a, b, c, d = (torch.randn(256, 256).half() for _ in range(4))
    c[5, 5] = torch.nan
    save_file({"a": a, "b": b, "c": c, "d": d}, tmp_path / "a.safetensors")
    files = WeightFiles(Echo(tmp_path, []).modules)
    first, second, with_nan, last = (files.refer(x, "F32") for x in (a, b, c, d))
    assert (second.location, second.offset) == (first.location, first.length)
    assert with_nan is None and last.location != first.location
    assert files.refer(a.T, "F16") is None


@pytest.mark.parametrize("extreme", [0, 2**-11, -(2**-10), 2**22, -(2**23), torch.inf, torch.nan])
def test_is_quantized_agrees_with_quantized(extreme):
    weight = torch.zeros(256, 256, dtype=torch.bfloat16)
    weight[9, 9] = extreme
    assert is_quantized(weight) == (quantized(weight) is not None)


def test_the_libraries_notes_lead_to_the_cache(hub):
    publish(hub, "o/noted", [torch.ones(1)])
    for note in ({"_internal_dict": {"_name_or_path": "o/noted"}}, {"pretrained_cfg": {"hf_hub_id": "o/noted"}}):
        found = [safetensors.hub_file_of(path)[:3] for path in safetensors.candidates([types.SimpleNamespace(**note)])]
        assert ("o/noted", COMMIT, "model.safetensors") in found


def test_a_mapped_file_in_the_shared_store_leads_to_its_repository(tmp_path):
    name = "model.safetensors"
    path = add_to_cache(tmp_path, "o/shared", lambda folder: save_file({"w": torch.ones(4)}, folder / name)) / name
    blob = path.resolve()
    assert publish_blob_to_shared_store(
        blob_path=str(blob), xet_hash="ab" * 32, cache_dir=tmp_path, expected_size=blob.stat().st_size
    )
    with path.open("rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ):
        found = [safetensors.hub_file_of(path) for path in safetensors.candidates([])]
    assert ("o/shared", COMMIT, name, blob.name) in found


def test_damaged_headers_give_only_entries_within_the_file():
    valid, generator = save({"a": torch.ones(4), "b": torch.ones(2).half()}, {"format": "pt"}), random.Random(0)
    headers = [b"[" * 100_000, b"[]", b'{"a":{"dtype":"F32","data_offsets":[0,1e999]}}', b'{"a":{"dtype":[]}}']
    files = [b"", b"\xff" * 9, *(len(header).to_bytes(8, "little") + header for header in headers)]
    for _ in range(5000):
        files.append(bytearray(valid[: len(valid) - generator.randrange(3)]))
        files[-1][generator.randrange(len(files[-1]))] = generator.choice(b'0189-e.,:"[]{}\xff')
    for data in files:
        for entry in safetensors.read_entries(io.BytesIO(data), len(data)):
            assert 8 < entry.offset < entry.offset + entry.length <= len(data)


def test_progress_stays_out_of_errors():
    record = json.dumps({"is_error": False, "code": "progress", "text": "fetch 1 2", "hint": ""})
    assert transfers.show_progress([f"\x1e{record}\n".encode(), b"other\n"]) == "other\n"
