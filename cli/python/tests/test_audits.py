"""Reused traces are audited, so that a change which the package cannot see is followed or refused."""

import itertools
import math
import os
import sqlite3
import time
import types
from contextlib import closing

import idlemesh
import numpy as np
import pytest
import torch
from idlemesh._capture.snapshot import Snapshot
from torch import nn
from torch.utils.data import DataLoader, DistributedSampler

pytestmark = pytest.mark.usefixtures("unquoted")


@pytest.fixture(autouse=True)
def unseen_weight(monkeypatch):
    """Gives a library a variable."""
    monkeypatch.setattr(math, "weight", 1.0, raising=False)


def unseen():
    """The package does not follow a name that is computed."""
    return vars(math)["weight"]


def changing_at(step, batches):
    for number, batch in enumerate(batches):
        math.weight = 1.0 if number < step else 2.0
        yield batch


def losses(step, loader, **options):
    run = idlemesh.loop(step, loader, state=[], compare=False, **options)
    return [metrics["loss"] for metrics in run.follow()]


@pytest.mark.parametrize("step", [3, 17, 40, 99])
def test_unseen_change_within_an_epoch_is_refused_with_its_line(step):
    with pytest.raises(idlemesh.Unsupported, match=r"(?s)trace_every_step=True.*test_audits.py.*unseen"):
        losses(lambda x: x * unseen(), changing_at(step, [torch.ones(())] * 100))


def test_unseen_change_is_found_in_a_trace_that_the_last_step_does_not_use():
    batches = [torch.ones(n) for n in (1, 2) * 6]
    with pytest.raises(idlemesh.Unsupported, match="steps 5 to 11"):
        losses(lambda x: x * unseen() if len(x) == 1 else x.sum(), changing_at(8, batches))


def test_unseen_change_is_followed_if_every_step_is_traced():
    loader = changing_at(6, [torch.ones(())] * 8)
    assert losses(lambda x: x * unseen(), loader, trace_every_step=True) == [1] * 6 + [2] * 2


def test_callback_runs_once_in_each_epoch_and_its_unseen_change_is_followed():
    def double():
        math.weight *= 2

    got = losses(lambda x: x * unseen(), [torch.ones(())] * 5, epochs=3, after_epoch=double)
    assert got == [1] * 5 + [2] * 5 + [4] * 5 and math.weight == 8


def test_step_that_advances_an_iterator_is_never_skipped():
    counter = itertools.count()
    assert losses(lambda x: x * (1 + (next(counter) >= 6)), [torch.ones(())] * 8) == [1] * 6 + [2] * 2


def test_audit_of_the_last_step_does_not_overrun_a_schedule():
    model = nn.Linear(1, 1)
    optimizer = torch.optim.RAdam(model.parameters())
    scheduler = torch.optim.lr_scheduler.OneCycleLR(optimizer, 0.1, 20)
    options = {"scheduler": scheduler, "dry_run": True}
    assert idlemesh.train(model, lambda m, x: m(x).sum(), optimizer, [torch.ones(1)] * 20, **options).compared


def test_optimizer_that_a_callback_replaces_is_refused():
    model = nn.Linear(1, 1)
    state = {"optimizer": torch.optim.Adam(model.parameters())}

    def switch():
        state["optimizer"] = torch.optim.Adam(model.parameters())

    with pytest.raises(idlemesh.Unsupported, match=r"state\['optimizer'\] is replaced"):
        idlemesh.loop(model, [torch.ones(1)], state=state, after_epoch=switch)


def test_train_carries_a_counter_and_a_log():
    model, log = nn.Linear(1, 1), []
    model.calls = 0

    def loss_fn(model, x):
        model.calls += 1
        log.append("called")
        return 0 * model(x).sum() + (model.calls > 6)

    run = idlemesh.train(model, loss_fn, torch.optim.SGD(model.parameters()), [torch.ones(1)] * 8, compare=False)
    run.wait()
    assert run.losses == [0] * 6 + [1] * 2 and model.calls == 8 and log == ["called"] * 8


def test_snapshot_restores_a_projects_settings_without_walking_its_data():
    project, config = types.ModuleType("project"), types.ModuleType("project.config")
    vars(project).update(__file__=__file__, config=config)
    vars(config).update(__file__=__file__, weights={"kl": [1.0]}, rows=[[i] for i in range(5000)])
    loader = DataLoader(range(4), sampler=DistributedSampler(range(4), 1, 0))

    def after_epoch():
        project.config.weights["kl"][0] /= 2
        project.config.extra = 1
        loader.sampler.set_epoch(3)

    snapshot = Snapshot({("after_epoch",): after_epoch})
    after_epoch()
    assert not snapshot.is_current() and len(snapshot.leaves) < 50
    snapshot.restore()
    assert config.weights == {"kl": [1.0]} and not hasattr(config, "extra") and loader.sampler.epoch == 0


def test_snapshot_registers_a_deleted_layer_again():
    model = nn.ModuleDict({"head": nn.Linear(1, 1)})
    snapshot = Snapshot({("",): model})
    del model["head"]
    snapshot.restore()
    assert list(model.state_dict()) == ["head.weight", "head.bias"]


def read_by_name(name):
    with open(name) as file:
        return float(file.read())


def read_open_file(file):
    file.seek(0)
    return float(next(file))


@pytest.mark.parametrize("source", ["open", "pathlib", "size", "open file", "NumPy", "database", "clock"])
def test_step_that_consults_the_outside_is_never_skipped(tmp_path, source):
    path, start = tmp_path / "weight", time.monotonic()
    weights = [1] * 5 + [22] * 4 + [1] * 3
    path.write_text("1")
    with open(path) as file, closing(sqlite3.connect(":memory:")) as database:
        read = {
            "open": lambda: read_by_name(str(path)),
            "pathlib": lambda: float(path.read_text()),
            "size": lambda: {1: 1.0, 2: 22.0}[os.path.getsize(path)],
            "open file": lambda: read_open_file(file),
            "NumPy": lambda: float(np.fromfile(str(path), sep=" ")[0]),
            "database": lambda: float(database.execute("pragma user_version").fetchone()[0]),
            "clock": lambda: 22.0 if math.weight < time.monotonic() else 1.0,
        }[source]

        def batches():
            for weight in weights:
                path.write_text(str(weight))
                database.execute(f"pragma user_version = {weight}")
                math.weight = start - 1 if weight > 1 else math.inf
                yield torch.ones(())

        assert losses(lambda x: x * read(), batches()) == weights


def test_map_follows_a_file_that_its_module_reads(tmp_path):
    class Weighted(nn.Module):
        def forward(self, x):
            return x * float((tmp_path / "weight").read_text())

    def batches():
        for weight in weights:
            (tmp_path / "weight").write_text(str(weight))
            yield torch.ones(())

    weights = [1] * 4 + [2] * 2 + [1] * 2
    assert [float(y) for y in idlemesh.map(Weighted(), batches(), progress=False)] == weights


LIBRARY = """
factor, settings = 1.0, {"loss": {"factor": 1.0}}

class Layer:
    factor = 1.0

    def scaled(self, x):
        return x * self.factor * factor * settings["loss"]["factor"]
"""


@pytest.mark.parametrize("place", ["attribute", "global", "class", "item", "array", "list"])
@pytest.mark.parametrize("function", ["loop", "map"])
def test_change_that_reverts_between_two_audits_is_followed(place, function):
    library = types.ModuleType("library")
    exec(compile(LIBRARY, "/site-packages/library.py", "exec"), vars(library))  # noqa: S102
    layer, array, numbers = library.Layer, np.ones(100_000), [1.0] * 20_000
    layer.__module__ = "math"
    change = {
        "attribute": lambda value: setattr(math, "weight", value),
        "global": lambda value: setattr(library, "factor", value),
        "class": lambda value: setattr(layer, "factor", value),
        "item": lambda value: library.settings["loss"].update(factor=value),
        "array": lambda value: array.put(-1, value),
        "list": lambda value: numbers.__setitem__(-1, value),
    }[place]
    weights = [1.0] * 5 + [2.0] * 4 + [1.0] * 3

    class Weighted(nn.Module):
        def forward(self, x):
            return layer().scaled(x) * math.weight * float(array[-1]) * numbers[-1]

    def batches():
        for weight in weights:
            change(weight)
            yield torch.ones(())

    if function == "loop":
        assert losses(Weighted(), batches()) == weights
    else:
        assert [float(y) for y in idlemesh.map(Weighted(), batches(), progress=False)] == weights


def test_step_that_counts_in_a_library_is_never_skipped():
    def step(x):
        math.weight += 1
        return x * (1 + (math.weight > 7))

    assert losses(step, [torch.ones(())] * 9) == [1] * 6 + [2] * 3
