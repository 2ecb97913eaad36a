"""Counts what a training step of real size asks of a CUDA driver that computes nothing."""

import json
import statistics
import subprocess
from pathlib import Path

import idlemesh
import pipelines
import pytest
import speed
import torch
from campaigns import long_case
from cases import own_loss

GPU = Path(__file__).parents[3] / "gpu" / "device"


def small_llama(tokens=2048, layers=2):
    """Has 16-bit weights, and rotary angles that the device computes in every step."""
    sizes = {"vocab_size": 8192, "hidden_size": 256, "intermediate_size": 512, "num_hidden_layers": layers}
    model, optimizer, batch = speed.llama_with_lora(
        tokens, torch.bfloat16, **sizes, num_attention_heads=2, num_key_value_heads=1
    )
    return model, optimizer, batch | {"position_ids": torch.arange(tokens)[None]}


def tiny_llama():
    return small_llama(tokens=256, layers=1)


def build_null_gpu(directory, *more_flags):
    """Returns the environment that selects the driver, and the file in which it describes each step."""
    log, sensors = directory / "units", directory / "sensors"
    sensors.write_text("1 0 40 30000 0 -1 0 0 0\n")
    for library, source in {"libcuda": "cuda/testdata/nullgpu.c", "libnvidia-ml": "nvml/testdata/fake.c"}.items():
        flags = ["-shared", "-fPIC", "-O1", "-w", f'-DLOG="{log}"', *more_flags]
        subprocess.run(["gcc", *flags, "-o", directory / f"{library}.so.1", GPU / source], check=True)
    log.touch()
    return {"LD_LIBRARY_PATH": str(directory), "FAKE_NVML": str(sensors)}, log


def typical_step(log):
    steps = [json.loads(line) for line in log.read_text().splitlines()][-4:]
    return {key: statistics.median_high(step[key] for step in steps) for key in steps[0]}


def stalls_per_step(log, counts):
    """Returns the stalls of a denoising step and the peak of memory, given the steps of each image.

    The last two images must differ in their number of steps, and repeat the shapes of an earlier one.
    """
    *_, shorter, longer = (json.loads(line) for line in log.read_text().splitlines())
    assert longer["Kernels"] > shorter["Kernels"]
    assert longer["DownloadBytes"] == shorter["DownloadBytes"], "a unit holds more than one image's download"
    return (longer["Stalls"] - shorter["Stalls"]) / (counts[-1] - counts[-2]), longer["PeakBytes"]


@pytest.mark.campaign("pytorch")
def test_denoising_step_has_no_stall(mesh, tmp_path):
    pixels = pipelines.SIZE["height"] * pipelines.SIZE["width"]
    environment, log = build_null_gpu(tmp_path, f"-DLARGE_DOWNLOAD_ENDS_UNIT={3 * 4 * pixels}")
    mesh.start("provider", "for sale", f"--join={mesh.join}", "--device=cuda:0", "--snapshot-every=1h", **environment)
    counts = [3, 3, 9]
    for family in (pipelines.sdxl, pipelines.flux, pipelines.flux2_klein):
        items = [pipelines.FAMILIES[family] | {"prompt": "a fox", "num_inference_steps": n} for n in counts]
        assert len(list(idlemesh.map(family(), items, compare=False, audit="none"))) == len(counts)
        assert stalls_per_step(log, counts)[0] == 0, family.__name__


@pytest.mark.parametrize("cases", [[tiny_llama], long_case([speed.resnet18, speed.distilbert, small_llama])])
def test_step_waits_only_for_its_loss(cases, mesh, tmp_path):
    environment, log = build_null_gpu(tmp_path)
    mesh.start("provider", "for sale", f"--join={mesh.join}", "--device=cuda:0", "--task-memory=4GiB", **environment)

    for case in cases:
        model, _, batch = case()
        trained = [p for p in model.parameters() if p.requires_grad]
        log.write_text("")
        # The driver knows the end of a step by AdamW. Its results are wrong, so they must not be checked.
        run = idlemesh.train(model, own_loss, torch.optim.AdamW(trained), [batch] * 6, clip_grad_norm=1, audit="none")
        idlemesh.Job(run.id).wait()
        step = typical_step(log)
        print(case.__name__, step)
        assert step["Optimizer"] == len(trained)
        assert step["Stalls"] <= 2 and step["Allocations"] == 0
        assert (step["Downloads"], step["DownloadBytes"]) == (1, 8)


@pytest.mark.campaign("pytorch")
def test_run_with_many_lengths_gets_more_memory_than_a_slot(mesh, tmp_path):
    environment, log = build_null_gpu(tmp_path)
    mesh.start("provider", "for sale", f"--join={mesh.join}", "--device=cuda:0", "--slots=8", **environment)
    layers = [layer for _ in range(24) for layer in (torch.nn.Linear(256, 256), torch.nn.Tanh())]
    model = torch.nn.Sequential(torch.nn.Linear(1, 256), *layers)
    batches = [torch.ones(rows, 1) for rows in (8, 24, 1000, 160_000, 5000, 40)]

    def loss(model, batch):
        return model(batch).mean()

    run = idlemesh.train(model, loss, torch.optim.AdamW(model.parameters()), batches, audit="none")
    idlemesh.Job(run.id).wait()
    assert typical_step(log)["PeakBytes"] > 2 << 30  # A slot has 1.875 GiB.
