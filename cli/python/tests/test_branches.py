"""Python may branch on the batch, and may reduce x[mask]."""

import idlemesh
import pytest
import torch
import torch.nn.functional as F
from test_changing_values import STEPS, prepare, script, traces_of_right_run
from torch import nn

pytestmark = pytest.mark.usefixtures("unquoted")


def in_place(s, batch, loss):
    x = batch["x"].clone()
    row = x[0]
    before = row.sum() > 0
    x[:, 0] -= 1
    return loss * (1 + bool(before) + 2 * bool(row.sum() > 0))


BRANCHES = {
    "comparison": lambda s, batch, loss: loss.sqrt() if batch["x"].view(len(batch["x"].t()), -1).mean() > 0 else loss,
    "item": lambda s, batch, loss: loss * (2 if batch["x"].max().item() > 0.5 else 1),
    "truth": lambda s, batch, loss: loss * (2 if batch["x"].relu().sum() else 1),
    "equal": lambda s, batch, loss: loss * (2 if torch.equal(batch["x"], batch["x"].abs()) else 1),
    "list": lambda s, batch, loss: loss * (1 + sum((batch["x"][0] > 0).tolist())),
    "in place": in_place,
}


@pytest.mark.parametrize("name", BRANCHES)
def test_batches_with_the_same_outcome_share_a_trace(name):
    assert traces_of_right_run(BRANCHES[name]) <= 10


def test_guard_serves_many_lengths():
    def body(s, batch, loss):
        rows = batch["x"].shape[0]
        return loss.sqrt() if batch["x"].view(2 * rows).sum() / rows > 0.5 else loss

    assert traces_of_right_run(body, torch.optim.SGD, range(4, 4 + STEPS)) <= STEPS / 2


def test_guard_that_depends_on_a_counter_is_right():
    traces_of_right_run(lambda s, batch, loss: loss * (2 if batch["x"].mean() * s.i > 20 else 1), is_plain=False)


def test_each_device_takes_its_own_branch():
    assert traces_of_right_run(BRANCHES["comparison"], devices=2) <= STEPS / 2


@pytest.mark.parametrize(
    "condition",
    [
        lambda s, x, loss: loss > 0,
        lambda s, x, loss: torch.rand_like(x).add(x).sum() > 0,
        lambda s, x, loss: (x[0].add_(loss.detach()), x.sum() > 0)[1],
        lambda s, x, loss: s.average.add_(x.sum()) > 0,
        lambda s, x, loss: len(x[x > loss]),
    ],
)
def test_branch_on_anything_else_is_refused(condition):
    with pytest.raises(idlemesh.Unsupported, match="(?s)depends on a tensor's value.*test_branches.py"):
        prepare(*script(lambda s, batch, loss: loss if condition(s, batch["x"], loss) else -loss))


class Gate(nn.Linear):
    def forward(self, x):
        return super().forward(x) if x.sum() > 0 else x * 2


def test_map_follows_a_branch_and_export_refuses_it(tmp_path):
    model, batches = Gate(3, 3), list(torch.randn(12, 2, 3))
    torch.testing.assert_close(list(idlemesh.map(model, batches)), list(map(model, batches)))
    with pytest.raises(idlemesh.Unsupported, match="depends on a tensor's value"):
        idlemesh.export(model, tmp_path / "model", batches[0])


def selecting():
    torch.manual_seed(0)
    model = nn.Linear(3, 4)
    optimizer = torch.optim.SGD(model.parameters(), 0.01)

    def step(batch):
        x, labels = batch
        y, mask = model(x), labels >= 0
        if not mask.any():
            return {"empty": y[mask].sum()}
        losses = {
            "entropy": F.cross_entropy(y[mask], labels[mask]),
            "rows": F.cross_entropy(y[mask], labels[mask], reduction="none").square().mean(),
            "error": F.mse_loss(y[..., :3][mask], x[mask]),
            "logarithm": (y[y > 0.1].log() * model.bias[0]).sum() / 10,
            "range": y[mask].max() - (1 - y[mask]).min(),
            "softmax": (y[mask] + model.bias).log_softmax(-1).sum(1).mean(),
            "first": y[0, :2][mask[0, :2]].flip(0)[:1].sum(),
        }
        sum(losses.values()).backward()
        optimizer.step()
        optimizer.zero_grad()
        is_right = y[mask].argmax(-1) == labels[mask]
        return losses | {"accuracy": is_right.float().mean(), "any": is_right.any(), "all": (labels[mask] >= 0).all()}

    batches = [(torch.randn(2, 5, 3), torch.randint(-2, 4, (2, 5)) - 4 * (i == 7)) for i in range(12)]
    return step, batches, [model, optimizer]


def test_reductions_of_selections_follow_pytorch():
    step, batches, _ = selecting()
    want = [{name: x.float().item() for name, x in step(batch).items()} for batch in batches]
    step, batches, state = selecting()
    run = idlemesh.loop(step, batches, state=state)
    assert list(run.follow()) == [pytest.approx(x, rel=1e-4, abs=1e-6) for x in want] and run.compared


def test_reduced_selection_needs_one_trace():
    assert traces_of_right_run(lambda s, batch, loss: (batch["x"] * loss)[batch["x"] > 0].sum()) <= 5
