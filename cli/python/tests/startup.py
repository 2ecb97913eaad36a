"""Measures the time from the call to the end of step 1, in eager steps: startup.py [ROUNDS]

The script is LoRA on trained SmolLM2-135M at 1,024 tokens, with default options. Each round has a new mesh with a
separate provider, and an empty cache. It runs the script twice, in new processes and with different learning rates.
Eager PyTorch is timed just before and after.
"""

import os
import statistics
import sys
import tempfile
import time
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context
from pathlib import Path

import idlemesh
import peft
import torch
import transformers
from cases import own_loss
from processes import Mesh, tenant_of, until

MODEL, TOKENS, STEPS = "HuggingFaceTB/SmolLM2-135M", 1024, 20


def script(rate):
    """Returns a model, its optimizer and its batches. Like most scripts, it sets no seed for the adapter."""
    model = transformers.AutoModelForCausalLM.from_pretrained(MODEL)
    model = peft.get_peft_model(model, peft.LoraConfig(r=16, target_modules=["q_proj", "v_proj"])).train()
    optimizer = torch.optim.AdamW([p for p in model.parameters() if p.requires_grad], rate)
    tokens = torch.randint(model.config.vocab_size, (STEPS, 1, TOKENS))
    return model, optimizer, [{"input_ids": x, "attention_mask": torch.ones_like(x), "labels": x} for x in tokens]


def time_eager():
    """Returns the seconds of two steps, after one that warms up."""
    (model, optimizer, batches), seconds = script(1e-4), []
    for batch in batches[:3]:
        start = time.perf_counter()
        own_loss(model, batch).backward()
        optimizer.step()
        optimizer.zero_grad()
        seconds.append(time.perf_counter() - start)
    return seconds[1:]


def time_start(rate):
    """Returns the seconds until the call returns and until step 1 ends, and the bytes that were uploaded."""
    model, optimizer, batches = script(rate)
    start = time.perf_counter()
    run = idlemesh.train(model, own_loss, optimizer, batches)
    submitted = time.perf_counter() - start
    next(run.follow())
    seconds = time.perf_counter() - start
    assert run.compared
    run.cancel()
    until(lambda: run.status()["ended"])
    return submitted, seconds, run.quote.upload_bytes


def in_new_process(function, *args):
    with ProcessPoolExecutor(1, get_context("spawn")) as process:
        return process.submit(function, *args).result()


def time_starts():
    with tempfile.TemporaryDirectory() as directory, tenant_of(Mesh(Path(directory))) as mesh:
        os.environ["IDLEMESH_CACHE"] = os.path.join(directory, "cache")
        mesh.create()
        mesh.start("provider", "for sale", f"--join={mesh.join}", "--device=cpu", "--cpu-memory=4GiB")
        return {"new mesh": in_new_process(time_start, 1e-4), "again": in_new_process(time_start, 3e-4)}


def main(rounds="3"):
    after = in_new_process(time_eager)
    for _ in range(int(rounds)):
        starts = time_starts()
        before, after = after, in_new_process(time_eager)
        eager = statistics.median(before + after)
        for name, (submitted, seconds, uploaded) in starts.items():
            print(
                f"{name}: {seconds / eager:.2f} eager steps of {eager:.1f} s; submitted after {submitted:.1f} s, "
                f"step 1 after {seconds:.1f} s; {uploaded / 1e6:.1f} MB uploaded",
                flush=True,
            )


if __name__ == "__main__":
    main(*sys.argv[1:])
