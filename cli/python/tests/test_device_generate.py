"""The model's own generate gives a local run's tokens, on the device's loop or on that of transformers."""

import signal
import sys
from contextlib import ExitStack, contextmanager

import peft
import pytest
import torch
import transformers as T
from devices import SharedLink, on_mesh
from idlemesh._device.generators import generator_of
from idlemesh._device.names import named
from idlemesh._frameworks import decoding
from idlemesh._frameworks.attachment import Attachment
from idlemesh._frameworks.driver import Driver
from idlemesh._frameworks.generation import GENERATION, patch_generation
from idlemesh._frameworks.user_code import UserCodeReached, without_user_code
from idlemesh._inference.generation.request import CACHE_NAMES, parameters_of
from language_models import DECODER, VOCABULARY, llama, prompts


@pytest.fixture(scope="module")
def link():
    link = SharedLink()
    yield link
    link.end()


@contextmanager
def generating_on_mesh(link):
    with on_mesh(link, compare=False) as session, ExitStack() as undo:
        patch_generation(lambda: session, sys.modules[GENERATION], undo)
        yield session.statistics


def generate_both(function, link):
    """Asserts that a function returns the same on the mesh as here, and returns the statistics of its session."""
    torch.manual_seed(0)
    want = function()
    torch.manual_seed(0)
    with generating_on_mesh(link) as statistics:
        got = function()
    torch.testing.assert_close(got, want, rtol=1e-3, atol=1e-4)
    assert statistics.graphs
    return statistics


def test_prompts_of_several_lengths_share_two_graphs_and_see_the_trained_weights(link):
    def run():
        model = peft.get_peft_model(llama(), peft.LoraConfig(task_type="CAUSAL_LM", init_lora_weights=False))
        texts = []
        for length in (6, 9, 13):
            texts.append(model.generate(**prompts(model, length=length), max_new_tokens=30, repetition_penalty=1.2))
            model.base_model.model.model.layers[0].self_attn.v_proj.lora_B.default.weight.data.neg_()
        return texts

    statistics = generate_both(run, link)
    assert statistics.evaluation_calls == 3 and statistics.graphs <= 3 and statistics.waits.total() <= 3 * 4


def test_text_ends_with_its_last_row_and_the_cache_grows_until_then(link, monkeypatch):
    monkeypatch.setattr(decoding, "_FIRST_ROOM", 4)

    def run():
        model = llama()
        return model.generate(**prompts(model), min_new_tokens=30, max_new_tokens=1000, eos_token_id=list(range(2, 12)))

    statistics = generate_both(run, link)
    assert statistics.evaluation_calls == 1 and statistics.waits.total() <= 12


@pytest.mark.parametrize("device", ["cpu", "cuda"])
def test_sampling_follows_the_distribution_and_the_seed_and_never_repeats(link, device):
    model = llama()
    options = {"do_sample": True, "top_k": 5, "max_new_tokens": 3, "num_return_sequences": 500, "eos_token_id": None}
    prompt = torch.tensor([[5, 7, 9]])
    want = model.generate(prompt, **options)
    seed = generator_of(named(device)).manual_seed
    with generating_on_mesh(link) as statistics:
        model.to(device)
        prompt = prompt.to(device)
        seed(1)
        first, second = (model.generate(prompt, **options) for _ in range(2))
        assert first.device.type == device
        seed(1)
        assert torch.equal(model.generate(prompt, **options), first) and not torch.equal(first, second)
        flat = model.generate(prompt, **options | {"top_k": 0, "temperature": 1e6})
    assert statistics.evaluation_calls == 4
    assert (flat[:, -1] == flat[:, -2]).float().mean() < 0.1
    for ours, theirs in zip(first.T, want.T, strict=True):
        assert (ours.bincount(minlength=VOCABULARY) - theirs.bincount(minlength=VOCABULARY)).abs().max() < 60


class Witness(T.LogitsProcessor, T.StoppingCriteria, T.generation.BaseStreamer):
    """Notes the shapes with which transformers' loop calls the user's code."""

    def __init__(self):
        self.shapes = []

    def put(self, tensor):
        self.shapes.append(list(tensor.shape))

    def end(self):
        pass

    def __call__(self, tokens, scores):
        self.put(tokens)
        return tokens[:, -1] % 7 == 0 if scores is None else scores.roll(1, -1)


def with_hook(model, witness):
    model.model.norm.register_forward_hook(lambda _, __, result: witness.put(result))
    return {}


def with_preparation(model, witness):
    original = model.prepare_inputs_for_generation

    def prepare(input_ids, **kwargs):
        witness.put(input_ids)
        return original(input_ids, **kwargs)

    model.prepare_inputs_for_generation = prepare
    return {}


@pytest.mark.parametrize(
    "involve",
    [
        lambda _, witness: {"logits_processor": [witness]},
        lambda _, witness: {"stopping_criteria": [witness]},
        lambda _, witness: {"streamer": witness},
        with_hook,
        with_preparation,
    ],
    ids=["processor", "criterion", "streamer", "hook", "method"],
)
def test_code_of_the_user_runs_once_for_each_token(link, involve):
    def run():
        model, witness = llama(num_hidden_layers=1), Witness()
        return model.generate(**prompts(model), max_new_tokens=2, **involve(model, witness)), witness.shapes

    assert generate_both(run, link).evaluation_calls == 2


def test_cache_of_the_user_is_filled(link):
    def run():
        model, cache = llama(num_hidden_layers=1), T.DynamicCache()
        name = next(name for name in CACHE_NAMES if name in parameters_of(model))
        return model.generate(**prompts(model), max_new_tokens=2, **{name: cache}), cache.layers[0].keys.cpu()

    generate_both(run, link)


def test_model_that_branches_on_its_position_takes_the_ordinary_loop(link):
    def run():
        model = llama(num_hidden_layers=1, rope_scaling={"rope_type": "dynamic", "factor": 2.0})
        return model.generate(**prompts(model), max_new_tokens=2)

    assert generate_both(run, link).evaluation_calls == 2


def test_ordinary_loop_needs_few_graphs_for_a_growing_cache(link):
    def run():
        model = llama(num_hidden_layers=1)
        output = model.generate(**prompts(model), max_new_tokens=60, eos_token_id=None, return_dict_in_generate=True)
        return output.sequences.cpu()

    assert generate_both(run, link).graphs <= 10


def test_attached_trainer_generates_on_the_device_with_the_same_checksums_in_every_run(link, monkeypatch):
    monkeypatch.setattr(Driver, "_new_link", lambda *_: link)
    monkeypatch.setattr(Driver, "_report", None)
    checksums, send = [], link.send
    monkeypatch.setattr(link, "send", lambda request, checksum: checksums.append(checksum) or send(request, checksum))

    def run(seed):
        torch.manual_seed(0)
        model = llama(num_hidden_layers=1)
        batch, driver = prompts(model), Driver(Attachment({}, compare=False), None)
        torch.manual_seed(seed)
        checksums.clear()
        driver.call(model.generate, **batch, do_sample=True, min_new_tokens=12, max_new_tokens=12)
        assert sum(driver.attachment.waits.values()) <= 3
        return list(checksums)

    assert run(1) == run(1) != run(2)


def test_handler_of_a_signal_is_no_part_of_the_model():
    calls = []
    earlier = signal.signal(signal.SIGINT, lambda *_: calls.append("handler"))
    with pytest.raises(UserCodeReached), without_user_code():
        signal.raise_signal(signal.SIGINT)
        prompts(None)
    signal.signal(signal.SIGINT, earlier)
    assert calls == ["handler"]


@pytest.mark.campaign("pytorch-models")
@pytest.mark.parametrize("attention", [None, "eager"])
@pytest.mark.parametrize("family", decoding.FAMILIES)
def test_family_gives_local_tokens_beyond_its_window(link, family, attention):
    def run():
        sizes = DECODER | {"num_hidden_layers": 2, "head_dim": 8, "ffn_dim": 32, "word_embed_proj_dim": 32}
        sizes |= {"max_position_embeddings": 64, "n_inner": 32}
        windows = {"sliding_window": 5, "use_sliding_window": True, "max_window_layers": 1}
        has_window = "sliding_window" in vars(T.AutoConfig.for_model(family))
        settings = sizes | {"initializer_range": 0.3, "init_std": 0.3} | (windows if has_window else {})
        config = T.AutoConfig.for_model(family, **settings, tie_word_embeddings=False)
        model = T.AutoModelForCausalLM.from_config(config, attn_implementation=attention).eval()
        return model.generate(**prompts(model, length=9), max_new_tokens=30, eos_token_id=None)

    assert generate_both(run, link).evaluation_calls == 1
