"""Trains the shapes of large models on a null GPU of 24 GB, with default flags: python large_models.py CASE...

A case that ends in :int8, such as bert_base:int8, trains in that precision, and one in :half under autocast.
Each prints the host's CPU time for an unchecked step and its estimated speed on some GPUs, which needs Go, ptxas and
nvdisasm.

The language models' weights are zeros, apart from one element that keeps the mesh from storing them as one. For the
case llama_8b, the default quota needs 85 GB of free disk space. With 50 GB, set GATEWAY_FLAGS=--quota=20GiB.
"""

import os
import subprocess
import sys
import tempfile
import time
from contextlib import closing
from pathlib import Path

import idlemesh
import numpy as np
import peft
import torch
import transformers as T
from cases import loss_and_options
from processes import Mesh
from test_null_gpu import GPU, build_null_gpu, typical_step

TOKENS, STEPS = 2048, 6
BERT_BATCH = (32, 128)  # sequences and their tokens


def empty_model(config, dtype):
    """Returns a model whose memory is mostly untouched."""
    with torch.device("meta"):
        model = T.AutoModelForCausalLM.from_config(config, dtype=dtype)
    return fill_sparsely(model)


def fill_sparsely(model):
    """Moves a model from the meta device to the CPU."""
    model.to_empty(device="cpu")
    if hasattr(model, "tie_weights"):
        model.tie_weights()
    for number, tensor in enumerate([*model.parameters(), *model.buffers()], start=1):
        zeros = torch.from_numpy(np.zeros(tensor.nbytes, np.uint8))  # NumPy does not write to fresh pages.
        tensor.data = zeros.view(tensor.dtype).view(tensor.shape)
        tensor.data.view(-1)[:2] = torch.tensor(divmod(number, 64))[: tensor.numel()]
    return model


def lora(**sizes):
    model = empty_model(T.LlamaConfig(num_attention_heads=32, **sizes), torch.bfloat16)
    return peft.get_peft_model(model, peft.LoraConfig(r=16, target_modules="all-linear"))


def smollm2():
    return lora(
        vocab_size=49152, hidden_size=2048, intermediate_size=8192, num_hidden_layers=24, tie_word_embeddings=True
    )


def llama_8b():
    return lora(
        vocab_size=128256, hidden_size=4096, intermediate_size=14336, num_hidden_layers=32, num_key_value_heads=8
    )


def qwen3():
    sizes = {"vocab_size": 151936, "hidden_size": 1024, "intermediate_size": 3072, "num_hidden_layers": 28}
    heads = {"num_attention_heads": 16, "num_key_value_heads": 8, "head_dim": 128}
    return empty_model(T.Qwen3Config(**sizes, **heads, tie_word_embeddings=True), torch.float32)


def bert_base():
    return T.BertForSequenceClassification(T.BertConfig())


def batch_for(case):
    if case is bert_base:
        ids = torch.randint(1000, BERT_BATCH)
        labels = ids[:, 0] % 2
    else:
        ids = labels = torch.randint(1000, (1, TOKENS))
    return {"input_ids": ids, "attention_mask": torch.ones_like(ids), "labels": labels}


def parse_case(name):
    """Returns the function that makes a case's model, and the options of its run."""
    function, _, precision = name.partition(":")
    return globals()[function], {"precision": precision} if precision else {}


def create(mesh, *flags):
    """Creates a mesh whose gateway sells the null GPU. It shares its store, and checks none of its own results."""
    mesh.create("--provider", "--device=cuda:0", *flags, *os.environ.get("GATEWAY_FLAGS", "").split())
    mesh.await_providers(1)


def train(case, steps=STEPS, precision=None, **options):
    loss_of, of_precision = loss_and_options(precision)
    model, batches = case(), [batch_for(case)] * steps
    optimizer = torch.optim.AdamW([p for p in model.parameters() if p.requires_grad])

    def step(batch):
        loss = loss_of(model, batch)
        loss.backward()
        torch.nn.utils.clip_grad_norm_(model.parameters(), 1)
        optimizer.step()
        optimizer.zero_grad()
        return {"loss": loss}

    return idlemesh.loop(step, batches, state=[model, optimizer], compare=False, **of_precision, **options)


def print_estimate(launches, tokens):
    with launches.open("rb") as log:
        command = ["go", "run", "./cuda/testdata/roofline", f"-tokens={tokens}"]
        subprocess.run(command, cwd=GPU, stdin=log, check=True)


def measure(name, directory):
    case, options = parse_case(name)
    options["audit"] = "none"  # The driver's results are wrong, so they must not be checked.
    launches = directory / "launches"
    launches.touch()
    environment, log = build_null_gpu(directory, f'-DLAUNCH_LOG="{launches}"')
    os.environ.update(environment, IDLEMESH_HOME=str(directory / "tenant"))
    with closing(Mesh(directory)) as mesh:
        create(mesh)
        began = time.monotonic()
        run = train(case, **options)
        idlemesh.Job(run.id).wait()
        step, quote = typical_step(log), run.quote
        print(
            f"{name}: {quote.device_memory / 1e9:.2f} GB on the device, {quote.upload_bytes / 1e9:.2f} GB "
            f"uploaded, {step['Stalls']} stalls and {step['CPU'] / 1e6:.0f} ms of CPU a step, "
            f"{time.monotonic() - began:.0f} s",
            flush=True,
        )
        print_estimate(launches, batch_for(case)["input_ids"].numel())
        if case is smollm2:
            quote = train(case, dry_run=True, **options).quote
            print(f"another adapter uploads {quote.upload_bytes / 1e6:.1f} MB", flush=True)


if __name__ == "__main__":
    for name in sys.argv[1:]:
        with tempfile.TemporaryDirectory() as temporary:
            measure(name, Path(temporary))
