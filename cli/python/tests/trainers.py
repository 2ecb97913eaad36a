"""Builds tiny trainers of transformers, and compares their runs on the mesh with local ones."""

from pathlib import Path

import idlemesh
import pytest
import torch
import transformers as T

SIZES = {"hidden_size": 16, "intermediate_size": 32, "num_hidden_layers": 1, "num_attention_heads": 2}
_TIMINGS = ("runtime", "per_second", "preparation_time")


def arguments(directory, kind=T.TrainingArguments, **changes):
    """A large epsilon keeps Adam from amplifying the gradients that are pure rounding."""
    defaults = {
        "num_train_epochs": 2,
        "logging_steps": 2,
        "learning_rate": 3e-3,
        "warmup_steps": 2,
        "adam_epsilon": 1e-5,
    }
    defaults |= {"per_device_train_batch_size": 4, "save_strategy": "no", "use_cpu": True, "bf16": False}
    return kind(str(directory), report_to="none", disable_tqdm=True, **defaults | changes)


def accuracy(prediction):
    return {"accuracy": (prediction.predictions.argmax(-1) == prediction.label_ids).mean()}


def classifier(directory, kind=T.Trainer, callbacks=None, dropout=0, **changes):
    config = T.BertConfig(vocab_size=50, hidden_dropout_prob=dropout, attention_probs_dropout_prob=0, **SIZES)
    rows = [{"input_ids": x, "labels": x[0] % 2} for x in torch.randint(1, 50, (29, 6))]
    data = {"train_dataset": rows[:20], "eval_dataset": rows[20:], "compute_metrics": accuracy}
    return kind(T.BertForSequenceClassification(config), arguments(directory, **changes), callbacks=callbacks, **data)


def logs_of(trainer):
    return [{name: x for name, x in log.items() if not name.endswith(_TIMINGS)} for log in trainer.state.log_history]


def files_in(directory):
    return sorted(path.relative_to(directory) for path in Path(directory).rglob("*"))


def assert_same(got, want):
    for ours, theirs in zip(logs_of(got), logs_of(want), strict=True):
        assert ours == pytest.approx(theirs, rel=1e-3, abs=1e-5), f"\n{ours}\n{theirs}"
    torch.testing.assert_close(got.model.state_dict(), want.model.state_dict(), rtol=1e-3, atol=1e-4)


def train_both(build, directory, *args, **changes):
    """Returns the trainer on the mesh, the local one and the attachment, and asserts that both have done the same."""
    T.set_seed(0)
    want = build(directory / "local", *args, **changes)
    want.train()
    T.set_seed(0)
    got = build(directory / "mesh", *args, **changes)
    attachment = idlemesh.attach(got, audit="none")
    got.train()
    assert_same(got, want)
    assert files_in(directory / "mesh") == files_in(directory / "local") and attachment.training_batches
    return got, want, attachment
