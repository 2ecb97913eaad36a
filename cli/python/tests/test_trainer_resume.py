"""A trainer that is interrupted and continued gives the bytes of an uncut one, and pays for no step twice."""

import itertools
from contextlib import suppress
from unittest import mock

import idlemesh
import pytest
import torch
import transformers as T
from trainer_tasks import classifier
from trainers import files_in, logs_of

pytestmark = [pytest.mark.usefixtures("unquoted"), pytest.mark.filterwarnings("error::UserWarning")]


class Interrupt(T.TrainerCallback):
    def __init__(self, step):
        self.step = step

    def on_log(self, args, state, *_, **__):
        if state.global_step == self.step:
            raise KeyboardInterrupt


def attached(directory, resume=None, interrupt=None, **changes):
    T.set_seed(0)
    changes = {"eval_strategy": "epoch", "gradient_accumulation_steps": 2, "logging_steps": 1} | changes
    trainer = classifier(directory, callbacks=[Interrupt(interrupt)], dropout=0.1, **changes)
    return trainer, idlemesh.attach(trainer, resume=resume, audit="none", compare=False)


def trained(directory, resume=None, checkpoint=None, **changes):
    trainer, attachment = attached(directory, resume, **changes)
    trainer.train(checkpoint and str(directory / checkpoint))
    return trainer, attachment


def interrupted(directory, step, resume=None, **changes):
    trainer, attachment = attached(directory, resume, step, **changes)
    with pytest.raises(KeyboardInterrupt):
        trainer.train()
    return attachment


def assert_same_bytes(got, want):
    torch.testing.assert_close(got.model.state_dict(), want.model.state_dict(), rtol=0, atol=0)
    assert logs_of(got)[:-1] == logs_of(want)[:-1]


def steps_of(attachment):
    return [job.logs().count('{"train"') for job in idlemesh.jobs(label={"idlemesh.script": attachment.id})]


def test_interrupted_run_continues_unless_its_arguments_differ(tmp_path):
    want, _ = trained(tmp_path / "uncut", save_strategy="epoch")
    first = interrupted(tmp_path / "cut", 1, save_strategy="epoch")
    with pytest.raises(idlemesh.InvalidInput, match="after step 0, the script has other batches, learning rates"):
        trained(tmp_path / "other", first.id, learning_rate=1e-4)
    got, second = trained(tmp_path / "cut", first.jobs[0], save_strategy="epoch")
    assert_same_bytes(got, want)
    assert files_in(tmp_path / "cut") == files_in(tmp_path / "uncut")
    assert sum(steps_of(second)) == 10


def test_earlier_evaluation_that_lacks_the_predictions_is_refused(tmp_path):
    _, first = trained(tmp_path, max_steps=1, prediction_loss_only=True)
    with pytest.raises(idlemesh.InvalidInput, match="has returned other tensors"):
        trained(tmp_path, first.id, max_steps=1)


def test_unknown_run_is_refused(tmp_path):
    with pytest.raises(idlemesh.NotFound, match="no job of run-0"):
        attached(tmp_path, "run-0")


@pytest.mark.campaign("trainers")
def test_run_continues_within_trainings_and_evaluations(tmp_path):
    def build(resume=None):
        trainer, attachment = attached(tmp_path, resume, logging_steps=10)
        rows = [{"input_ids": x, "labels": x[0] % 2} for x in torch.randint(50, (2000, 500))]
        trainer.train_dataset, trainer.eval_dataset = rows[:400], rows[400:]
        return trainer, attachment

    def cut_after(count):
        def lines(run):
            yield from itertools.islice(all_lines(run), count)
            raise KeyboardInterrupt

        return mock.patch.object(idlemesh.Run, "_lines", lines)

    want, _ = build()
    want.train()
    resume, all_lines = None, idlemesh.Run._lines
    for count in (5, 105, 300, 5):  # An epoch has 100 batches, and an evaluation 200.
        trainer, attachment = build(resume)
        with cut_after(count), suppress(KeyboardInterrupt):
            trainer.train()
        resume = attachment.id
    got, attachment = build(resume)
    got.train()
    assert_same_bytes(got, want)
    print("the steps of each job:", steps_of(attachment))
    assert sum(steps_of(attachment)) == 200


@pytest.mark.campaign("trainers")
@pytest.mark.parametrize("saves", ["no", "epoch"])
def test_run_continues_after_its_early_jobs_were_erased_for_the_quota(saves, tmp_path, monkeypatch):
    options = {"num_train_epochs": 6, "save_strategy": saves}
    want, _ = trained(tmp_path / "uncut", **options)
    quotes = (idlemesh.Quote(1, (0, 0), None, None, free_storage=2**n) for n in range(99, 0, -1))
    monkeypatch.setattr("idlemesh._training.submission.quote", lambda *_, **__: next(quotes))
    first = interrupted(tmp_path, 13, **options)
    assert len(steps_of(first)) == 3
    if saves == "epoch":
        with pytest.raises(idlemesh.NotFound, match="no longer has the weights.*resume_from_checkpoint"):
            trained(tmp_path, first.id, **options)
    got, _ = trained(tmp_path, first.id, "checkpoint-12" if saves == "epoch" else None, **options)
    assert_same_bytes(got, want)
