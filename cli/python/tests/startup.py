"""Measures the time from the call to the end of step 1, in eager steps: startup.py [ROUNDS]

The script is LoRA on trained SmolLM2-135M at 1,024 tokens, with default options. Each round has a new mesh with a
separate provider, and an empty cache. Each run of the script is a new process.
Eager PyTorch is timed just before and after. The model is in float32, because emulated bfloat16 would slow only that.
"""

import os
import statistics
import sys
import tempfile
import time
from pathlib import Path

import idlemesh
import peft
import torch
import transformers
from cases import own_loss
from processes import Mesh, in_new_process, tenant_of, until

MODEL, TOKENS, STEPS = "HuggingFaceTB/SmolLM2-135M", 1024, 20
# Each run has a learning rate and a seed. Another seed gives the adapter other weights, which are compared again.
RUNS = {"new mesh": (1e-4, 0), "another rate": (3e-4, 0), "another rate and seed": (2e-4, 1)}


def script(rate, seed=0):
    """Returns a model, its optimizer and its batches."""
    torch.manual_seed(seed)
    model = transformers.AutoModelForCausalLM.from_pretrained(MODEL, dtype=torch.float32)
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


def time_start(rate, seed):
    """Returns the seconds until the call returns and until step 1 ends, and the bytes that were uploaded."""
    model, optimizer, batches = script(rate, seed)
    start = time.perf_counter()
    run = idlemesh.train(model, own_loss, optimizer, batches)
    submitted = time.perf_counter() - start
    next(run.follow())
    seconds = time.perf_counter() - start
    assert run.compared
    run.cancel()
    until(lambda: run.status()["ended"])
    # The gateway may check the cancelled job, which would take the cores from the next run.
    until(lambda: run.status()["tasks"][0].get("check", {}).get("result") != "pending", longest_pause=2)
    return submitted, seconds, run.quote.upload_bytes


def time_starts():
    with tempfile.TemporaryDirectory() as directory, tenant_of(Mesh(Path(directory))) as mesh:
        os.environ["IDLEMESH_CACHE"] = os.path.join(directory, "nodes")
        mesh.create()
        mesh.start("provider", "for sale", f"--join={mesh.join}", "--device=cpu", "--cpu-memory=4GiB")
        os.environ["IDLEMESH_CACHE"] = os.path.join(directory, "client")  # It must compile the runner itself.
        return {name: in_new_process(time_start, *arguments) for name, arguments in RUNS.items()}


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
