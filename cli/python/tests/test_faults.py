"""Providers that crash, leave or cheat."""

from concurrent.futures import ThreadPoolExecutor

import idlemesh
import pytest
import torch
from cases import classify
from eager import billed_flop
from processes import until
from torch import nn

pytestmark = pytest.mark.campaign("pytorch-faults")


def await_progress(job, attempt, done):
    """Returns the first task once an attempt has done that many samples, or None if the job ends before."""

    def reached(task):
        return task["attempt"] == attempt and task["done"] >= done

    status = until(lambda: (s := job.status()) and (s["ended"] or reached(s["tasks"][0])) and s)
    assert status["state"] != "failed", status
    return None if status["ended"] else status["tasks"][0]


def paid_receipts(job):
    entries = idlemesh.ledger(job=job.id, type="settle")
    assert sum(entry["amount_ucr"] for entry in entries) == job.status()["spent_ucr"]
    return sorted((entry["receipt"] for entry in entries), key=lambda receipt: (receipt["shard"], receipt["attempt"]))


def map_with_a_killed_provider(mesh, model, batches, snapshot_every="8s"):
    """Returns the results from three providers, of which one is killed, and checks the bill."""
    homes = {mesh.provider(home, snapshot_every=snapshot_every): home for home in "abc"}
    mesh.await_providers(3)
    results = idlemesh.map(model, batches, shards=3, audit="none")  # The gateway would compute everything again.
    quoted, first_shard = results.quote.kernel_flop, idlemesh.map(model, batches[::3]).quote.kernel_flop
    with ThreadPoolExecutor() as pool:
        outputs = pool.submit(list, results)
        (job,) = until(lambda: results.jobs or outputs.done() and outputs.result())
        lost = await_progress(job, 1, len(batches) // 6)
        mesh.nodes[homes[lost["provider"]]].kill()
    outputs, receipts = outputs.result(), paid_receipts(job)

    # The killed provider is paid for the work in its snapshot, so the bill has each batch exactly once.
    assert [(r["shard"], r["attempt"]) for r in receipts] == [(0, 1), (0, 2), (1, 1), (2, 1)]
    saved, resumed, *others = (receipt["usage"]["flop"] for receipt in receipts)
    print(f"killed after {lost['done']} of {lost['total']} batches; {resumed / first_shard:.0%} of the work remained")
    assert saved > 0 and resumed > 0 and saved + resumed == first_shard
    assert sum(others) == quoted - first_shard
    return outputs


def test_map_resumes_after_a_provider_is_killed(mesh):
    model = nn.Sequential(nn.Embedding(100, 512), *[nn.Linear(512, 512), nn.LayerNorm(512)] * 16, nn.Linear(512, 1))
    batches, table = torch.randint(100, (120, 384)), model(torch.arange(100))
    got = map_with_a_killed_provider(mesh, model, list(batches), "1s")
    torch.testing.assert_close(torch.stack(got), table[batches], rtol=0, atol=1e-4)


def dropout_run(epochs, **options):
    """Submits the same run each time."""
    torch.manual_seed(1)
    model = nn.Sequential(
        nn.Conv2d(3, 32, 3),
        nn.BatchNorm2d(32),
        nn.ReLU(),
        nn.Conv2d(32, 64, 3),
        nn.MaxPool2d(2),
        nn.Flatten(2),
        nn.TransformerEncoderLayer(36, 2, 512, dropout=0.1, batch_first=True),
        nn.Flatten(),
        nn.Dropout(0.3),
        nn.Linear(64 * 36, 4),
    )
    batches = [(torch.randn(8, 3, 16, 16), torch.randint(4, (8,))) for _ in range(10)]
    optimizer = torch.optim.AdamW(model.parameters(), 1e-4)
    return idlemesh.train(
        model, classify, optimizer, batches, epochs=epochs, accumulation_steps=3, clip_grad_norm=1, **options
    )


def final_bytes(run):
    run.wait()
    moments = (tensor for state in run.optimizer.state.values() for tensor in state.values())
    return [t.numpy().tobytes() for t in (torch.tensor(run.losses), *run.model.state_dict().values(), *moments)]


def alternate(mesh, devices, epochs):
    """Returns a run whose provider shuts down on each device but the last, or None if the run ends too early."""
    run, done = None, 0
    for attempt, device in enumerate(devices, 1):
        mesh.provider(device, device.replace("opencl", "opencl:0"), GODEBUG="cpu.avx512f=off")
        run = run or dropout_run(epochs, retries=len(devices) - 1)
        task = await_progress(run, attempt, done + 3)
        if task and attempt == len(devices):
            return run
        mesh.stop(device)
        done = run.status()["tasks"][0]["done"]
    return None


def test_run_that_alternates_between_pocl_and_avx2_ends_with_the_same_bytes(mesh):
    devices, epochs = ["opencl", "cpu"] * 3, 10
    while not (run := alternate(mesh, devices, epochs)):
        epochs *= 4  # A fast machine needs a longer run.
    got, receipts = final_bytes(run), paid_receipts(run)
    undisturbed = dropout_run(epochs, audit="none")
    assert got == final_bytes(undisturbed)
    assert [receipt["device"]["backend"] for receipt in receipts] == devices
    work = [receipt["usage"]["flop"] for receipt in receipts]
    print(f"FLOP of the six leases for {len(run.losses)} batches: {work}")
    assert all(work) and sum(work) == billed_flop(undisturbed.status()) == run.quote.kernel_flop


def test_flipped_gradient_bit_is_refunded(mesh, cheating_meshctl):
    cheat, before = mesh.provider("cheat", program=cheating_meshctl("gradient-bit")), idlemesh.balance()
    mesh.await_providers(1)
    run = dropout_run(5, verify=True)
    until(lambda: (status := run.status())["ended"] or status["tasks"][0].get("rejected"))
    (task,) = run.status()["tasks"]
    (verdict,), (payment,) = task["rejected"], idlemesh.ledger(job=run.id, type="settle")
    print(verdict)
    assert verdict["result"] == "failed" and payment["provider"] == cheat
    assert verdict["refunded_ucr"] == payment["amount_ucr"] > 0

    mesh.provider("honest")
    (task,) = run.wait()["tasks"]
    assert task["check"]["result"] == "passed"
    assert round((before - idlemesh.balance()) * 1e6) == task["price_ucr"] - verdict["refunded_ucr"]
    assert final_bytes(run) == final_bytes(dropout_run(5, audit="none"))
    mesh.on("tenant", "ledger", "verify")
