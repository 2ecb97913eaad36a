"""A notebook gets the mesh with one line, and keeps its model through errors, interrupts and lost jobs."""

import json
import subprocess
import sys

import idlemesh
import nbformat
import pytest
from launching import differences
from nbclient import NotebookClient
from processes import until

SET_UP = """
import json, os, signal, torch
import torch.nn.functional as F

device = "cuda" if torch.cuda.is_available() else "cpu"
torch.manual_seed(0)
inputs, labels = torch.randn(4, 8, 6), torch.randint(3, (4, 8))
"""
MODEL = """
torch.manual_seed(1)
model = torch.nn.Sequential(torch.nn.Linear(6, 8), torch.nn.Tanh(), torch.nn.Linear(8, 3)).to(device)
optimizer = torch.optim.Adam(model.parameters(), 0.05)

def train(labels, change=lambda step, logits, y: y):
    for step, (x, y) in enumerate(zip(inputs, labels)):
        optimizer.zero_grad()
        logits = model(x.to(device))
        F.cross_entropy(logits, change(step, logits, y.to(device))).backward()
        optimizer.step()
"""
TRAIN = "train(labels)"
SHOW = "print(json.dumps([x.tolist() for x in model.parameters()]))"
BAD_LABEL = "train(labels, lambda step, _, y: y + 3 * (step == 2))"
INTERRUPT = "train(labels, lambda step, _, y: step == 1 and os.killpg(0, signal.SIGINT) or y)"
# The device computes these labels, so only it can find that they are invalid.
LATE_FAILURE = """
optimizer = torch.optim.SGD(model.parameters(), 0.1, momentum=0.9)
earlier = model(inputs[0].to(device)).detach()
train(labels, lambda step, logits, y: logits.argmax(1) + 3 * (step == {step}))
"""
# PyTorch rejects these scales by an assertion, whose outcome arrives only with a wait.
FAILED_ASSERTION = """
optimizer = torch.optim.AdamW(model.parameters(), 0.05)
for step, x in enumerate(inputs):
    optimizer.zero_grad()
    scales = model(x.to(device)).exp() * (1 if step < 2 else -1)
    torch.distributions.Normal(0, scales).log_prob(x[:, :3].to(device)).mean().backward()
    optimizer.step()
"""
# The forward pass changes the statistics, and AdamW overwrites the weights. Neither may leave a step half done.
NORMALIZED = """
model = torch.nn.Sequential(torch.nn.BatchNorm1d(6), model).to(device)
optimizer = torch.optim.AdamW(model.parameters(), 0.05)
train(labels, lambda step, logits, y: logits.argmax(1) + 3 * (step == 2))
"""


def run_notebook(directory, *cells):
    """Returns each cell's text, or the name of its exception."""
    notebook = nbformat.v4.new_notebook(cells=[nbformat.v4.new_code_cell(cell) for cell in cells])
    NotebookClient(notebook, allow_errors=True, resources={"metadata": {"path": directory}}).execute()
    return ["".join(map(_text, cell.outputs)) for cell in notebook.cells]


def _text(output):
    if output.output_type == "error":
        return output.ename
    if output.output_type == "stream":
        return output.text if output.name == "stdout" else ""
    return output.data["text/plain"]


def test_notebook_keeps_the_model_that_it_would_have_locally(tmp_path):
    cells = [SET_UP, MODEL, TRAIN, MODEL, TRAIN, BAD_LABEL, SHOW, INTERRUPT, SHOW, TRAIN, TRAIN, SHOW]
    cells += [LATE_FAILURE.format(step=2), SHOW, "print(earlier.tolist())", LATE_FAILURE.format(step=0), TRAIN, SHOW]
    cells += [FAILED_ASSERTION, SHOW, NORMALIZED, SHOW, "print(model[0].running_mean.tolist())"]
    local = run_notebook(tmp_path, *cells)
    ending = ["model[0].bias[:2] * 0 + 1", "import idlemesh; idlemesh.attach(max_total=3)"]
    ending.append("print(idlemesh.attach().jobs[-1])")
    _, *got, shown, summary, last_job = run_notebook(tmp_path, "%load_ext idlemesh", *cells, *ending)
    for cell, ours, theirs in zip(cells, got, local, strict=True):
        if theirs.startswith("["):
            assert not list(differences(json.loads(ours), json.loads(theirs))), cell
        else:
            assert ours == ("JobFailed" if "argmax" in cell else theirs), cell
    assert local.count("IndexError") == 4 and "KeyboardInterrupt" in local and "ValueError" in local
    assert shown == "tensor([1., 1.], device='cuda:0', grad_fn=<AddBackward0>)"
    assert "batches ran on the mesh" in summary and "jobs: 3" in summary
    job = idlemesh.Job(last_job.strip())
    assert until(lambda: job.status()["ended"])


REPL = f"""
import idlemesh, pytest
usage = idlemesh.attach(max_total=0.000001)
{SET_UP}{MODEL}
with pytest.raises(idlemesh.NoProvider, match="max_total"):
    model(inputs[0].to(device)).sum().item()
assert idlemesh.attach(max_total=1) is usage
{TRAIN}
{SHOW}
idlemesh.Job(usage.jobs[-1]).cancel()
with pytest.raises(idlemesh.Error):
    model(inputs[0].to(device)).sum().item()
{TRAIN}
idlemesh.attach(timeout="2h")
good, bad = model[0].bias * 2, model[0].bias[(model[0].bias * 0 + 9).long()]
for _ in range(2):
    with pytest.raises(idlemesh.JobFailed, match="out of range"):
        (bad + 1).tolist()
assert good.tolist() == [2 * x for x in model[0].bias.tolist()]
{SHOW}
"""


@pytest.mark.campaign("pytorch-faults")
def test_process_goes_on_after_a_small_budget_a_cancelled_job_and_other_options():
    def run(source):
        return subprocess.run([sys.executable, "-c", source], stdout=subprocess.PIPE, check=True).stdout.splitlines()

    got, want = run(REPL), run(SET_UP + MODEL + f"{TRAIN}\n{SHOW}\n" * 2)
    assert not list(differences(list(map(json.loads, got)), list(map(json.loads, want))))


# The large tensor fits once. Its copy as an output of the step gets memory after AdamW has overwritten the weights.
TORN_UPDATE = f"""
import idlemesh, json, pytest, sys
idlemesh.attach(**json.loads(sys.argv[1]))
{SET_UP}{MODEL}
optimizer = torch.optim.AdamW(model.parameters(), 0.05)
{TRAIN}
before = [x.tolist() for x in model.parameters()]
with pytest.raises(idlemesh.JobFailed, match="memory"):
    large = model[0].bias.detach().repeat(5_000_000)
    optimizer.step()
    large[0].item()
assert [x.tolist() for x in model.parameters()] == before
{TRAIN}
assert [x.tolist() for x in model.parameters()] != before
"""


@pytest.mark.campaign("pytorch-faults")
@pytest.mark.gateway_flags("--provider", "--device=cpu", "--cpu-memory=256MiB")
@pytest.mark.parametrize("options", [{}, {"transcript": True}], ids=["service", "chain"])
def test_failure_in_the_middle_of_an_update_keeps_the_tensors_from_before_it(mesh, options):
    mesh.await_providers(1)
    subprocess.run([sys.executable, "-c", TORN_UPDATE, json.dumps(options)], check=True)
