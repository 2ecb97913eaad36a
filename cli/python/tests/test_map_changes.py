"""What a script changes between the batches of map is obeyed from the right batch, or refused before it is paid for."""

import itertools
import os
import random

import idlemesh
import pytest
import torch
from idlemesh._inference import traced_model
from torch import nn

X = torch.linspace(-1, 1, 128).view(2, 64)


class Scaled(nn.Sequential):
    """Also has a factor that the package cannot see, because a built-in method hides its list."""

    def __init__(self):
        super().__init__(nn.Linear(64, 64), nn.Tanh())
        self.scale, self.unseen = 1.0, [1.0].__getitem__

    def forward(self, x):
        return super().forward(x) * self.scale * self.unseen(0) + float(os.environ.get("MODEL_OFFSET", "0"))


def change_unseen(model):
    model.unseen.__self__[0] += 1


def change_one_element(model):
    model[0].weight.data[0, 1] += 1


def change_attribute(model):
    model.scale += 1


def merge_into_weight(model):
    model[0].weight.data += 0.1 * torch.randn(64, 64)


def mapped(changes, count, **options):
    """Returns the results for a model that changes before some batches, and a list that gets those of eager PyTorch."""
    model, want = Scaled(), []

    def batches():
        for i in range(count + 1):
            changes.get(i, id)(model)
            if i < count:
                want.append(model(X).detach())
                yield X

    return idlemesh.map(model, batches(), audit="none", **options), want


def test_visible_changes_take_effect_at_their_batch(monkeypatch):
    changes = [
        change_attribute,
        lambda _: monkeypatch.setenv("MODEL_OFFSET", "1"),
        merge_into_weight,
        lambda model: model.load_state_dict(Scaled().state_dict()),
        lambda model: model[0].weight.detach()[0, 1].add_(1),
        lambda model: setattr(model[0].weight, "data", torch.eye(64)),
        lambda model: setattr(model[0], "bias", nn.Parameter(torch.ones(64))),
        lambda model: model.add_module("1", nn.Sigmoid()),
        lambda model: model.append(nn.Linear(64, 64)),
        lambda model: model.register_forward_hook(lambda _, __, y: -y),
        lambda model: model.pop(2),
        lambda model: model.half(),  # This one follows the last batch.
    ]
    results, want = mapped({3 * i: change for i, change in enumerate(changes, 1)}, 3 * len(changes))
    torch.testing.assert_close(list(results), want)
    assert len(results.jobs) == 1


def test_replaced_weights_do_not_pile_up_in_later_jobs(monkeypatch):
    monkeypatch.setattr(traced_model, "_MAX_REPLACED_BYTES", 1)
    results, want = mapped({1: merge_into_weight, 2: merge_into_weight}, 4)
    torch.testing.assert_close(list(results), want)
    assert len(results.jobs) == 2


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({5: change_unseen}, r"(?s)cannot see.*trace_every_step=True.*self\.unseen"),
        ({19: change_unseen}, "cannot see"),
        ({15: change_unseen, 17: change_attribute}, "cannot see"),
        ({15: change_unseen, 17: merge_into_weight}, "cannot see"),
        ({5: change_one_element}, r"elements of 0\.weight"),
    ],
)
def test_unseen_change_is_refused_before_the_job(changes, message):
    results, _ = mapped(changes, 20)
    with pytest.raises(idlemesh.Unsupported, match=message):
        next(results)
    assert not results.jobs


def test_unseen_changes_are_followed_if_the_second_batch_shows_one():
    results, want = mapped({1: change_unseen, 5: change_unseen}, 7)
    torch.testing.assert_close(list(results), want)


def test_tracing_every_step_follows_unseen_changes():
    results, want = mapped({3: change_unseen, 5: change_one_element}, 7, trace_every_step=True)
    torch.testing.assert_close(list(results), want)


def counts(model, _, y):
    model.scale += 1
    return y


@pytest.mark.filterwarnings("error")
@pytest.mark.parametrize(
    "hook",
    [
        counts,
        lambda model, _, y: y * next(model.calls),
        lambda model, _, y: y * random.random(),
        lambda model, _, y: change_unseen(model) or y,
    ],
    ids=["counter", "iterator", "random", "unseen"],
)
def test_python_state_that_the_module_changes_is_carried(hook):
    def model():
        torch.manual_seed(0)
        random.seed(0)
        new = Scaled()
        new.calls = itertools.count()
        new.register_forward_hook(hook)
        return new

    eager = model()
    want = [eager(X).detach() for _ in range(5)]
    traced = model()
    torch.testing.assert_close(list(idlemesh.map(traced, [X] * 5, compare=False, audit="none")), want)
    assert traced.scale == eager.scale


def test_audits_grow_rare(tmp_path):
    calls, model = [], Scaled()
    note = calls.append
    model.register_forward_hook(lambda *_: note(None))
    traced = traced_model.TracedModel(model, tmp_path, compare=False)
    for _ in range(1000):
        traced.prepare(X)
    traced.file()
    assert len(calls) < 10
