"""Compares the speed and the memory of training with eager PyTorch, on two threads: speed.py [ROUNDS [CASE[:PRECISIONS]...]]

The precisions are float32, int8 or half, with commas between them. Their jobs alternate.

The jobs run on a separate provider. Checks are off, since they would repeat a job on the same cores. A step's time is
the mean over 65 seconds of the progress that the tenant sees. That includes a snapshot, even of a large state,
but not loading and saving the state. Each round compares one job with PyTorch's steps just before and after it. Weights
and data are random, which changes no command.
"""

import os
import statistics
import sys
import tempfile
import time
from concurrent.futures import ProcessPoolExecutor
from contextlib import closing, suppress
from multiprocessing import get_context
from pathlib import Path

import idlemesh
import peft
import torch
import transformers as T
from cases import loss_and_options, own_loss
from processes import Mesh, until

THREADS, WARM_UP, SECONDS = 2, 2, 65
MAX_RATIO = 6  # A job that is faster than this ends early, which understates its speed.


def resnet18():
    sizes = {"layer_type": "basic", "depths": [2] * 4, "hidden_sizes": [64, 128, 256, 512], "num_labels": 1000}
    model = T.ResNetForImageClassification(T.ResNetConfig(**sizes))
    batch = {"pixel_values": torch.randn(16, 3, 224, 224), "labels": torch.randint(1000, (16,))}
    return model, torch.optim.SGD(model.parameters(), 1e-3, momentum=0.9), batch


def distilbert():
    model = T.DistilBertForSequenceClassification(T.DistilBertConfig())
    mask = (torch.arange(128) < torch.randint(64, 129, (8, 1))).long()
    batch = {"input_ids": torch.randint(30000, (8, 128)) * mask, "attention_mask": mask, "labels": torch.arange(8) % 2}
    return model, torch.optim.AdamW(model.parameters(), 1e-5), batch


def llama_with_lora(tokens, dtype=torch.float32, **sizes):
    model = T.AutoModelForCausalLM.from_config(T.LlamaConfig(**sizes)).to(dtype)
    model = peft.get_peft_model(model, peft.LoraConfig(r=16, target_modules=["q_proj", "v_proj"]))
    ids = torch.randint(sizes["vocab_size"], (1, tokens))
    optimizer = torch.optim.AdamW([p for p in model.parameters() if p.requires_grad], 1e-4)
    return model, optimizer, {"input_ids": ids, "attention_mask": torch.ones_like(ids), "labels": ids}


def smollm2_lora():
    sizes = {"vocab_size": 49152, "hidden_size": 576, "intermediate_size": 1536, "num_hidden_layers": 30}
    return llama_with_lora(1024, **sizes, num_attention_heads=9, num_key_value_heads=3, tie_word_embeddings=True)


CASES = {case.__name__: case for case in (resnet18, distilbert, smollm2_lora)}


def peak_mib(pid):
    return int(Path(f"/proc/{pid}/status").read_text().split("VmHWM:")[1].split()[0]) >> 10


def peak_of_workers(node):
    peak = 0
    for children in Path(f"/proc/{node}/task").glob("*/children"):
        with suppress(FileNotFoundError):  # Threads and spare workers come and go.
            peak = max([peak, *map(peak_mib, children.read_text().split())])
    return peak


def time_eager(name):
    """Returns the median seconds of a step, and the peak memory of this process."""
    torch.set_num_threads(THREADS)
    (model, optimizer, batch), seconds = CASES[name](), []
    for _ in range(WARM_UP + 4):
        start = time.perf_counter()
        own_loss(model, batch).backward()
        optimizer.step()
        optimizer.zero_grad()
        seconds.append(time.perf_counter() - start)
    return statistics.median(seconds[WARM_UP:]), peak_mib("self")


def await_step(job, step):
    """Returns the time at which a job is first seen at that step or beyond, and its step then."""
    done = until(lambda: next((t["done"] for t in job.status().get("tasks") or [] if t["done"] >= step), None))
    return time.perf_counter(), done


def time_job(name, precision, provider, eager_seconds):
    """Returns the mean seconds of a step, the seconds until the first has ended, and the largest worker's peak."""
    loss, options = loss_and_options(precision)
    model, optimizer, batch = CASES[name]()
    steps = WARM_UP + round(MAX_RATIO * SECONDS / eager_seconds)
    called = time.perf_counter()
    run = idlemesh.train(model, loss, optimizer, [batch] * steps, audit="none", **options)
    job = idlemesh.Job(run.id)
    wait = await_step(job, 1)[0] - called
    start, first = await_step(job, WARM_UP)
    time.sleep(SECONDS)  # Each poll starts a process, which takes a core from the job.
    end, last = await_step(job, min(await_step(job, first)[1] + 1, steps))
    job.stop()
    job.wait(progress=False)
    return (end - start) / (last - first), wait, peak_of_workers(provider)


def compare(case, rounds, directory):
    """Yields each job's precision, its seconds for a step and PyTorch's, both peaks of memory, and the wait."""
    name, _, precisions = case.partition(":")
    with closing(Mesh(directory)) as mesh, ProcessPoolExecutor(1, get_context("spawn"), max_tasks_per_child=1) as eager:
        os.environ["IDLEMESH_HOME"] = str(directory / "tenant")
        mesh.create()
        mesh.start("provider", "for sale", f"--join={mesh.join}", "--cpu-memory=2GiB", "--task-memory=4GiB")
        after = eager.submit(time_eager, name).result()
        for precision in (precisions or "float32").split(",") * rounds:
            seconds, wait, peak = time_job(name, precision, mesh.nodes["provider"].pid, after[0])
            before, after = after, eager.submit(time_eager, name).result()
            yield precision, seconds, (before[0] + after[0]) / 2, peak, after[1], wait


def main(rounds="3", *names):
    os.sched_setaffinity(0, sorted(os.sched_getaffinity(0))[-THREADS:])  # A worker starts a thread for each core.
    print("| case | ms, mesh / PyTorch | speed ratio | peak MiB, mesh / PyTorch | memory ratio | s to step 1 |")
    for name in names or CASES:
        with tempfile.TemporaryDirectory() as directory:
            for precision, ours, theirs, our_peak, their_peak, wait in compare(name, int(rounds), Path(directory)):
                speed = f"{ours * 1e3:.0f} / {theirs * 1e3:.0f} | {theirs / ours:.2f}"
                memory = f"{our_peak} / {their_peak} | {our_peak / their_peak:.2f}"
                print(f"| {name.partition(':')[0]} in {precision} | {speed} | {memory} | {wait:.0f} |", flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
