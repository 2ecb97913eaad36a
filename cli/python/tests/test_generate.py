"""Compares generate with that of transformers."""

import idlemesh
import peft
import pytest
import torch
import transformers as T
from campaigns import long_case, long_except, published
from idlemesh._inference.generation import mapping, processors, program
from language_models import (
    BOTH_SIDES,
    PUBLISHED,
    TOKENS,
    VOCABULARY,
    llama,
    mistral,
    prompts,
    published_case,
    t5,
    whisper,
)


def assert_same_tokens(model, batches, shards=1, **arguments):
    results = idlemesh.generate(model, batches, shards=shards, **arguments)
    for batch, tokens in zip(batches, results, strict=True):
        torch.testing.assert_close(tokens, model.generate(**arguments | batch))
    return results


def lora():
    return peft.get_peft_model(llama(), peft.LoraConfig(task_type="CAUSAL_LM", init_lora_weights=False)).eval()


def trocr():
    """Passes its position to arange."""
    return T.TrOCRForCausalLM(T.TrOCRConfig(**TOKENS, **BOTH_SIDES, d_model=32, init_std=0.3)).eval()


@pytest.mark.parametrize("build", long_except([lora, mistral, trocr, t5, whisper], lora, whisper))
def test_greedy_tokens_are_those_of_transformers(build):
    model = build()
    batches = [prompts(model, *shape) for shape in [(3, 6), (2, 19), (3, 1), (3, 16)]]
    assert_same_tokens(model, batches, max_new_tokens=14)


@pytest.mark.parametrize("limit", [{"max_new_tokens": 5}, long_case({"max_length": 20})])
def test_prompts_of_similar_lengths_share_two_graphs(limit, monkeypatch):
    graphs, lower = [], program.lower
    monkeypatch.setattr(program, "lower", lambda *x, **y: graphs.append(x) or lower(*x, **y))
    model = mistral()
    assert_same_tokens(model, [prompts(model, 2, n) for n in (3, 9, 14)], shards=2, min_new_tokens=3, **limit)
    assert len(graphs) == 2


def test_batches_of_one_shape_reuse_their_traces(monkeypatch, tmp_path):
    recorded, record = [], mapping.TracedGeneration._record
    monkeypatch.setattr(mapping.TracedGeneration, "_record", lambda *args: recorded.append(None) or record(*args))
    model = mistral()
    traced = mapping.TracedGeneration(model, {"max_new_tokens": 3}, torch.Generator(), tmp_path, False, "float32")
    for _ in range(6):
        traced.prepare(prompts(model, 2, 5))
    traced.file()
    assert len(recorded) == 6  # The prefill and the decoding step are each recorded, confirmed and audited.


def test_penalties_treat_the_padding_of_a_prompt_as_transformers_does():
    model = mistral()
    settings = {"repetition_penalty": 3.0, "no_repeat_ngram_size": 2, "sequence_bias": {(0,): 4.0}, "min_length": 12}
    assert_same_tokens(model, [prompts(model, 3, n) for n in (6, 9, 12)], max_new_tokens=12, **settings)


@pytest.mark.campaign("pytorch")
def test_each_penalty_changes_the_tokens_as_in_transformers():
    model = t5()
    batch = prompts(model) | {"max_new_tokens": 12}
    plain = model.generate(**batch).tolist()
    row = plain[0]
    settings = [
        {"repetition_penalty": 3.0},
        {"no_repeat_ngram_size": 2},
        {"eos_token_id": [row[1], row[2]], "min_length": 4},
        {"suppress_tokens": [row[3]], "begin_suppress_tokens": [plain[1][1]]},
        {"forced_bos_token_id": 7, "forced_eos_token_id": 2},
        {"bad_words_ids": [row[2:4], plain[1][1:2]], "sequence_bias": [[[5], 2.0]], "renormalize_logits": True},
        {"max_new_tokens": 1},
    ]
    assert all(model.generate(**batch | own).tolist() != plain for own in settings)
    assert_same_tokens(model, [batch | own for own in settings])


@pytest.mark.parametrize(
    "originals",
    [
        *([T.NoRepeatNGramLogitsProcessor(size)] for size in (1, 3, 20)),
        *([T.TopPLogitsWarper(p)] for p in (0.0, 0.5, 0.95)),
        *([T.TopKLogitsWarper(k), T.TopPLogitsWarper(0.9)] for k in (1, 5, 100)),
        [T.TopKLogitsWarper(7), T.MinPLogitsWarper(0.2)],
        [T.RepetitionPenaltyLogitsProcessor(1.5, 2)],
        [T.NoBadWordsLogitsProcessor([[1], [2, 3], [1, 2, 3], [3, 3, 2]])],
    ],
)
def test_processors_give_the_scores_of_the_originals(originals):
    tokens, scores = torch.randint(4, (50, 12)), 2 * torch.randn(50, VOCABULARY)
    for length in range(3, 13):
        text = processors.Text(tokens, torch.tensor(length))
        own = processors.convert(originals)
        got = processors.process(own, scores, text, None, [x.data for x in own])
        torch.testing.assert_close(got, T.LogitsProcessorList(originals)(tokens[:, :length], scores))


def test_the_device_stops_at_the_end_of_the_text_but_the_quote_does_not():
    model = llama()
    batch, ends = prompts(model), {"eos_token_id": list(range(VOCABULARY // 2))}
    quote = idlemesh.generate(model, [batch], max_new_tokens=100, **ends).quote
    (job,) = assert_same_tokens(model, [batch], max_new_tokens=100, **ends).jobs
    assert 0 < job.status()["tasks"][0]["receipt"]["usage"]["flop"] < quote.kernel_flop / 3


def test_samples_follow_the_distribution_and_the_seed():
    model, count = t5(), 2000
    batch = prompts(model, rows=1)
    settings = {"do_sample": True, "temperature": 8.0, "top_k": 8, "top_p": 0.8, "max_new_tokens": 2}

    def sample(**options):
        return torch.stack(
            list(idlemesh.generate(model, [batch] * 2, num_return_sequences=count, **settings, **options))
        )

    def frequencies(tokens):
        return torch.bincount(tokens[:, 1] * VOCABULARY + tokens[:, 2], minlength=VOCABULARY**2) / len(tokens)

    tokens = sample(seed=1)
    assert torch.equal(tokens, sample(seed=1, shards=2))
    assert not torch.equal(tokens, sample(seed=2)) and not torch.equal(*tokens)
    got = frequencies(tokens.flatten(0, 1))
    want = frequencies(model.generate(**batch, **settings, num_return_sequences=5 * count))
    assert torch.equal(got > 0, want > 0) and (got - want).abs().sum() < 0.12 and want.max() < 0.5


@pytest.mark.campaign("pytorch")
def test_each_batch_gets_the_weights_of_its_time():
    model, expected = mistral(), []

    def batches(batch):
        for _ in range(2):
            model.load_state_dict(mistral().state_dict())
            expected.append(model.generate(batch, max_new_tokens=4))
            yield batch

    results = idlemesh.generate(model, batches(prompts(model)["input_ids"]), max_new_tokens=4)
    torch.testing.assert_close(list(results), expected)


@pytest.mark.parametrize(
    "name, value",
    [
        ("num_beams", 2),
        ("typical_p", 0.5),
        ("return_dict_in_generate", True),
        ("streamer", object()),
        ("stop_strings", ["."]),
        ("cache_implementation", "quantized"),
        ("logits_processor", [lambda _, scores: scores]),
        ("stopping_criteria", [T.MaxTimeCriteria(1)]),
        ("inputs_embeds", torch.zeros(3, 6, 32)),
        ("return_segments", True),
        ("max_new_tokenz", 3),
    ],
)
def test_other_arguments_are_refused_by_name(name, value):
    model = mistral()
    results = idlemesh.generate(model, [prompts(model)], do_sample=True, max_new_tokens=3, **{name: value})
    with pytest.raises((idlemesh.Unsupported, idlemesh.InvalidInput), match=name):
        next(results)
    assert not results.jobs


def test_a_model_that_takes_its_position_from_the_length_of_the_cache_is_refused():
    sizes = {"hidden_size": 32, "num_layers": 1, "num_heads": 2, "attention_types": [[["local"], 1]], "window_size": 30}
    model = T.GPTNeoForCausalLM(T.GPTNeoConfig(**TOKENS, **sizes, initializer_range=0.3)).eval()
    with pytest.raises(idlemesh.Unsupported, match="GPTNeoForCausalLM cannot generate on the mesh: its logits"):
        next(idlemesh.generate(model, [prompts(model)], max_new_tokens=40))


def test_a_model_in_float64_is_refused():
    model = mistral().double()
    with pytest.raises(idlemesh.Unsupported, match="the model has weights of float64"):
        next(idlemesh.generate(model, [prompts(model)], max_new_tokens=3))


def test_a_window_that_only_the_cache_applies_is_refused():
    model = llama(sliding_window=20)
    with pytest.raises(idlemesh.Unsupported, match="its mask lacks the sliding window"):
        next(idlemesh.generate(model, [prompts(model)], max_new_tokens=20))


@pytest.mark.campaign("pytorch")
def test_unusual_prompts():
    model = llama()
    batch = prompts(model)
    assert_same_tokens(model, [{name: x.flip(1) for name, x in batch.items()}, {}], max_new_tokens=5)
    model = t5()
    assert_same_tokens(model, [prompts(model)], decoder_input_ids=batch["input_ids"], cache_implementation="static")
    model = whisper()
    settings = {"language": ["de", "fr", "en"], "task": "translate", "prompt_ids": torch.tensor([33, 5, 6])}
    assert_same_tokens(model, [prompts(model)], max_new_tokens=5, **settings)


@pytest.mark.campaign("pytorch")
@pytest.mark.parametrize(
    "dtype, precision", [(torch.float32, "float32"), (torch.bfloat16, "float32"), (torch.float32, "int8")]
)
def test_pocl_samples_the_same_tokens_as_the_cpu(mesh, dtype, precision):
    model = llama(hidden_size=256, intermediate_size=512).to(dtype)
    batches, results = [prompts(model)], []
    settings = {"do_sample": True, "temperature": 5.0, "top_p": 0.9, "repetition_penalty": 1.2, "max_new_tokens": 12}
    for home, device in ("cpu", "cpu"), ("pocl", "opencl:0"):
        node = mesh.provider(home, device)
        results += idlemesh.generate(model, batches, seed=1, precision=precision, node=node, **settings)
    torch.testing.assert_close(*results)


@pytest.mark.campaign("pytorch-models")
@pytest.mark.parametrize("name", PUBLISHED)
def test_trained_models_give_the_tokens_of_transformers(name):
    model, batch = published_case(published(name), rows=4)
    assert_same_tokens(model, [dict(batch)], max_new_tokens=40)
