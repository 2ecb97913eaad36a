"""Each process that trains gets a device within its command's budget, and torchrun starts one rank."""

import json
import re
import subprocess
import sys

import idlemesh
import pytest
from campaigns import long_case
from idlemesh._client.jobs import Job
from idlemesh._remote.budget import SWEEP_LABEL, Budget, cancel_sweep
from idlemesh._remote.usage import Submitter, Usage
from launching import differences, run_locally, run_on_mesh

TRIAL = """
import json, multiprocessing, torch

def trial(rate):
    torch.manual_seed(0)
    model = torch.nn.Sequential(torch.nn.Linear(4, 8), torch.nn.Dropout(0.2), torch.nn.Linear(8, 1)).cuda()
    optimizer = torch.optim.SGD(model.parameters(), rate)
    for x in torch.randn(3, 8, 4):
        optimizer.zero_grad()
        model(x.cuda()).square().mean().backward()
        optimizer.step()
    return model[0].weight.tolist()
"""
SWEEP = """
if __name__ == "__main__":
    torch.nn.Linear(2, 2)(torch.ones(2)).tolist()  # A fork then inherits a running service.
    with multiprocessing.get_context("{method}").Pool(2, maxtasksperchild={tasks}) as pool:
        results = pool.map(trial, [0.1, 0.1], 1)
    json.dump([trial(0.1), *results], open("result.json", "w"))
"""


LATER_OPTIONS = """
import idlemesh, pytest

if __name__ == "__main__":
    context = multiprocessing.get_context("fork")
    idlemesh.attach(max_total=0.2)
    with context.Pool(1) as used, context.Pool(1) as idle:
        used.apply(trial, [0.1])
        idlemesh.attach(region="nowhere", timeout="5s")
        pytest.raises(idlemesh.InvalidInput, used.apply, trial, [0.1]).match("start a new pool")
        pytest.raises(idlemesh.Error, idle.apply, trial, [0.1]).match("region")
"""


def test_workers_of_an_earlier_pool_never_train_with_outdated_options(tmp_path):
    outcome = run_locally(tmp_path / "script", TRIAL + LATER_OPTIONS)
    assert outcome.code == 0, outcome.stderr


def launch(directory, *arguments):
    command = [sys.executable, "-m", "idlemesh", *arguments]
    return subprocess.run(command, cwd=directory, capture_output=True, text=True, check=False)


@pytest.mark.parametrize(("method", "tasks"), [("fork", 1), long_case("forkserver", None), long_case("spawn", 1)])
def test_children_give_their_parents_bytes_within_its_budget(method, tasks, tmp_path):
    outcome = run_on_mesh(tmp_path / "script", TRIAL + SWEEP.format(method=method, tasks=tasks), "--max-total=0.2")
    assert outcome.code == 0, outcome.stderr
    assert outcome.result == [outcome.result[0]] * 3
    statuses = [job.status() for job in idlemesh.jobs(label={SWEEP_LABEL: outcome.summary["id"]})]
    assert len(statuses) > 1 and all(status["ended"] for status in statuses)
    assert sum(status["max_total_ucr"] for status in statuses) <= 200_000
    assert round(outcome.summary["spent"] * 1e6) == sum(status["spent_ucr"] for status in statuses)


SIX = """
if __name__ == "__main__":
    with multiprocessing.Pool(3, maxtasksperchild=1) as pool:
        json.dump(pool.map(trial, RATES, 1), open("result.json", "w"))
"""


@pytest.mark.campaign("pytorch-faults")
def test_six_trials_spread_over_three_providers_and_give_their_solo_bytes(mesh, tmp_path):
    providers = {mesh.provider(f"provider{i}") for i in range(3)}
    mesh.await_providers(3)
    rates = [0.01, 0.02, 0.05, 0.1, 0.2, 0.3]
    longer = TRIAL.replace("randn(3,", "randn(300,")
    sweep = run_on_mesh(tmp_path / "sweep", f"{longer}RATES = {rates}{SIX}", "--max-total=0.035")
    assert sweep.code == 0, sweep.stderr
    statuses = [job.status() for job in idlemesh.jobs(label={SWEEP_LABEL: sweep.summary["id"]})]
    assert len(statuses) == 6 and {status["tasks"][0]["provider"] for status in statuses} == providers
    for start in (status["created"] for status in statuses):
        assert sum(x["max_total_ucr"] for x in statuses if x["created"] <= start < x["ended"]) <= 35_000
    for rate, result in zip(rates, sweep.result, strict=True):
        solo = run_on_mesh(tmp_path / "solo", f"{longer}json.dump(trial({rate}), open('result.json', 'w'))")
        assert solo.result == result


def test_dry_run_of_a_pool_ends_at_the_first_quote(tmp_path):
    source = TRIAL + "multiprocessing.get_context('fork').Pool(2).map(trial, [0.1] * 9)\nprint('trained')"
    outcome = run_on_mesh(tmp_path / "script", source, "--dry-run")
    assert outcome.code == 0 and "the first step: " in outcome.stderr and "trained" not in outcome.stdout


def test_shares_and_top_ups_never_exceed_the_budget(empty_cache, monkeypatch):
    top_ups = []
    monkeypatch.setattr("idlemesh._client.meshctl.run", lambda *words: top_ups.append(round(float(words[-1]) * 1e6)))
    budget = Budget.create("run-0", 0.1)
    submitters = [Submitter({}, "float32", Usage(), budget) for _ in range(6)]
    limits = [submitter._first_share(budget) for submitter in submitters]
    assert limits == [10_000] * 6
    for submitter, limit in zip(submitters, limits):
        submitter._note_status(Job("j-0"), {"spent_ucr": limit, "max_total_ucr": limit, "tasks": [{"state": "paused"}]})
    assert top_ups == [10_000] * 4 and [x.is_exhausted for x in submitters] == [False] * 4 + [True] * 2
    late = Submitter({}, "float32", Usage(), budget)
    with pytest.raises(idlemesh.InsufficientFunds):
        late._first_share(budget)
    submitters[0].usage.spent = 0.015
    submitters[0].settle()
    assert late._first_share(budget) == 5_000


def test_cancelled_sweep_starts_no_further_job(empty_cache):
    budget = Budget.create(Usage().id, 1)
    job = idlemesh.submit("tally", service=True, label={SWEEP_LABEL: budget.id})
    assert cancel_sweep(budget.id) == 1 and job.status()["ended"]
    with pytest.raises(idlemesh.JobFailed, match="cancelled"):
        Submitter({}, "float32", Usage(), budget)._first_share(budget)


DISTRIBUTED = """
import json, os, torch
import torch.distributed as dist

def main(rank, size):
    has_gpu = torch.cuda.is_available()
    dist.init_process_group("nccl" if has_gpu else "gloo", f"file://{os.getcwd()}/store", rank=rank, world_size=size)
    device = rank if has_gpu else "cpu"
    torch.manual_seed(0)
    model = torch.nn.Linear(4, 2).to(device)
    model = torch.nn.parallel.DistributedDataParallel(model, device_ids=[rank] if has_gpu else None)
    optimizer = torch.optim.SGD(model.parameters(), 0.1)
    for x in torch.randn(3, 8, 4):
        loss = model(x.to(device)).square().mean()
        loss.backward()
        optimizer.step()
        dist.all_reduce(loss.detach(), op=dist.ReduceOp.SUM)
    dist.barrier()
    json.dump([loss.item(), model.state_dict()["module.weight"].tolist()], open("result.json", "w"))
    dist.destroy_process_group()

if __name__ == "__main__":
"""
RANK = "    main(int(os.environ.get('RANK', 0)), 1)"


def test_distributed_script_trains_as_one_rank_without_waits(tmp_path):
    got, want = run_on_mesh(tmp_path / "mesh", DISTRIBUTED + RANK), run_locally(tmp_path / "local", DISTRIBUTED + RANK)
    assert want.result and not list(differences(got.result, want.result)), got.stderr
    assert got.summary["training_batches"] == 3 and sum(got.summary["waits"].values()) <= 2
    refused = run_on_mesh(tmp_path / "two", DISTRIBUTED + "    main(0, 2)")
    assert refused.code == 2 and "devices=N" in refused.stderr


@pytest.mark.campaign("pytorch")
@pytest.mark.parametrize(
    ("command", "main"),
    [
        ("torchrun --standalone --local-addr 127.0.0.1 --nproc-per-node {}", RANK),
        ("accelerate launch --num_processes {}", RANK),
        ("", "    torch.multiprocessing.spawn(main, ({0},), {0})"),
    ],
    ids=["torchrun", "accelerate", "spawn"],
)
def test_launchers_start_one_rank_and_refuse_two(command, main, tmp_path):
    want = run_locally(tmp_path / "local", DISTRIBUTED + RANK)
    (tmp_path / "train.py").write_text(DISTRIBUTED + main.format(2))
    refused = launch(tmp_path, *command.format(2).split(), "train.py")
    assert refused.returncode and re.search("has one rank, not 2.*devices=N", refused.stderr)
    (tmp_path / "train.py").write_text(DISTRIBUTED + main.format(1))
    got = launch(tmp_path, *command.format(1).split(), "train.py")
    assert got.returncode == 0 and "3 training and 0 evaluation batches ran on the mesh" in got.stderr, got.stderr
    assert not list(differences(json.loads((tmp_path / "result.json").read_text()), want.result))
