"""Small Lightning modules, and the comparison of their runs on the mesh with local ones."""

import csv

import idlemesh
import lightning as L
import torch
import torch.nn.functional as F
import torchmetrics
from nested import assert_same
from torch.utils.data import DataLoader
from torchmetrics.functional import accuracy


def loader(batches, seed=0, **options):
    x = torch.randn(4 * batches, 5, generator=torch.Generator().manual_seed(seed))
    return DataLoader([(row, row[:3].argmax(), f"{i}.png") for i, row in enumerate(x)], batch_size=4, **options)


class Data(L.LightningDataModule):
    def train_dataloader(self):
        return loader(5, shuffle=True)

    def val_dataloader(self):
        return [loader(2, 1), loader(1, 2)]

    def test_dataloader(self):
        return loader(4, 3)

    predict_dataloader = test_dataloader

    def on_after_batch_transfer(self, batch, dataloader_idx):
        return [2 * batch[0], *batch[1:]]


class Plain(L.LightningModule):
    def __init__(self, rate=0.05):
        super().__init__()
        self.save_hyperparameters()
        self.net = torch.nn.Linear(5, 3)
        self.seen = []

    def training_step(self, batch, batch_idx):
        loss = F.cross_entropy(self.net(batch[0]), batch[1])
        self.log("loss", loss, prog_bar=True, on_epoch=True, batch_size=len(batch[0]))
        return loss

    def validation_step(self, batch, batch_idx, dataloader_idx=0):
        self.log("val_loss", F.cross_entropy(self.net(batch[0]), batch[1]), batch_size=4)

    def configure_optimizers(self):
        return torch.optim.Adam(self.parameters(), self.hparams.rate)


class Reporting(Plain):
    def __init__(self, rate=0.05):
        super().__init__(rate)
        self.accuracy = torchmetrics.Accuracy("multiclass", num_classes=3)
        self.auroc = torchmetrics.AUROC("multiclass", num_classes=3)
        self.outputs, self.labels = [], []

    def training_step(self, batch, batch_idx):
        self.accuracy(self.net(batch[0]), batch[1])
        self.log("accuracy", self.accuracy, on_step=True, on_epoch=True)
        self.log_dict({"index": batch_idx, "updates": self.global_step, "rate": self.lr_schedulers().get_last_lr()[0]})
        loss = super().training_step(batch, batch_idx)
        self.outputs.append({"loss": loss.item(), "files": batch[2]})
        return {"loss": loss}

    def on_train_epoch_end(self):
        self.seen += self.outputs
        self.outputs.clear()

    def validation_step(self, batch, batch_idx, dataloader_idx=0):
        logits = self.net(batch[0])
        self.auroc.update(logits, batch[1])
        self.labels.extend(logits.argmax(1).cpu().numpy())
        self.log("percent", 100 * accuracy(logits, batch[1], "multiclass", num_classes=3), batch_size=4)

    def on_validation_epoch_end(self):
        self.log("auroc", self.auroc.compute())
        self.auroc.reset()
        self.seen.append(self.labels)
        self.labels = []

    test_step, on_test_epoch_end = validation_step, on_validation_epoch_end

    def predict_step(self, batch):
        return {"classes": self.net(batch[0]).argmax(1), "files": batch[2]}

    def configure_optimizers(self):
        optimizer = super().configure_optimizers()
        return [optimizer], [{"scheduler": torch.optim.lr_scheduler.ExponentialLR(optimizer, 0.9), "interval": "step"}]


def trainer_in(directory, **options):
    logger = L.pytorch.loggers.CSVLogger(directory)
    defaults = {"max_epochs": 2, "log_every_n_steps": 2, "enable_model_summary": False, "accelerator": "cpu"}
    return L.Trainer(logger=logger, default_root_dir=directory, **defaults | options)


def files_in(directory):
    """Returns the logs and the checkpoints, without the callbacks' state, which names the directory."""

    def content(path):
        if path.suffix == ".ckpt":
            return torch.load(path, weights_only=False) | {"callbacks": None}
        if path.suffix == ".csv":
            rows = csv.DictReader(path.read_text().splitlines())
            return [{name: float(x) for name, x in row.items() if x} for row in rows]
        return path.read_text()

    return {str(path.relative_to(directory)): content(path) for path in directory.rglob("*.*")}


def fit(trainer, model):
    trainer.fit(model, loader(5), loader(2, 1))


def run_both(directory, kind, script=fit, callbacks=list, **options):
    """Requires the same results, weights and files from a script on the mesh as locally. It returns the attachment."""
    outcomes = {}
    for place in ("local", "mesh"):
        torch.manual_seed(0)
        model, trainer = kind(), trainer_in(directory / place, callbacks=callbacks(), **options)
        attachment = idlemesh.attach(trainer, audit="none") if place == "mesh" else None
        result = script(trainer, model)
        metrics = trainer.callback_metrics, trainer.progress_bar_metrics
        outcomes[place] = result, model.seen, metrics, model.state_dict(), files_in(directory / place)
    assert_same(outcomes["mesh"], outcomes["local"])
    return attachment
