"""A Trainer of Lightning does on the mesh what it does locally."""

import json
import subprocess
import sys
from collections import defaultdict
from unittest import mock

import idlemesh
import lightning as L
import pytest
import torch
import torchmetrics
import torchvision
from idlemesh._frameworks.lightning_steps import Steps
from lightning.pytorch.callbacks import EarlyStopping, LearningRateMonitor, ModelCheckpoint
from lightning_runs import Data, Plain, Reporting, files_in, fit, loader, run_both, trainer_in
from nested import assert_same

pytestmark = pytest.mark.usefixtures("unquoted")
long = pytest.mark.campaign("trainers")


def test_every_stage_gives_the_local_logs_metrics_and_checkpoints(tmp_path):
    def script(trainer, model):
        trainer.fit(model, Data())
        return trainer.test(datamodule=Data(), ckpt_path="best"), trainer.predict(model, Data())

    def callbacks():
        return [ModelCheckpoint(monitor="auroc", filename="{epoch}-{auroc:.2f}", save_last=True), LearningRateMonitor()]

    usage = run_both(tmp_path, Reporting, script, callbacks, accumulate_grad_batches=2, gradient_clip_val=0.5)
    assert (len(usage.jobs), usage.training_batches, usage.evaluation_batches) == (4, 10, 14)


class Plateau(Plain):
    def configure_optimizers(self):
        optimizer = super().configure_optimizers()
        schedulers = torch.optim.lr_scheduler
        plateau = {"scheduler": schedulers.ReduceLROnPlateau(optimizer, "max", patience=0), "monitor": "val_loss"}
        return [optimizer], [plateau, schedulers.StepLR(optimizer, 1, 0.8)]


@long
def test_state_stays_on_the_mesh_until_an_early_stop(tmp_path):
    options = {"callbacks": lambda: [EarlyStopping("val_loss", 9, 2)], "enable_checkpointing": False, "max_epochs": 9}
    with mock.patch.object(idlemesh.Run, "load", autospec=True, side_effect=idlemesh.Run.load) as load:
        usage = run_both(tmp_path, Plateau, **options)
    assert (len(usage.jobs), load.call_count) == (3, 1)


@long
def test_checkpoint_continues_with_validations_between_two_updates(tmp_path):
    first = trainer_in(tmp_path / "first", max_epochs=1)
    fit(first, Plain())

    def script(trainer, model):
        trainer.fit(model, loader(7), loader(2, 1), ckpt_path=first.checkpoint_callback.best_model_path)
        return trainer.validate(model, loader(2, 1))

    run_both(tmp_path, Plain, script, accumulate_grad_batches=3, val_check_interval=2)


class Hooks(Reporting):
    def optimizer_step(self, epoch, batch_idx, optimizer, closure):
        optimizer.param_groups[0]["lr"] = 0.01 * (1 + self.global_step)
        optimizer.step(closure=closure)

    def on_before_optimizer_step(self, optimizer):
        self.log_dict(L.pytorch.utilities.grad_norm(self, 2))
        self.logger.log_metrics({"direct": self.net.bias.grad[0]}, self.global_step)

    def on_train_batch_end(self, outputs, batch, batch_idx):
        self.log("from_hook", float(batch_idx), on_epoch=True, batch_size=1)
        assert isinstance(outputs, dict)
        if batch_idx == 5:
            self.kept = outputs
        reads = {
            1: lambda: outputs["loss"].item(),
            3: lambda: self.accuracy.compute(),
            5: lambda: dict(self.trainer.callback_metrics),
            6: lambda: self.net.bias.tolist(),
        }
        if batch_idx in reads:
            value = reads[batch_idx]()
            self.seen.append(value)


@long
def test_hooks_never_see_stale_values(tmp_path):
    usage = run_both(tmp_path, Hooks, lambda trainer, model: trainer.fit(model, loader(8)), max_epochs=1)
    assert len(usage.jobs) == 5


class Unregistered(Plain):
    def __init__(self):
        super().__init__()
        self.scale = torch.ones((), requires_grad=True)

    def training_step(self, batch, batch_idx):
        return super().training_step(batch, batch_idx) * self.scale

    def on_train_batch_end(self, *_):
        self.has_gradient = self.net.bias.grad is not None

    def configure_optimizers(self):
        return torch.optim.SGD([*self.parameters(), self.scale], 0.05)


def test_gradients_of_unregistered_tensors_are_cleared_and_a_late_read_gets_a_warning(tmp_path):
    with pytest.warns(UserWarning, match="read it in the module's on_before_optimizer_step"):
        run_both(tmp_path, Unregistered, lambda trainer, model: trainer.fit(model, loader(4)), max_epochs=1)


class Counting(Plain):
    def __init__(self):
        super().__init__()
        self.total = self.correct = 0
        self.register_buffer("sums", torch.zeros(3))

    def training_step(self, batch, batch_idx):
        loss = super().training_step(batch, batch_idx)
        self.total += loss.item()
        return loss * (1 + self.current_epoch)

    def on_train_epoch_end(self):
        self.log("total", self.total)
        self.total = 0

    def validation_step(self, batch, batch_idx):
        self.correct += (self.net(batch[0]).argmax(1) == batch[1]).sum().item()
        self.sums += self.net(batch[0]).sum(0)

    def on_validation_epoch_start(self):
        self.correct = 0

    def on_validation_epoch_end(self):
        self.seen.append((self.correct, self.sums.clone(), self.net.training))


@long
def test_attributes_that_steps_change_are_current_in_hooks(tmp_path):
    run_both(tmp_path, Counting)


class Collections(Plain):
    def __init__(self):
        super().__init__()
        self.net = torch.nn.Sequential(torch.nn.BatchNorm1d(5), self.net)
        metrics = [kind("multiclass", num_classes=3) for kind in (torchmetrics.F1Score, torchmetrics.Recall)]
        self.scores = torchmetrics.MetricCollection(metrics, prefix="train_")
        self.val_scores = self.scores.clone(prefix="val_")
        self.error, self.no_layers = torchmetrics.MeanSquaredError(), []

    def training_step(self, batch, batch_idx):
        logits = self.net(batch[0])
        assert not self.no_layers
        loss = self.error(logits, batch[0][:, :3] * 2) + torchmetrics.functional.mean_absolute_error(logits, logits * 0)
        self.log_dict({"loss": loss, **self.scores(logits, batch[1])})
        return loss

    def on_validation_epoch_start(self):
        self.table = defaultdict(list)

    def validation_step(self, batch, batch_idx):
        logits = self.net(batch[0])
        kept = logits[:, 0] > logits[:, 0].mean()
        self.val_scores.update(logits[kept].argmax(1).cpu(), batch[1][kept])
        self.log_dict(self.val_scores)
        self.table["first"] += logits[:, 0].tolist()
        return torchvision.utils.make_grid(logits.view(4, 1, 1, 3), normalize=True)

    def on_validation_batch_end(self, outputs, batch, batch_idx):
        self.seen.append((outputs, list(self.table["first"])))


@long
def test_collections_of_metrics_and_metrics_as_losses(tmp_path):
    run_both(tmp_path, Collections, detect_anomaly=True)


class Adversarial(Plain):
    automatic_optimization = False

    def __init__(self):
        super().__init__()
        self.critic = torch.nn.Linear(3, 1, bias=False)

    def training_step(self, batch, batch_idx):
        for optimizer, sign in zip(self.optimizers(), (1, -1)):
            self.toggle_optimizer(optimizer)
            self.generated = self.net(batch[0])
            loss = sign * self.critic(self.generated).tanh().mean()
            optimizer.zero_grad()
            self.manual_backward(loss)
            self.clip_gradients(optimizer, 0.1)
            optimizer.step()
            self.untoggle_optimizer(optimizer)
            self.log_dict({f"loss {sign}": loss, f"updates {sign}": self.global_step})

    def on_train_epoch_end(self):
        self.lr_schedulers().step()
        self.seen.append(self.generated.detach().clone())

    def configure_optimizers(self):
        optimizers = [torch.optim.Adam(self.net.parameters(), 0.05), torch.optim.RMSprop(self.critic.parameters())]
        return optimizers, [torch.optim.lr_scheduler.StepLR(optimizers[1], 1, 0.5)]


@long
def test_manual_optimization_with_two_optimizers(tmp_path):
    assert run_both(tmp_path, Adversarial, max_steps=16).training_batches == 8


@long
@pytest.mark.parametrize("kind", [Reporting, Adversarial])
def test_steps_share_traces_although_they_read_counters(tmp_path, monkeypatch, kind):
    original, count = Steps.train, mock.Mock(return_value=None)
    monkeypatch.setattr(Steps, "train", lambda *arguments: count() or original(*arguments))
    run_both(tmp_path, kind, lambda trainer, model: trainer.fit(model, loader(100)), max_epochs=1)
    assert count.call_count < 25


@long
@pytest.mark.parametrize("checkpoint", [None, "last"])
def test_interrupted_run_continues_with_the_same_bytes(tmp_path, checkpoint):
    def attached(name, resume=None):
        torch.manual_seed(0)
        trainer = trainer_in(tmp_path / name, max_epochs=3, callbacks=ModelCheckpoint(tmp_path / name, save_last=True))
        return trainer, Reporting(), idlemesh.attach(trainer, resume=resume, audit="none")

    def interrupt(trainer, _):
        if trainer.current_epoch == 1:
            raise InterruptedError

    trainer, want, _ = attached("uncut")
    fit(trainer, want)
    trainer, model, first = attached("cut")
    trainer.callbacks.insert(0, L.pytorch.callbacks.LambdaCallback(on_validation_end=interrupt))
    with pytest.raises(InterruptedError):
        fit(trainer, model)
    trainer, got, _ = attached("cut", first.id)
    trainer.fit(got, loader(5), loader(2, 1), ckpt_path=checkpoint)
    torch.testing.assert_close(got.state_dict(), want.state_dict(), rtol=0, atol=0)
    assert got.seen[-10:] == want.seen[-10:]
    new = [job for job in idlemesh.jobs(label={"idlemesh.script": first.id}) if job.id not in first.jobs]
    assert len(new) == 1


class Gradients(L.Callback):
    def on_after_backward(self, trainer, model):
        pass


def skips_updates(self, batch, batch_idx):
    self.manual_backward(self.net(batch[0]).sum())
    if batch_idx % 2:
        self.optimizers().step()


def stores_result(self, batch, batch_idx):
    self.hparams["error"] = torchmetrics.functional.mean_absolute_error(self.net.bias, batch[0][0, :3])


def keeps_logits(self, batch, batch_idx):
    self.last = self.net(batch[0])


def reads_outputs(self, batch, batch_idx):
    if len(self.seen) < 2:
        self.seen.append(self.net(batch[0]))


@pytest.mark.parametrize(
    ("members", "options", "cause"),
    [
        ({"automatic_optimization": False, "training_step": skips_updates}, {}, "equally often"),
        ({"configure_optimizers": lambda self: torch.optim.LBFGS(self.parameters())}, {}, "LBFGS"),
        ({"validation_step": reads_outputs}, {}, "reads self.seen"),
        ({"validation_step": lambda self, _: self.trainer.callback_metrics}, {}, "trainer.callback_metrics"),
        ({"validation_step": stores_result}, {}, "stores a metric's result"),
        (
            {"validation_step": keeps_logits, "on_validation_batch_end": lambda self, *_: self.last},
            {},
            "uses self.last",
        ),
        ({}, {"precision": 64}, "64-true"),
        ({}, {"callbacks": [Gradients()]}, "Gradients.on_after_backward"),
    ],
)
def test_refusals_name_their_cause_and_cost_nothing(tmp_path, members, options, cause):
    trainer, before = trainer_in(tmp_path, **options), dict(vars(L.LightningModule))
    usage = idlemesh.attach(trainer)
    with pytest.raises(idlemesh.Unsupported, match=cause):
        fit(trainer, type("Model", (Plain,), members)())
    assert not usage.jobs and vars(L.LightningModule) == before


SCRIPT = """
import sys, torch, pytorch_lightning as pl
from torchmetrics.functional import r2_score

class Model(pl.LightningModule):
    def __init__(self):
        super().__init__()
        self.net = torch.nn.Linear(4, 1)

    def training_step(self, x, batch_idx):
        y = self.net(x.to(device))[:, 0]
        self.log("r2", r2_score(y, x.sum(1)), prog_bar=True)
        return (y - x.sum(1)).square().mean()

    validation_step = training_step

    def configure_optimizers(self):
        return torch.optim.SGD(self.parameters(), 0.1, 0.9)

directory, device, precision = sys.argv[1:]
pl.seed_everything(0)
data = torch.utils.data.DataLoader(torch.randn(30, 4), 8, shuffle=True, pin_memory=True, num_workers=1)
trainer = pl.Trainer(accelerator=device.replace("cuda", "gpu"), devices=1, precision=precision, max_epochs=2,
                     logger=pl.loggers.CSVLogger(directory), log_every_n_steps=1)
trainer.fit(Model().to(device), data, data)
"""


@long
def test_launcher_runs_a_script_for_a_local_gpu_unchanged(tmp_path):
    def python(*arguments):
        result = subprocess.run([sys.executable, *arguments], capture_output=True, text=True, check=False)
        assert result.returncode == 0, result.stderr
        return result

    script, launcher = tmp_path / "train.py", ("-m", "idlemesh", "-o", "json")
    script.write_text(SCRIPT)
    dry = python(*launcher, "--dry-run", script, tmp_path / "dry", "cuda", "bf16-mixed")
    assert "8 steps like the first" in dry.stderr and not json.loads(dry.stdout.splitlines()[-1])["jobs"]
    python(script, tmp_path / "local", "cpu", "32")
    summary = json.loads(python(*launcher, script, tmp_path / "mesh", "cuda", "16-mixed").stdout.splitlines()[-1])
    assert (summary["training_batches"], summary["evaluation_batches"]) == (8, 8)
    assert_same(files_in(tmp_path / "mesh"), files_in(tmp_path / "local"))
