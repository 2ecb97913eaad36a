"""Writes pipelines.zip: tiny random encoders and a tiny Whisper, with the results that transformers computes.

Run it in this directory with torch 2.13.0 and transformers 4.57.6.
"""

import json
import pathlib
import string
import tempfile
import zipfile

import numpy
import tokenizers
import torch
import transformers as tf

TEXTS = ["a cat", "the quick brown fox jumps over a dog", "b"]
QUERY = "fox"
SIZES = {"vocab_size": 60, "hidden_size": 8, "num_hidden_layers": 2, "num_attention_heads": 2, "intermediate_size": 12,
             "max_position_embeddings": 50}


def save_tokenizer(directory):
    words = ["[UNK]", "[PAD]", "[CLS]", "[SEP]", *string.ascii_lowercase, *["##" + c for c in string.ascii_lowercase]]
    t = tokenizers.Tokenizer(tokenizers.models.WordPiece({w: i for i, w in enumerate(words)}, unk_token="[UNK]"))
    t.pre_tokenizer = tokenizers.pre_tokenizers.BertPreTokenizer()
    t.post_processor = tokenizers.processors.BertProcessing(("[SEP]", 3), ("[CLS]", 2))
    t.save(str(directory / "tokenizer.json"), pretty=False)
    return t


def randomize(model, directory, dtype):
    for p in model.parameters():
        torch.nn.init.normal_(p, std=0.5)
    model.to(dtype).save_pretrained(directory, max_shard_size=2000 if dtype == torch.bfloat16 else "1GB")
    return model.float().eval()


def encoder(directory, config, classifier, dtype=torch.float32):
    auto = tf.AutoModelForSequenceClassification if classifier else tf.AutoModel
    model, tokenizer = randomize(auto.from_config(config), directory, dtype), save_tokenizer(directory)
    vectors = []
    for text in TEXTS:
        e = tokenizer.encode(QUERY, text) if classifier else tokenizer.encode(text)
        types = {"token_type_ids": torch.tensor([e.type_ids])} if config.model_type == "bert" else {}
        out = model(torch.tensor([e.ids]), **types)
        vectors.append((out.logits[0] if classifier else out.last_hidden_state[0].mean(0)).tolist())
    return {"texts": TEXTS, "query": QUERY, "vectors": vectors}


def whisper(directory):
    end, start, no_timestamps = 56, 57, 64
    ids = {"eos_token_id": end, "bos_token_id": end, "pad_token_id": end, "decoder_start_token_id": start}
    config = tf.WhisperConfig(vocab_size=no_timestamps + 1502, d_model=8, encoder_layers=1, decoder_layers=2,
                              encoder_attention_heads=2, decoder_attention_heads=2, encoder_ffn_dim=16,
                              decoder_ffn_dim=32, max_target_positions=24, begin_suppress_tokens=None, **ids)
    model = tf.WhisperForConditionalGeneration(config)
    model.generation_config = tf.GenerationConfig(
        no_timestamps_token_id=no_timestamps, lang_to_id={"<|en|>": 58, "<|de|>": 59}, suppress_tokens=[0, 1],
        task_to_id={"translate": 60, "transcribe": 61}, **ids)
    model = randomize(model, directory, torch.float16)
    save_tokenizer(directory)
    pcm = (numpy.arange(40_000) ** 2 // 7 % 20_000 - 10_000).astype("float32") / 32768
    features = tf.WhisperFeatureExtractor()(pcm, sampling_rate=16_000, return_tensors="pt").input_features
    tokens = [start, 58, 61, 70, 5, 9]
    logits = model(features, decoder_input_ids=torch.tensor([tokens])).logits
    return {"tokens": tokens, "logits": logits[0, -1].tolist()}


def main():
    torch.manual_seed(0)
    torch.set_grad_enabled(False)
    distil = {"vocab_size": 60, "dim": 8, "n_layers": 2, "n_heads": 2, "hidden_dim": 12, "max_position_embeddings": 50}
    makers = {
        "bert": lambda d: encoder(d, tf.BertConfig(**SIZES), False),
        "bert-reranker": lambda d: encoder(d, tf.BertConfig(num_labels=1, hidden_act="relu", **SIZES), True),
        "roberta": lambda d: encoder(d, tf.RobertaConfig(hidden_act="gelu_new", **SIZES), False, torch.bfloat16),
        "xlm-roberta-reranker": lambda d: encoder(d, tf.XLMRobertaConfig(num_labels=1, **SIZES), True, torch.float16),
        "distilbert-reranker": lambda d: encoder(d, tf.DistilBertConfig(num_labels=1, **distil), True),
        "mpnet": lambda d: encoder(d, tf.MPNetConfig(**SIZES), False),
        "whisper": whisper,
    }
    with zipfile.ZipFile("pipelines.zip", "w") as archive:
        for name, make in makers.items():
            with tempfile.TemporaryDirectory() as temporary:
                directory = pathlib.Path(temporary)
                (directory / "expected.json").write_text(json.dumps(make(directory)))
                for file in sorted(directory.iterdir()):
                    archive.writestr(zipfile.ZipInfo(f"{name}/{file.name}"), file.read_bytes(), zipfile.ZIP_DEFLATED, 9)


main()
