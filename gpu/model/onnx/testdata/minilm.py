"""Compares all-MiniLM-L6-v2 on the mesh with onnxruntime, and a dry run with the bill. It needs no PyTorch."""

import sys
import tempfile

import numpy as np
from huggingface_hub import hf_hub_download
from runners import Mesh, Reference, save
from tokenizers import Tokenizer

REPOSITORY = "Xenova/all-MiniLM-L6-v2"
SENTENCES = [
    "A ledger records who paid whom.",
    "Idle GPUs run WebAssembly jobs for other people, and their owners are paid for the metered work.",
    "Der schnelle braune Fuchs springt über den faulen Hund.",
    "What is the capital of France?",
]


def download(name="model"):
    return hf_hub_download(REPOSITORY, f"onnx/{name}.onnx")


def encode(texts, length=None):
    """Returns the model's inputs, padded to a length or else to the longest text."""
    tokenizer = Tokenizer.from_file(hf_hub_download(REPOSITORY, "tokenizer.json"))
    tokenizer.enable_padding(length=length)
    tokenizer.enable_truncation(length or 512)
    batch = tokenizer.encode_batch(texts)
    fields = {"input_ids": "ids", "attention_mask": "attention_mask", "token_type_ids": "type_ids"}
    return {name: np.array([getattr(e, field) for e in batch], np.int64) for name, field in fields.items()}


def embed(runner, feeds):
    mask = feeds["attention_mask"][..., None]
    pooled = (runner.run(feeds)["last_hidden_state"].astype(np.float64) * mask).sum(axis=1)
    return pooled / np.linalg.norm(pooled, axis=1, keepdims=True)


def check_embeddings(name, least):
    path, feeds = download(name), encode(SENTENCES)
    cosine = (embed(Mesh(path), feeds) * embed(Reference(path), feeds)).sum(axis=1).min()
    print(f"all-MiniLM-L6-v2 {name}.onnx: smallest cosine {cosine:.9f}, want at least {least}")
    return cosine >= least


def check_dry_run(path, feeds):
    with tempfile.TemporaryDirectory() as work:
        job, inputs = Mesh(path), save(feeds, work)
        quote, bill = job.submit(inputs, "--dry-run")["work"], job.submit(inputs)
    print(f"dry run: work {quote['total']}, fuel {quote['fuel']}; bill: work {bill['work']}, fuel {bill['fuel']}")
    return (quote["total"], quote["fuel"]) == (bill["work"], bill["fuel"])


def main():
    # Rounding an activation to 8 bits amplifies the last bit of a float, so the quantized model agrees less closely.
    agree = [check_embeddings("model", 0.9999), check_embeddings("model_quantized", 0.99)]
    return all([*agree, check_dry_run(download(), encode(SENTENCES))])


if __name__ == "__main__":
    sys.exit(not main())
