"""With a pipeline of transformers or a sentence encoder, map gives the library's own result for each input."""

import itertools

import idlemesh
import numpy as np
import pytest
import tokenizers
import torch
import transformers as T
from idlemesh._inference.tasks.batching import Batcher
from nested import assert_same
from PIL import Image

long = pytest.mark.campaign("trainers")

WORDS = ["the", "cat", "dog", "sees", "big", "red", "ball"]
TEXTS = [" ".join((WORDS * 4)[i : i + length]) for i, length in enumerate([3, 20, 1, 7, 4, 7, 2])]
SIZES = {"hidden_size": 16, "num_hidden_layers": 1, "num_attention_heads": 2, "intermediate_size": 16}
SIZES |= {"vocab_size": 10, "initializer_range": 0.3}


def tokenizer():
    vocabulary = {word: i for i, word in enumerate(["<pad>", "<mask>", "<unk>", *WORDS])}
    backend = tokenizers.Tokenizer(tokenizers.models.WordPiece(vocabulary, unk_token="<unk>"))
    backend.pre_tokenizer = tokenizers.pre_tokenizers.Whitespace()
    special = {f"{name}_token": f"<{name}>" for name in ("pad", "mask", "unk")}
    names = ["input_ids", "attention_mask"]
    return T.PreTrainedTokenizerFast(tokenizer_object=backend, model_input_names=names, model_max_length=64, **special)


def pipeline(task, name, **settings):
    kind = getattr(T, name)
    return T.pipeline(task, kind(kind.config_class(**SIZES, **settings)).eval(), tokenizer=tokenizer(), device="cpu")


def check(model, function, inputs, **arguments):
    got = list(idlemesh.map(model, iter(inputs), batch_size=4, audit="none", **arguments))
    assert_same(got, [function(x, **arguments) for x in inputs])


def case(*values):
    return pytest.param(*values, marks=long)


@pytest.mark.parametrize(
    ("task", "name", "arguments"),
    [
        ("token-classification", "BertForTokenClassification", {"aggregation_strategy": "simple"}),
        case("text-classification", "BertForSequenceClassification", {"top_k": None}),
        case("zero-shot-classification", "BertForSequenceClassification", {"candidate_labels": WORDS[:3]}),
        case("feature-extraction", "BertModel", {}),
        case("feature-extraction", "ConvBertModel", {"return_tensors": True}),  # Its convolutions read the padding.
        case("text-classification", "LlamaForSequenceClassification", {}),  # It takes one row without a pad token.
    ],
)
def test_text_pipeline(task, name, arguments):
    pipe = pipeline(task, name)
    check(pipe, pipe, TEXTS, **arguments)


def test_probe_of_the_padding_leaves_a_model_that_adapts_to_it_unchanged():
    model = pipeline("feature-extraction", "BigBirdModel", block_size=2, num_random_blocks=2).model
    ids, layers = torch.ones(1, 64, dtype=torch.long), list(model.modules())
    batcher = Batcher(model, tokenizer(), 4, {"input_ids": ids, "attention_mask": ids})
    assert model.attention_type == "block_sparse" and list(model.modules()) == layers and not batcher._pads


@long
def test_texts_with_one_or_two_masks():
    pipe = pipeline("fill-mask", "BertForMaskedLM")
    check(pipe, pipe, [f"{text} <mask>" for text in TEXTS] + ["<mask> cat <mask>"], top_k=2)


@long
def test_images_and_their_paths(tmp_path):
    model = T.ViTForImageClassification(T.ViTConfig(image_size=8, patch_size=4, **SIZES)).eval()
    pipe = T.pipeline("image-classification", model, image_processor=T.ViTImageProcessor(size=8), device="cpu")
    images = [
        Image.fromarray(np.random.default_rng(i).integers(256, size=(9 + i, 12, 3), dtype="u1")) for i in range(3)
    ]
    images[0].save(tmp_path / "first.png")
    check(pipe, pipe, [*images, str(tmp_path / "first.png")])


@long
def test_endless_stream_keeps_its_order_across_jobs(monkeypatch):
    monkeypatch.setattr("idlemesh._inference.map._TASK_BATCHES", 20)
    pipe = pipeline("text-classification", "BertForSequenceClassification")
    assert not idlemesh.map(pipe, TEXTS).quote.per_batch
    results = idlemesh.map(pipe, itertools.cycle(TEXTS), batch_size=2)
    assert results.quote.per_batch
    assert_same(list(itertools.islice(results, 7 * len(TEXTS))), 7 * list(map(pipe, TEXTS)))
    results.close()


@long
def test_sentence_encoders(tmp_path):
    import sentence_transformers as S

    pipeline("text-classification", "BertForSequenceClassification", num_labels=1).save_pretrained(tmp_path)
    encoder, ranker = S.SentenceTransformer(str(tmp_path)), S.CrossEncoder(str(tmp_path))
    check(encoder, encoder.encode, TEXTS, normalize_embeddings=True, prompt="the dog ", truncate_dim=8)
    check(encoder, encoder.encode, TEXTS, output_value="token_embeddings")
    check(ranker, ranker.predict, list(itertools.pairwise(TEXTS)))
    features = dict(encoder.tokenizer(TEXTS[:1], return_tensors="pt"))
    (outputs,) = idlemesh.map(encoder, iter([(features,)]))
    torch.testing.assert_close(outputs["sentence_embedding"], encoder.encode(TEXTS[:1], convert_to_tensor=True))


@long
@pytest.mark.parametrize("arguments", [{"return_tensors": True}, {"no_repeat_ngram_size": 2}])
def test_text_generation(arguments):
    pipe = pipeline("text-generation", "LlamaForCausalLM")
    check(pipe, pipe, TEXTS, max_new_tokens=6, do_sample=False, eos_token_id=[2, 4], **arguments)


def test_refusals():
    pipe = pipeline("text-generation", "LlamaForCausalLM")
    with pytest.raises(idlemesh.Unsupported, match="num_beams"):
        next(idlemesh.map(pipe, TEXTS, num_beams=2))
    with pytest.raises(idlemesh.InvalidInput, match="in a list"):
        idlemesh.map(pipe, "the cat")
    assert list(idlemesh.map(pipe, [])) == []
