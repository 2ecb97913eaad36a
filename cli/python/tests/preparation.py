"""Measures how long large runs take to start, and what they upload: preparation.py [CASE...]

It starts a mesh with a separate provider. Weights and data are random.
"""

import itertools
import os
import resource
import sys
import tempfile
import time
from pathlib import Path

import idlemesh
import torch
import transformers
from cases import own_loss
from processes import Mesh, in_new_process, tenant_of, until
from torch import nn
from torch.utils.data import DataLoader, TensorDataset


def timed(function, *args, **kwargs):
    start = time.perf_counter()
    return function(*args, **kwargs), time.perf_counter() - start


def cross_entropy(model, batch):
    return nn.functional.cross_entropy(model(batch[0] / 255), batch[1])


def steps_done(run):
    return sum(task["done"] for task in run.status().get("tasks") or [])


def images():
    """Submits 30 shuffled epochs of 50,000 images."""
    pixels = torch.randint(256, (50_000, 3, 32, 32), dtype=torch.uint8)
    loader = DataLoader(TensorDataset(pixels, torch.randint(10, (50_000,))), 128, shuffle=True)
    model = nn.Sequential(nn.Conv2d(3, 16, 3), nn.ReLU(), nn.AdaptiveAvgPool2d(1), nn.Flatten(), nn.Linear(16, 10))
    _, epoch = timed(list, loader)
    start = time.perf_counter()
    run = idlemesh.train(model, cross_entropy, torch.optim.SGD(model.parameters(), 0.1, 0.9), loader, epochs=30)
    until(lambda: steps_done(run))
    seconds = time.perf_counter() - start
    run.cancel()
    stored = run.quote.upload_bytes / pixels.nbytes
    return f"stored {stored:.2f} times; step 1 after {seconds:.1f} s; the loader alone takes {30 * epoch:.1f} s"


def lengths():
    """Prepares BERT-base for 200 lengths, and compares that with one length and with the time that a second adds."""
    model = transformers.BertForSequenceClassification(transformers.BertConfig()).train()

    def prepare(lengths):
        tokens = [torch.randint(30_000, (8, length)) for length in lengths]
        batches = [{"input_ids": x, "attention_mask": torch.ones_like(x), "labels": x[:, 0] % 2} for x in tokens]
        optimizer = torch.optim.AdamW(model.parameters())
        return timed(idlemesh.train, model, own_loss, optimizer, batches, compare=False, dry_run=True)[1]

    prepare([32])  # The first run also imports and caches.
    one, three = prepare([64]), prepare([64, 65, 66])
    many = prepare((torch.randperm(200) + 16).tolist())
    trace = (three - one) / 2
    return f"{many:.1f} s; one length takes {one:.1f} s and each further trace {trace:.1f} s"


def bert():
    """Prepares 10,000 plain steps of BERT-base with the default options, which include the comparison and the quote."""
    model = transformers.BertForSequenceClassification(transformers.BertConfig()).train()
    tokens = torch.randint(30_000, (2500, 8, 64))
    batches = [{"input_ids": x, "attention_mask": torch.ones_like(x), "labels": x[:, 0] % 2} for x in tokens]
    optimizer = torch.optim.AdamW(model.parameters(), 2e-5)
    scheduler = torch.optim.lr_scheduler.LinearLR(optimizer, 1, 0, 10_000)
    options = {"epochs": 4, "scheduler": scheduler, "timeout": "24h", "dry_run": True}
    run, seconds = timed(idlemesh.train, model, own_loss, optimizer, batches, **options)
    return f"{seconds:.1f} s, compared: {run.compared}"


def prepare_bert(steps, is_plain):
    """Describes how a new process with an empty cache prepares a loop of BERT-base, with the default options."""
    model = transformers.BertForSequenceClassification(transformers.BertConfig()).train()
    optimizer = torch.optim.AdamW(model.parameters(), 2e-5)
    scheduler = transformers.get_linear_schedule_with_warmup(optimizer, 100, steps)
    tokens, progress, marks = torch.randint(30_000, (2500, 8, 64)), {"step": 0}, []

    def batches():
        for number, x in zip(range(steps), itertools.cycle(tokens)):
            names = [] if is_plain else [f"{number}-{row}.txt" for row in range(len(x))]
            yield {"input_ids": x, "attention_mask": torch.ones_like(x), "labels": x[:, 0] % 2}, names
            if (number + 1) % (steps // 5) == 0:
                pages = int(Path("/proc/self/statm").read_text().split()[1])
                marks.append((time.perf_counter(), pages * resource.getpagesize() >> 20))

    def step(batch):
        loss = own_loss(model, batch[0])
        loss.backward()
        optimizer.step()
        scheduler.step()
        optimizer.zero_grad()
        if is_plain:
            return {"loss": loss}
        progress["step"] += 1
        return {"loss": loss, "rate": scheduler.get_last_lr()[0], "step": progress["step"]}

    with tempfile.TemporaryDirectory() as os.environ["IDLEMESH_CACHE"]:
        state = [model, optimizer, scheduler, progress]
        run, seconds = timed(idlemesh.loop, step, batches(), state=state, timeout="24h", dry_run=True)
    assert run.compared
    each = [round((end[0] - start[0]) * 5000 / steps, 2) for start, end in itertools.pairwise(marks)]
    return f"{seconds:.1f} s, {each} ms a step in the later fifths, {[mark[1] for mark in marks]} MiB after each"


def plain():
    """Prepares 10,000 steps that reuse a trace."""
    return in_new_process(prepare_bert, 10_000, True)


def counter():
    """Prepares steps that have a counter, a logged rate and file names, and so are all recorded."""
    return in_new_process(prepare_bert, 500, False)


def steps():
    """Runs 200,000 steps of a tiny model, and prints the steps per second in each quarter."""
    model, total = nn.Linear(8, 2), 200_000
    batches = [(torch.rand(4, 8), torch.randint(2, (4,))) for _ in range(100)]
    optimizer, before = torch.optim.AdamW(model.parameters()), resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
    run, seconds = timed(idlemesh.train, model, cross_entropy, optimizer, batches, epochs=total // len(batches))
    grown = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss - before
    marks = [time.perf_counter() for step, _ in enumerate(run.follow(), 1) if step % (total // 4) == 0]
    memory = run.wait()["tasks"][0]["receipt"]["usage"]["memory"]
    rates = [round(total / 4 / (end - start)) for start, end in itertools.pairwise(marks)]
    return (
        f"{run.steps} steps, prepared in {seconds:.0f} s with {grown >> 10} MiB more memory; "
        f"{rates} steps a second in the later quarters, in {memory >> 20} MiB of module memory"
    )


def measure(names):
    warm = nn.Linear(8, 2)  # The first job compiles and uploads the runner.
    batch = torch.ones(1, 8), torch.tensor([0])
    idlemesh.train(warm, cross_entropy, torch.optim.SGD(warm.parameters()), [batch]).wait()
    for name in names or ("images", "lengths", "bert", "plain", "counter", "steps"):
        print(f"{name}: {globals()[name]()}", flush=True)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as directory, tenant_of(Mesh(Path(directory))) as mesh:
        os.environ["IDLEMESH_CACHE"] = os.path.join(directory, "cache")
        mesh.create()
        mesh.start("provider", "for sale", f"--join={mesh.join}", "--device=cpu", "--cpu-memory=8GiB")
        measure(sys.argv[1:])
