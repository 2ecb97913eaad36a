"""A trainer's later jobs repeat less work than its first, and still follow every change."""

from unittest import mock

import idlemesh
import pytest
from idlemesh._frameworks.budget import Estimator
from idlemesh._training import submission
from trainer_tasks import classifier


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
