"""Compares a denoising step of Stable Diffusion 1.5's shape at 256 x 256 with diffusers in float32, on two threads.

Usage: pipeline_speed.py [ROUNDS]. A step has guidance, and so a batch of two. Its time on the mesh comes from the
progress that the tenant sees. Each round compares one job with the steps of diffusers just before and after it. The
weights are random, which changes no command.
"""

import itertools
import os
import re
import statistics
import sys
import tempfile
import time
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import closing
from multiprocessing import get_context
from pathlib import Path

import diffusers as D
import idlemesh
import torch
import transformers as T
from large_pipelines import clip, vae
from pipelines import BETAS, clip_tokenizer, seeded
from processes import Mesh, until
from speed import THREADS, peak_mib, peak_of_workers

WARM_UP, STEPS = 2, 10
ITEM = {"prompt": "a lighthouse", "height": 256, "width": 256}


def stable_diffusion():
    torch.manual_seed(0)
    with torch.device("meta"):
        networks = vae(), clip(T.CLIPTextModel, 768, 12, 12), D.UNet2DConditionModel(64, cross_attention_dim=768)
    noise = 0.02 * torch.randn(1 << 26)  # Initialising a billion weights would take longer than the benchmark.
    for network in networks:
        for tensor in network.to_empty(device="cpu").eval().parameters():
            start = int(torch.randint(len(noise) - tensor.numel(), ()))
            tensor.data.view(-1).copy_(noise[start : start + tensor.numel()])
        for tensor in network.buffers():
            tensor.view(-1).copy_(torch.arange(tensor.numel()))
    parts = *networks[:2], clip_tokenizer(77), networks[2], D.DDIMScheduler(**BETAS, clip_sample=False)
    return D.StableDiffusionPipeline(*parts, None, None, requires_safety_checker=False)


def time_eager():
    """Returns the median seconds of a step, and the peak memory of this process."""
    torch.set_num_threads(THREADS)
    pipeline, ends = stable_diffusion(), []
    Path("/proc/self/clear_refs").write_text("5")  # The peak should not count the making of the weights.
    pipeline.set_progress_bar_config(disable=True)
    pipeline(**ITEM, num_inference_steps=6, callback_on_step_end=lambda *x: ends.append(time.perf_counter()) or x[-1])
    return statistics.median(b - a for a, b in itertools.pairwise(ends)), peak_mib("self")


def await_step(job, step):
    """Returns the time at which a job is first seen to have ended a denoising step, or one after it."""

    def done():
        found = re.search(r"step (\d+) of", job.status()["tasks"][0]["text"])
        # The text encoder and its glue take four steps of the script, and each denoising step two.
        return found and (count := (int(found[1]) - 3) // 2) >= step and count

    count = until(done)
    return time.perf_counter(), count


def time_job(pipeline, provider, eager_seconds):
    item = seeded(ITEM | {"num_inference_steps": WARM_UP + STEPS + 3})
    results = idlemesh.map(pipeline, [item], compare=False, audit="none", progress=False)
    with ThreadPoolExecutor() as pool:
        images = pool.submit(list, results)
        (job,) = until(lambda: results.jobs or images.done() and images.result())
        start, first = await_step(job, WARM_UP)
        time.sleep(0.6 * STEPS * eager_seconds)  # Each poll starts a process, which takes a core from the job.
        end, last = await_step(job, await_step(job, first)[1] + 1)
        images.result()
    return (end - start) / (last - first), peak_of_workers(provider)


def main(rounds="3"):
    os.sched_setaffinity(0, sorted(os.sched_getaffinity(0))[-THREADS:])
    print("| ms, mesh / diffusers | speed ratio | peak MiB, mesh / diffusers | memory ratio |")
    eager = ProcessPoolExecutor(1, get_context("spawn"), max_tasks_per_child=1)
    with tempfile.TemporaryDirectory() as directory, closing(Mesh(Path(directory))) as mesh, eager:
        os.environ["IDLEMESH_HOME"] = str(Path(directory, "tenant"))
        mesh.create("--provider", "--device=cpu", "--cpu-memory=6GiB")
        mesh.await_providers(1)
        pipeline, after = stable_diffusion(), eager.submit(time_eager).result()
        for _ in range(int(rounds)):
            ours, peak = time_job(pipeline, mesh.nodes["gateway"].pid, after[0])
            before, after = after, eager.submit(time_eager).result()
            theirs = (before[0] + after[0]) / 2
            speed = f"{ours * 1e3:.0f} / {theirs * 1e3:.0f} | {theirs / ours:.2f}"
            print(f"| {speed} | {peak} / {after[1]} | {peak / after[1]:.2f} |", flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
