"""A trainer that is interrupted and continued gives the bytes of an uncut one."""

import re
from pathlib import Path

import idlemesh
import lightning as L
import pytest
import torch
import transformers as T
from processes import ROOT
from trainer_tasks import classifier
from trainers import files_in, logs_of


class Interrupt(T.TrainerCallback):
    def __init__(self, step):
        self.step = step

    def on_log(self, args, state, *_, **__):
        if state.global_step == self.step:
            raise KeyboardInterrupt


def attached(directory, resume=None, interrupt=None, **changes):
    T.set_seed(0)
    changes = {"save_strategy": "epoch", "gradient_accumulation_steps": 2, "logging_steps": 1} | changes
    trainer = classifier(directory, callbacks=[Interrupt(interrupt)], dropout=0.1, **changes)
    return trainer, idlemesh.attach(trainer, resume=resume, audit="none", compare=False)


def trained(directory, resume=None, checkpoint=None, **changes):
    trainer, attachment = attached(directory, resume, **changes)
    trainer.train(checkpoint and str(directory / checkpoint))
    return trainer, attachment


@pytest.mark.parametrize("checkpoint", [None, pytest.param("checkpoint-3", marks=pytest.mark.campaign("trainers"))])
def test_interrupted_run_continues_unless_its_arguments_differ(checkpoint, tmp_path, capsys):
    want, _ = trained(tmp_path / "uncut")
    trainer, first = attached(tmp_path / "cut", interrupt=4)
    with pytest.raises(KeyboardInterrupt):
        trainer.train()
    assert f"resume={first.id!r}" in capsys.readouterr().err
    with pytest.raises(idlemesh.InvalidInput):
        trained(tmp_path / "other", first.id, learning_rate=1e-4)

    got, second = trained(tmp_path / "cut", first.jobs[0], checkpoint)
    torch.testing.assert_close(got.model.state_dict(), want.model.state_dict(), rtol=0, atol=0)
    assert logs_of(got)[:-1] == logs_of(want)[:-1]
    assert files_in(tmp_path / "cut") == files_in(tmp_path / "uncut") and second.id == first.id


@pytest.mark.campaign("trainers")
def test_run_that_has_begun_without_16_bits_is_continued_without_them(tmp_path):
    trainer, first = attached(tmp_path, interrupt=1)
    first._usage.autocasts = False  # An earlier release has had none.
    with pytest.raises(KeyboardInterrupt):
        trainer.train()
    _, second = trained(tmp_path, first.id)
    assert len(second.jobs) == 2 and not second._usage.autocasts


def test_unknown_run_is_refused(tmp_path):
    with pytest.raises(idlemesh.NotFound, match="run-0"):
        attached(tmp_path, "run-0")


# Release 0400c627 has trained this model on these rows: with a Trainer for 4 of 8 steps, and with Lightning for two
# epochs. Run.save has written the state of each run's last job.
EARLIER_RUNS = Path(__file__).parent / "testdata/run-0400c627"
ROWS = [{"x": x, "labels": x.sum()} for x in torch.arange(32.0).sin().view(16, 2)]


class Regression(torch.nn.Module):
    def __init__(self):
        super().__init__()
        self.layer = torch.nn.Linear(2, 1)
        torch.nn.init.zeros_(self.layer.weight)
        torch.nn.init.zeros_(self.layer.bias)

    def forward(self, x, labels):
        return {"loss": (self.layer(x)[:, 0] - labels).square().mean()}


class Task(L.LightningModule):
    def __init__(self):
        super().__init__()
        self.net = Regression()

    def training_step(self, batch):
        return self.net(**batch)["loss"]

    def configure_optimizers(self):
        return torch.optim.Adam(self.parameters(), 0.1)


def follow_upgrade_guide(index, **names):
    blocks = re.findall(r"(?ms)^```python\n(.*?)^```$", (ROOT / "docs/upgrade.md").read_text("utf-8"))
    exec(blocks[index], {"idlemesh": idlemesh, "torch": torch, **names})  # noqa: S102


def test_trainer_of_an_earlier_release_goes_on_from_its_last_state(tmp_path, monkeypatch):
    def build():
        settings = {"max_steps": 8, "per_device_train_batch_size": 4, "learning_rate": 0.1, "save_strategy": "no"}
        arguments = T.TrainingArguments("out", use_cpu=True, report_to="none", **settings)
        return T.Trainer(Regression(), arguments, train_dataset=ROWS)

    monkeypatch.chdir(tmp_path)
    want, got = build(), build()
    want.train()
    follow_upgrade_guide(0, trainer=got, JOB=EARLIER_RUNS / "trainer.zip", TOTAL_STEPS=8)
    attachment = idlemesh.attach(got, audit="none")
    got.train(resume_from_checkpoint="last-state")
    torch.testing.assert_close(got.model.state_dict(), want.model.state_dict())
    assert attachment.training_batches == 4


def test_lightning_module_of_an_earlier_release_goes_on_from_its_last_state():
    def fit(model, epochs):
        trainer = L.Trainer(max_epochs=epochs, accelerator="cpu", barebones=True)
        trainer.fit(model, torch.utils.data.DataLoader(ROWS, 4))

    want, got = Task(), Task()
    fit(want, 3)
    follow_upgrade_guide(1, model=got, JOB=EARLIER_RUNS / "lightning.zip")
    fit(got, 1)
    torch.testing.assert_close(got.state_dict(), want.state_dict())
