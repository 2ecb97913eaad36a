"""The checkpoints that a run keeps, its file, and the tensors that its validation returns."""

import copy
import random
import zipfile
from pathlib import Path

import idlemesh
import pytest
import torch
from campaigns import long_case
from idlemesh._checkpoint import archive
from torch import nn

pytestmark = [pytest.mark.usefixtures("unquoted"), pytest.mark.filterwarnings("error::UserWarning")]

EPOCHS, STEPS = 4, 3


class Script:
    """Its weight rises from 0 towards 2, so the validation, whose target is 1, is best after the second epoch."""

    def __init__(self):
        model = nn.Linear(1, 1, bias=False)
        nn.init.zeros_(model.weight)
        optimizer = torch.optim.Adam(model.parameters(), 0.2)
        self.state = [model, optimizer, torch.optim.lr_scheduler.ExponentialLR(optimizer, 0.9)]

    def step(self, x):
        model, optimizer, _ = self.state
        loss = (model(x) - 2 * x).square().mean()
        loss.backward()
        optimizer.step()
        optimizer.zero_grad()
        return loss

    def validate(self, x):
        y = self.state[0](x)
        return {"y": y, "loss": (y - x).square().mean(), "above": (y > 1).long()[:, 0], "eval/mean": y.mean()}

    def submit(self, **options):
        batches = [torch.full((2, 1), 1.0 + i) for i in range(STEPS)]
        validation = [torch.tensor([[1.0], [0.5]]), torch.ones(1, 1)]
        options = {"epochs": EPOCHS, "validate": self.validate, "validation": validation, "audit": "none", **options}
        return idlemesh.loop(self.step, batches, state=self.state, after_epoch=self.state[2].step, **options)

    def values(self):
        return repr([copy.deepcopy(x.state_dict()) for x in self.state]), self.state[0].weight.item()


@pytest.mark.parametrize("stream", [False, long_case(True)])
def test_kept_checkpoints_are_loaded_saved_and_resumed(stream, tmp_path):
    script, short = Script(), Script()
    run = script.submit(keep=[1, 3, "min val_loss", "max val_eval/mean"], stream=stream, max_total=1)
    run.wait()
    final, metrics = script.values(), run.metrics
    assert [x.steps for x in run.checkpoints()] == [3, 6, 9, 12]
    assert list(run.tensors["val_y"]) == [1, 2, 3, 4]
    assert torch.cat(run.tensors["val_y"][4]).flatten().tolist() == [final[1], final[1] / 2, final[1]]
    assert torch.cat(run.tensors["val_above"][4]).equal(torch.tensor([1, 0, 1]))

    short.submit(epochs=2).wait()
    assert run.load("min val_loss") == 6 and script.values() == short.values()
    assert run.validation_losses == metrics["val_loss"][:2] and list(run.tensors["val_y"]) == [1, 2]
    with pytest.raises(idlemesh.NotFound, match="no checkpoint 'epoch 2'; it has .*'epoch 3'"):
        run.load(2)

    for resume in run.checkpoints()[0], run.save(tmp_path / "third", 3):
        again = Script()
        finished = again.submit(resume=resume)
        finished.wait()
        assert again.values() == final and finished.metrics == metrics


@pytest.mark.parametrize(
    ("keep", "message"), [("best", "min METRIC"), (5, "from 1 to 4"), ("max accuracy", "the run has loss, val_loss")]
)
def test_wrong_keep_is_refused(keep, message):
    with pytest.raises(idlemesh.InvalidInput, match=message):
        Script().submit(keep=keep, compare=False)


def test_file_outlasts_its_run_and_is_refused_if_damaged(tmp_path):
    script, picked_up = Script(), Script()
    run = script.submit(epochs=1)
    run.wait()
    path = run.save(tmp_path / "new folder" / "run.ckpt")
    idlemesh._client.meshctl.run("job", "erase", run.id)
    assert idlemesh.Run(path, state=picked_up.state).load() == STEPS and picked_up.values() == script.values()

    def contents(file):
        checkpoint = archive.read(file)
        return checkpoint.lines, {name: x.tolist() for name, x in checkpoint.tensors.items()}

    rng, damaged, want = random.Random(1), tmp_path / "damaged", contents(path)
    for _ in range(200):
        data = bytearray(path.read_bytes())
        data[rng.randrange(len(data))] ^= 1 << rng.randrange(8)
        damaged.write_bytes(data[: rng.choice([len(data), len(data), rng.randrange(len(data))])])
        try:
            assert contents(damaged) == want
        except idlemesh.InvalidInput as e:
            assert str(damaged) in str(e)

    torch.save(script.state[0].state_dict(), damaged)
    assert zipfile.is_zipfile(damaged)
    with pytest.raises(idlemesh.InvalidInput, match="does not come from run.save"):
        Script().submit(resume=damaged)
    with pytest.raises(idlemesh.NotFound, match="no file"):
        Script().submit(resume="missing.ckpt")


def test_stored_file_of_format_1_loads():
    script, local = Script(), Script()
    assert idlemesh.Run(Path(__file__).parent / "testdata" / "checkpoint-1.zip", state=script.state).load() == STEPS
    for i in range(STEPS):
        local.step(torch.full((2, 1), 1.0 + i))
    local.state[2].step()
    for got, want in zip(script.state, local.state):  # The kernel's 1 - beta2, in float32, is off by 1.3e-5.
        torch.testing.assert_close(got.state_dict(), want.state_dict(), rtol=1e-4, atol=0)
