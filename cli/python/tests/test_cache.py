"""A repeated run takes its graphs and its verdict from the cache, and any other run does not."""

import os

import idlemesh
import pytest
import torch
from idlemesh._base import cache
from idlemesh._compile import compare, replay
from idlemesh._compile.program import Program
from torch import nn

pytestmark = pytest.mark.usefixtures("unquoted", "empty_cache")

EVERYTHING = {"lowered", "compared"}


class Model(nn.Linear):
    def forward(self, x):
        return super().forward(x).tanh() * 2


class OtherNumber(nn.Linear):
    def forward(self, x):
        return super().forward(x).tanh() * 3


class OtherInEager(nn.Linear):
    def forward(self, x):
        return super().forward(x).tanh() * (2 if torch.compiler.is_compiling() else 3)


def prepare(kind=Model, rate=0.1, bias=0.0, optimizer=torch.optim.AdamW):
    """Returns the kinds of work that a run has done, and its graphs."""
    torch.manual_seed(0)
    model, work, graphs = kind(3, 2), set(), []
    model.bias.data[1] = bias
    optimizer = optimizer(model.parameters(), rate)
    scheduler = torch.optim.lr_scheduler.ExponentialLR(optimizer, 0.9)

    def step(x):
        model(x).sum().backward()
        optimizer.step()
        optimizer.zero_grad()
        scheduler.step()
        return {"rate": scheduler.get_last_lr()[0]}

    lower, run, save = replay._lower_anew, compare.Comparison._compare, Program.save
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(replay, "_lower_anew", lambda *args: work.add("lowered") or lower(*args))
        patch.setattr(compare.Comparison, "_compare", lambda *args: work.add("compared") or run(*args))
        patch.setattr(Program, "save", lambda x, *args, **kw: graphs.extend(x.variants) or save(x, *args, **kw))
        assert idlemesh.loop(step, torch.rand(5, 3), state=[model, optimizer, scheduler], dry_run=True).compared
    return work, graphs


def test_run_with_another_rate_does_nothing_twice():
    work, graphs = prepare()
    assert work == EVERYTHING and prepare(rate=0.2) == (set(), graphs)


def test_verdict_holds_for_another_rate_of_a_traced_optimizer():
    prepare(optimizer=torch.optim.RMSprop)
    assert "compared" not in prepare(rate=0.2, optimizer=torch.optim.RMSprop)[0]


def test_changed_line_weight_or_pytorch_misses(monkeypatch):
    prepare()
    assert prepare(OtherNumber)[0] == EVERYTHING
    assert prepare(bias=1e-6)[0] == {"compared"}
    for _ in range(2):  # A failure is never kept.
        with pytest.raises(idlemesh.Unsupported, match="differs from eager"):
            prepare(OtherInEager)
    monkeypatch.setattr(torch, "__version__", type(torch.__version__)(torch.__version__ + "1"))
    assert prepare()[0] == EVERYTHING


@pytest.mark.parametrize("damage", ["empty", "truncated", "flipped", "swapped", "cleared"])
def test_damaged_cache_is_rebuilt(damage, empty_cache):
    first = prepare()
    contents = {path: path.read_bytes() for path in empty_cache.iterdir()}
    for path, data in contents.items():
        other = next(x for x in contents.values() if x != data)
        forms = {"truncated": data[:-1], "flipped": data[:-1] + bytes([data[-1] ^ 1]), "swapped": other, "empty": b""}
        path.write_bytes(forms.get(damage, data))
    if damage == "cleared":
        idlemesh.clear_cache()
    assert prepare() == first and not prepare()[0]


def test_cache_that_cannot_be_written_is_no_error(empty_cache):
    empty_cache.write_text("a file")
    assert prepare() == prepare()


@pytest.mark.parametrize(("limit", "value"), [("_MAX_BYTES", 3500), ("_MAX_ENTRIES", 3)])
def test_least_recently_used_entry_is_evicted(limit, value, empty_cache, monkeypatch):
    monkeypatch.setattr(cache, limit, value)
    for time, name in enumerate("abc"):
        cache.put(name, bytes(1000))
        os.utime(empty_cache / name, (time, time))
    cache.get("a")
    cache.put("d", bytes(1000))
    assert [name for name in "abcd" if cache.get(name)] == ["a", "c", "d"]
