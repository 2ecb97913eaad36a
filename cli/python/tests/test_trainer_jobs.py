"""A trainer's later jobs repeat less work than its first, and still follow every change."""

import os
from unittest import mock

import idlemesh
import pytest
import torch
import transformers as T
from idlemesh._compile import replay
from idlemesh._dynamic_shapes.resizing import CachedPoints
from idlemesh._frameworks.budget import Estimator
from idlemesh._training import submission
from trainer_tasks import arguments, classifier
from trainers import train_both


def test_later_job_is_metered_only_near_a_limit(tmp_path):
    trainer = classifier(tmp_path, max_steps=3, eval_strategy="steps", eval_steps=1)
    attachment = idlemesh.attach(trainer, max_total=2, audit="none", compare=False)
    quote = idlemesh.Quote(1, (0.25, 0.25), 3600, 1, duration=(1, 1))
    metered = []

    def quote_job(*_):
        metered.append(trainer.state.global_step)
        return quote

    trainer.compute_metrics = lambda _: vars(attachment).update(spent=attachment.spent + 0.75) or {}
    with mock.patch.object(submission, "quote_job", quote_job):
        trainer.train()
    assert metered == [0, 1, 3] and len(attachment.jobs) == 3


def test_estimate_follows_the_phase_that_has_grown_most():
    estimator = Estimator()
    estimator.note((10, 2), idlemesh.Quote(1, (1, 1), 5, 1))
    assert estimator.estimate((5, 6)).gpu_seconds == pytest.approx(15)
    assert estimator.estimate((10, 0)) is None


FIRST_LENGTHS, LATER_LENGTHS = [20, 4, 9, 12, 7, 15], [11, 6, 20, 13, 8, 17]


class Regression(torch.nn.Module):
    def __init__(self):
        super().__init__()
        self.layer, self.activation = torch.nn.Linear(3, 256), torch.nn.Tanh()

    def forward(self, x, labels):
        factor = float(os.environ["FACTOR"])
        return {"loss": (self.activation(self.layer(x)) * factor - labels).square().mean()}


class InOrder(T.Trainer):
    def get_train_dataloader(self):
        return torch.utils.data.DataLoader(self.train_dataset)


def two_jobs(directory, between):
    class Between(T.TrainerCallback):
        def on_evaluate(self, *_, **__):
            if trainer.state.global_step == len(FIRST_LENGTHS):
                between(trainer)

    os.environ["FACTOR"] = "2"
    rows = [{"x": torch.randn(n, 3), "labels": torch.randn(1)} for n in FIRST_LENGTHS + LATER_LENGTHS]
    options = arguments(directory, num_train_epochs=1, eval_strategy="steps", eval_steps=len(FIRST_LENGTHS))
    trainer = InOrder(Regression(), options, train_dataset=rows, eval_dataset=rows[:1], callbacks=[Between])
    return trainer


@pytest.mark.usefixtures("unquoted", "empty_cache")
@mock.patch.dict(os.environ)
def test_later_job_lowers_nothing_for_new_lengths_and_gives_the_same_bits(tmp_path):
    with mock.patch.object(replay, "_lower_anew", side_effect=replay._lower_anew) as lower:
        got, _, _ = train_both(two_jobs, tmp_path, lambda _: lower.reset_mock())
        assert not lower.called
        with mock.patch.object(CachedPoints, "of", lambda *_: []):
            want, _, _ = train_both(two_jobs, tmp_path, lambda _: lower.reset_mock())
        assert lower.called
    torch.testing.assert_close(got.model.state_dict(), want.model.state_dict(), rtol=0, atol=0)


CHANGES = {
    "layer": lambda trainer: setattr(trainer.model, "activation", torch.nn.Sigmoid()),
    "frozen": lambda trainer: trainer.model.layer.bias.requires_grad_(False),
    "optimizer": lambda trainer: trainer.optimizer.param_groups[0].update(weight_decay=5.0),
    "environment": lambda _: os.environ.update(FACTOR="3"),
}


@pytest.mark.usefixtures("unquoted")
@pytest.mark.parametrize("change", CHANGES)
@mock.patch.dict(os.environ)
def test_later_job_follows_a_change_between_jobs(change, tmp_path):
    train_both(two_jobs, tmp_path, CHANGES[change])


@pytest.mark.usefixtures("unquoted")
def test_stand_ins_for_large_moments_do_not_reach_a_later_job(tmp_path):
    def build(directory):
        trainer = classifier(directory, max_steps=4, eval_strategy="steps", eval_steps=2)
        trainer.model.resize_token_embeddings(20_000, mean_resizing=False)
        return trainer

    got, want, _ = train_both(build, tmp_path)
    torch.testing.assert_close(*(x.optimizer.state_dict()["state"] for x in (got, want)), rtol=1e-3, atol=1e-6)
