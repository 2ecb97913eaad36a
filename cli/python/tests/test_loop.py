import collections
import contextlib
import copy
import io
import random
import threading
import warnings

import idlemesh
import pytest
import steps
import timm.optim
import torch
import torch.nn.functional as F
from accelerate import Accelerator
from campaigns import long_case
from eager import billed_flop
from steps import network, plain_step, points
from torch import nn
from torch.utils.checkpoint import checkpoint


def made(case, **options):
    torch.manual_seed(1)
    return case(**options)


def contents(x):
    """Returns the numbers in an item of a state."""
    x = x.state_dict() if hasattr(x, "state_dict") else x
    if isinstance(x, (dict, list, tuple)):
        items = x.items() if isinstance(x, dict) else enumerate(x)
        return {key: contents(value) for key, value in items if not isinstance(value, (str, type(None)))}
    return x.detach().clone() if isinstance(x, torch.Tensor) else float(x)


def run_locally(step, batches):
    results = [step(batch) for batch in batches]
    results = [result if isinstance(result, dict) else {"loss": result} for result in results]
    return {name: [float(torch.as_tensor(result[name]).detach()) for result in results] for name in results[0]}


STEPS = ["nano_gpt", "moving_average", "diverging_groups", "collected_numbers"]
MORE_STEPS = ["gan", "recurrent", "timm_recipe", "accumulation", "logged_rate", "accelerate", "optimizers"]


@pytest.mark.parametrize("case", STEPS + [long_case(name) for name in MORE_STEPS])
def test_twenty_steps_follow_pytorch(case):
    step, state, batch = made(getattr(steps, case))
    batches, before = [batch() for _ in range(20)], contents(state)
    run = idlemesh.loop(step, batches, state=state)
    torch.testing.assert_close(contents(state), before, rtol=0, atol=0)
    assert run.compared and billed_flop(run.wait()) == run.quote.kernel_flop

    local_step, local_state, _ = made(getattr(steps, case), **({"mixed": False} if case == "nano_gpt" else {}))
    torch.testing.assert_close(run.metrics, run_locally(local_step, batches), rtol=1e-4, atol=1e-5)
    torch.testing.assert_close(contents(state), contents(local_state), rtol=1e-3, atol=1e-5)
    if case != "nano_gpt":  # The step's own variables have come back too, so it can go on here.
        torch.testing.assert_close(*(run_locally(f, batches[:3]) for f in (step, local_step)), rtol=1e-4, atol=1e-5)


@pytest.mark.campaign("pytorch")
def test_muon_follows_pytorch():
    """Muon orthogonalises in bfloat16, so another order of summation can change an update by that type's last bit."""
    step, state, batch = made(steps.muon)
    batches = [batch() for _ in range(20)]
    run = idlemesh.loop(step, batches, state=state)
    run.wait()
    local_step, local_state, _ = made(steps.muon)
    torch.testing.assert_close(run.metrics, run_locally(local_step, batches), rtol=1e-4, atol=1e-5)
    torch.testing.assert_close(contents(state), contents(local_state), rtol=1e-3, atol=1e-4)


@pytest.mark.usefixtures("unquoted")
def test_validation_and_epochs_are_followed_and_picked_up():
    def case():
        model = nn.Sequential(nn.Linear(6, 8, bias=False), nn.BatchNorm1d(8), nn.Linear(8, 3))
        optimizer = torch.optim.RMSprop(model.parameters(), 0.01, eps=1e-4)
        return model, optimizer, torch.optim.lr_scheduler.ExponentialLR(optimizer, 0.5)

    def validator(model):
        return lambda batch: {"accuracy": (model(batch["x"]).argmax(1) == batch["y"]).float().mean()}

    batches, validation = [points() for _ in range(3)], [dict(zip("yx", points()[::-1])) for _ in range(2)]
    model, optimizer, scheduler = state = made(case)
    options = {"validate": validator(model), "validation": validation, "after_epoch": scheduler.step, "epochs": 3}
    submitted = idlemesh.loop(plain_step(model, optimizer), batches, state=state, **options)
    followed, picked_up = list(submitted.follow()), made(case)
    run = idlemesh.Run(submitted.id, state=picked_up)
    run.wait()

    want = []
    for _ in range(3):
        want += [{"loss": loss} for loss in run_locally(plain_step(model.train(), optimizer), batches)["loss"]]
        want[-1]["val_accuracy"] = sum(run_locally(validator(model.eval()), validation)["accuracy"]) / 2
        scheduler.step()
    torch.testing.assert_close(followed, want, rtol=1e-4, atol=1e-5)
    assert run.steps == 9 and run.metrics["val_accuracy"] == [metrics["val_accuracy"] for metrics in followed[2::3]]
    torch.testing.assert_close(contents(picked_up), contents(state), rtol=1e-3, atol=1e-5)


@pytest.mark.filterwarnings("error")
@pytest.mark.usefixtures("unquoted")
def test_what_a_loader_changes_between_steps_is_carried():
    """Accelerate's loader ends a group of accumulated batches with each epoch, and this one also sets an attribute."""

    def case():
        accelerator, model = Accelerator(cpu=True, gradient_accumulation_steps=2), network()
        own = torch.utils.data.DataLoader([points() for _ in range(5)], None)
        optimizer, loader = accelerator.prepare(torch.optim.SGD(model.parameters(), 0.1), own)
        model.scale = 1

        def step(batch):
            with accelerator.accumulate(model):
                accelerator.backward(loss := F.cross_entropy(model(batch[0]) * model.scale, batch[1]))
                optimizer.step()
                optimizer.zero_grad()
            return loss

        def batches():
            for scale in 1, 1, 1, 2:
                model.scale = scale
                yield from loader

        return step, batches(), [model, optimizer]

    step, batches, state = made(case)
    run = idlemesh.loop(step, batches, state=state)
    run.wait()
    local_step, batches, local_state = made(case)
    torch.testing.assert_close(run.metrics, run_locally(local_step, batches), rtol=1e-4, atol=1e-5)
    torch.testing.assert_close(contents(state), contents(local_state), rtol=1e-3, atol=1e-5)
    assert run.compared and state[0].scale == 2


def dry_run(step, batches, state, **options):
    return idlemesh.loop(step, batches, state=state, dry_run=True, **options)


@pytest.mark.parametrize(
    ("kind", "calls"), [(torch.optim.AdamW, 5), (torch.optim.NAdam, 8), long_case(timm.optim.Lamb, 8)]
)
@pytest.mark.usefixtures("unquoted")
def test_step_that_repeats_itself_runs_no_python(kind, calls):
    class Counting(nn.Linear):
        def forward(self, x):
            print("forward")
            return super().forward(x)

    model = Counting(6, 3)
    audits = 3  # after 16 and 64 reuses, and at the end
    optimizer = kind(model.parameters())
    scheduler, train = torch.optim.lr_scheduler.LinearLR(optimizer), plain_step(model, optimizer)
    with contextlib.redirect_stdout(io.StringIO()) as out:
        dry_run(lambda batch: (train(batch), scheduler.step())[0], [points()] * 200, [model, optimizer, scheduler])
    assert out.getvalue().count("forward") <= calls + audits

    options = {"scheduler": scheduler, "accumulation_steps": 2, "clip_grad_norm": 1, "dry_run": True}
    with contextlib.redirect_stdout(io.StringIO()) as out:
        idlemesh.train(model, lambda m, batch: m(batch[0]).sum(), optimizer, [points()] * 200, **options)
    assert out.getvalue().count("forward") <= 2 * calls + audits + 1


@pytest.mark.parametrize("reentrant", [False, long_case(True)])
@pytest.mark.usefixtures("unquoted")
def test_checkpointing_draws_the_same_dropout_again(reentrant):
    def weights(wrap):
        model = made(lambda: nn.Sequential(nn.Linear(6, 32), nn.Dropout(0.5), nn.Linear(32, 1)))
        optimizer, x = torch.optim.SGD(model.parameters(), 0.1), torch.randn(8, 6)
        loss_fn = lambda m, x: wrap(m, x.requires_grad_()).square().mean()
        run = idlemesh.train(model, loss_fn, optimizer, [x] * 3, seed=1)
        run.wait()
        assert run.compared
        return model.state_dict()

    checkpointed = weights(lambda m, x: checkpoint(m, x, use_reentrant=reentrant))
    torch.testing.assert_close(checkpointed, weights(lambda m, x: m(x)))


@pytest.mark.usefixtures("unquoted")
def test_what_cannot_be_carried_is_refused_by_name():
    model, history, hidden = network(), [], iter([torch.zeros(3)] * 100)
    optimizer = torch.optim.AdamW(model.parameters())
    train, alias = plain_step(model, optimizer), model[0].weight.detach()[0]

    def refused(message, step, batches=None, state=(model, optimizer)):
        before = contents(state)
        with pytest.raises(idlemesh.Unsupported, match=message):
            dry_run(step, batches or [points()] * 6, state)
        torch.testing.assert_close(contents(state), before, rtol=0, atol=0)

    def changing_loader():
        yield points()
        nn.init.zeros_(model[2].bias)
        yield points()

    line = r"test_loop.py, line \d+: .*"
    refused("history collects a tensor", lambda batch: history.append(train(batch)["loss"].item()))
    refused(f"(?s)depends on a tensor's value.*{line}print", lambda batch: print(f"{train(batch)['loss'].item():.2f}"))
    refused(f"(?s)depends on a tensor's value.*{line}tolist", lambda batch: model[2].bias.tolist())
    refused(f"(?s)changed in place, but state does not lead to it.*{line}next", lambda batch: next(hidden).add_(1))
    refused("0.weight changes in place, but shares its memory", lambda batch: (train(batch), alias.sum())[1])
    refused(f"(?s)depends on a tensor's value.*{line}save", lambda batch: torch.save(model.state_dict(), io.BytesIO()))
    refused(f"(?s)depends on a tensor's value.*{line}FloatT", lambda batch: torch.FloatTensor([model[2].bias.sum()]))
    refused("cannot use the state of SGD", lambda batch: (train(batch), len(optimizer.state))[1])
    refused("seeds PyTorch's generator", lambda batch: (torch.manual_seed(0), torch.randn(100).sum())[1])
    refused("2.bias is changed in place between steps", train, changing_loader(), state=())
    assert history == [] and all(p.grad is None for p in model.parameters()) and type(optimizer) is torch.optim.AdamW

    lbfgs = torch.optim.LBFGS(model.parameters())
    refused("(?s)depends on a tensor's value.*lbfgs.py", lambda batch: lbfgs.step(lambda: train(batch)["loss"]))


def seeded_first(x):
    torch.manual_seed(0)
    return F.dropout(x)


def seeded_after_a_draw(x):
    return seeded_first(F.dropout(x))


def seeded_with_a_draw_for_python(x):
    torch.manual_seed(0)
    return F.dropout(x) if torch.rand(()) < 2 + torch.rand(()) else x


def seeded_without_draws(x):
    torch.manual_seed(0)
    return x


def seeded_with_unused_draw(x):
    torch.manual_seed(0)
    return -x if torch.rand(()) < 0 else x  # LayerDrop does this at a rate of zero.


def seeded_for_python_only(x):
    torch.manual_seed(0)
    return x if torch.rand(()).item() < 1 else -x


def training_with(transform, model):
    optimizer = torch.optim.SGD(model.parameters(), 0.1)
    return model, lambda model, batch: transform(model(batch[0])).square().mean(), optimizer


@pytest.mark.usefixtures("unquoted")
@pytest.mark.parametrize("transform", [seeded_first, seeded_after_a_draw, seeded_with_a_draw_for_python])
def test_train_refuses_a_seed_that_should_repeat_the_meshs_numbers(transform):
    with pytest.raises(idlemesh.Unsupported, match=r"(?s)seeds PyTorch's generator.*test_loop.py, line \d+: .*dropout"):
        idlemesh.train(*training_with(transform, network()), [points()] * 6, compare=False, dry_run=True)


@pytest.mark.usefixtures("unquoted")
@pytest.mark.filterwarnings("error::UserWarning")
@pytest.mark.parametrize("transform", [seeded_without_draws, seeded_with_unused_draw, seeded_for_python_only])
def test_train_follows_pytorch_if_a_seed_decides_nothing_on_the_mesh(transform):
    model, batches = network(), [points()] * 6
    local, loss_fn, optimizer = training_with(transform, copy.deepcopy(model))
    idlemesh.train(*training_with(transform, model), batches).wait()
    for batch in batches:
        loss_fn(local, batch).backward()
        optimizer.step()
        optimizer.zero_grad()
    torch.testing.assert_close(model.state_dict(), local.state_dict())


class Wrong(nn.Linear):
    """Behaves differently while it is traced."""

    def forward(self, x):
        return super().forward(x) * (1.1 if torch.compiler.is_compiling() else 1)


@pytest.mark.usefixtures("unquoted")
def test_graph_that_differs_from_eager_pytorch_is_refused():
    model = Wrong(6, 3)
    optimizer = torch.optim.SGD(model.parameters(), 0.1)
    with pytest.raises(idlemesh.Unsupported, match=r"(?s)differs from eager PyTorch in .*weight.*compare=False"):
        dry_run(plain_step(model, optimizer), [points()], [model, optimizer])
    with pytest.raises(idlemesh.Unsupported, match="differs from eager"):
        list(idlemesh.map(model, [points()[0]]))
    assert not dry_run(plain_step(model, optimizer), [points()], [model, optimizer], compare=False).compared


class Annealed(nn.Linear):
    calls = 0

    def forward(self, x):
        self.calls += 1
        return super().forward(x) / self.calls


class Jittered(nn.Linear):
    def forward(self, x):
        return super().forward(x) * random.random()


@pytest.mark.parametrize("kind", [Annealed, Jittered])
@pytest.mark.filterwarnings("error")
def test_comparison_of_map_does_not_advance_python_state(kind):
    model, batches = kind(6, 3), [points()[0]] * 3
    local = copy.deepcopy(model)
    random.seed(0)
    want = [local(x) for x in batches]
    random.seed(0)
    torch.testing.assert_close(list(idlemesh.map(model, batches)), want)


@pytest.mark.usefixtures("unquoted")
def test_parameter_without_a_gradient_is_named():
    model = nn.ModuleDict({"used": nn.Linear(6, 3), "spare": nn.Linear(6, 3)})
    optimizer = torch.optim.AdamW(model.parameters())
    with pytest.warns(UserWarning, match=r"no gradient.*: state\[0\].spare.weight, state\[0\].spare.bias$"):
        dry_run(plain_step(model["used"], optimizer), [points()], [model, optimizer])


class LayerDrop(nn.Linear):
    probability = 0.0

    def forward(self, x):
        return x[:, :3] if torch.rand([]) < self.probability else super().forward(x)


@pytest.mark.usefixtures("unquoted")
def test_layerdrop_is_free_at_zero_and_carried_otherwise():
    model, batches = LayerDrop(6, 3), [points()] * 30
    optimizer = torch.optim.SGD(model.parameters(), 0)
    loss_fn = lambda m, batch: F.cross_entropy(m(batch[0]), batch[1]) + 0 * m.bias.sum()
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        idlemesh.train(model, loss_fn, optimizer, batches, dry_run=True)
        model.probability = 0.5
        run = idlemesh.train(model, loss_fn, optimizer, batches)
    run.wait()
    assert len(set(run.losses)) == 2 and run.compared


@pytest.mark.usefixtures("unquoted")
def test_other_threads_see_an_unpatched_pytorch():
    def observe():
        layer, backends = nn.Linear(2, 2), torch.backends
        flags = torch.compiler.is_compiling(), backends.mkldnn.enabled, backends.cuda.flash_sdp_enabled()
        seen.append((*flags, nn.Module.__call__, torch.set_rng_state, type(layer(torch.ones(2)))))

    def step(batch):
        thread = threading.Thread(target=observe)
        thread.start()
        thread.join()
        return train(batch)

    model, seen, original = network(), collections.UserList(), torch.compiler.is_compiling
    optimizer = torch.optim.SGD(model.parameters(), 0.1)
    train = plain_step(model, optimizer)
    observe()
    dry_run(step, [points()], [model, optimizer], compare=False)
    assert len(seen) == 2 and seen[0] == seen[1] and torch.compiler.is_compiling is original
