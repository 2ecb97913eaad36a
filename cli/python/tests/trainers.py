"""Compares the runs of trainers on the mesh with local ones."""

from pathlib import Path

import idlemesh
import pytest
import torch
import transformers as T

_TIMINGS = ("runtime", "per_second", "preparation_time")


def without_timings(logs):
    return [{name: x for name, x in log.items() if not name.endswith(_TIMINGS)} for log in logs]


def logs_of(trainer):
    return without_timings(trainer.state.log_history)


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
