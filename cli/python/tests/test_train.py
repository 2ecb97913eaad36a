import copy

import cases
import idlemesh
import pytest
import torch
from campaigns import long_case, long_except
from cases import classify
from eager import assert_training_follows_pytorch, billed_flop, train_locally, train_on_mesh
from torch import nn

MODELS = ["mlp", "resnet", "vit", "distilbert", "gpt2_lora", "llama", "lstm", "autoencoder", "resizer", "unet"]


@pytest.mark.parametrize("case", long_except(MODELS, "autoencoder"))
def test_training_follows_pytorch(case):
    assert_training_follows_pytorch(*getattr(cases, case)())


@pytest.mark.parametrize(
    ("kind", "settings", "clip", "accumulation"),
    [
        (torch.optim.AdamW, {}, 0.5, 3),
        long_case(torch.optim.SGD, {}, None, 3),
        long_case(torch.optim.SGD, {"momentum": 0.9, "nesterov": True}, 0.5, 8),
        long_case(torch.optim.SGD, {"momentum": 0.9, "nesterov": True}, None, 1),
    ],
)
def test_picked_up_run_with_accumulation_follows_a_local_loop(kind, settings, clip, accumulation):
    initial = nn.Sequential(nn.Linear(20, 256, bias=False), nn.BatchNorm1d(256), nn.GELU(), nn.Linear(256, 4))
    batches = [(torch.randn(n, 20), torch.randint(4, (n,))) for n in (8, 8, 8, 5, 8, 8, 8, 5)]

    def setup():
        model = copy.deepcopy(initial)
        optimizer = kind(model.parameters(), 0.01, weight_decay=0.1, **settings)
        return model, optimizer, torch.optim.lr_scheduler.StepLR(optimizer, 2, 0.5)

    (model, optimizer, scheduler), picked_up, local = setup(), setup(), setup()
    options = {"accumulation_steps": accumulation, "clip_grad_norm": clip, "validation": batches[:1]}
    submitted = idlemesh.train(model, classify, optimizer, batches, epochs=2, scheduler=scheduler, **options)
    run = idlemesh.Run(submitted.id, *picked_up)
    assert billed_flop(run.wait()) == submitted.quote.kernel_flop

    (model, optimizer, scheduler), losses, validation = local, [], []
    for _ in range(2):
        losses += train_locally(model.train(), classify, optimizer, batches, scheduler, clip, accumulation)
        validation.append(classify(model.eval(), batches[0]).item())
    assert run.losses + run.validation_losses == pytest.approx(losses + validation, rel=1e-4)
    for got, want in zip(picked_up, local):
        torch.testing.assert_close(got.state_dict(), want.state_dict(), rtol=1e-3, atol=1e-4)


@pytest.mark.usefixtures("unquoted")
def test_sweep_trains_each_configuration_from_the_same_start():
    batches, made = [(torch.randn(8, 20), torch.randint(4, (8,))) for _ in range(3)], []

    def setup(lr, **more):
        made.append(copy.deepcopy(model := nn.Linear(20, 4)))
        return {"model": model, "optimizer": torch.optim.SGD(model.parameters(), lr), **more}

    configurations, shared = [{"lr": 0.1}, {"lr": 0.5, "epochs": 2}], {"loss_fn": classify, "loader": batches}
    runs = idlemesh.sweep(setup, configurations, epochs=1, label="team=a", **shared)
    assert [run.configuration for run in runs] == configurations and torch.equal(made[0].weight, made[1].weight)
    for run, local, lr, epochs in zip(runs, made, (0.1, 0.5), (1, 2)):
        assert run.wait()["labels"].items() >= {"lr": str(lr), "team": "a"}.items()
        train_locally(local, classify, torch.optim.SGD(local.parameters(), lr), batches * epochs)
        torch.testing.assert_close(run.model.state_dict(), local.state_dict())

    with pytest.raises(idlemesh.InvalidInput, match="accumulation_steps must be"):
        idlemesh.sweep(setup, [{"lr": 0.1}, {"lr": 0.1, "accumulation_steps": 0}], **shared)
    with pytest.raises(idlemesh.InvalidInput, match="same parameters"):
        idlemesh.sweep(dict, [{}, {}], **setup(0.1), **shared)
    with pytest.raises(idlemesh.InvalidInput, match="loss_fn"):
        idlemesh.sweep(setup, configurations)
    assert idlemesh.jobs(limit=1)[0].id == runs[1].id


@pytest.mark.parametrize("kind", [torch.optim.Adam, long_case(torch.optim.AdamW)])
@pytest.mark.usefixtures("unquoted")
def test_adam_with_groups_schedule_clipping_and_validation(kind):
    model = nn.Sequential(nn.Linear(20, 32), nn.BatchNorm1d(32), nn.GELU(), nn.Linear(32, 4))
    model[0].bias.requires_grad_(False)
    local = copy.deepcopy(model)
    batches = [(torch.randn(n, 20), torch.randint(4, (n,))) for n in (8, 8, 5)]

    def setup(m):
        groups = [{"params": m[:3].parameters()}, {"params": m[3].parameters(), "lr": 0.03, "weight_decay": 0}]
        optimizer = kind(groups, 0.01, weight_decay=0.1)
        return optimizer, torch.optim.lr_scheduler.StepLR(optimizer, 2, 0.5)

    (optimizer, scheduler), (local_optimizer, local_scheduler) = setup(model), setup(local)
    for _ in range(2):
        submitted = idlemesh.train(
            model,
            classify,
            optimizer,
            batches,
            epochs=2,
            scheduler=scheduler,
            clip_grad_norm=0.5,
            validation=batches[:2],
        )
        run = idlemesh.Run(submitted.id, model, optimizer)
        run.wait()
        run.wait()
        losses, validation = [], []
        for _ in range(2):
            losses += train_locally(local.train(), classify, local_optimizer, batches, local_scheduler, 0.5)
            validation.append(sum(classify(local.eval(), batch).item() for batch in batches[:2]) / 2)
        assert run.losses == pytest.approx(losses, rel=1e-4)
        assert run.validation_losses == pytest.approx(validation, rel=1e-4)
        torch.testing.assert_close(model.state_dict(), local.state_dict(), rtol=1e-3, atol=1e-5)
        torch.testing.assert_close(optimizer.state_dict(), local_optimizer.state_dict(), rtol=1e-3, atol=1e-5)
    assert model.training


@pytest.mark.usefixtures("unquoted")
def test_dropout_is_seeded_and_differs_between_steps():
    def losses(seed):
        model = nn.Sequential(nn.Linear(1, 1), nn.Dropout(0.25))
        nn.init.ones_(model[0].weight), nn.init.zeros_(model[0].bias)
        optimizer = torch.optim.SGD(model.parameters(), 0)
        run = idlemesh.train(model, lambda m, x: m(x).mean(), optimizer, [torch.ones(40_000, 1)] * 3, seed=seed)
        run.wait()
        return run.losses

    first = losses(1)
    assert first == pytest.approx([1, 1, 1], abs=0.02) and len(set(first)) == 3
    assert losses(1) == first != losses(2)


@pytest.mark.usefixtures("unquoted")
def test_limits_are_named_with_the_source_line_before_any_upload():
    model, before = nn.Linear(4, 4), len(idlemesh.jobs(limit=1000))
    optimizer = torch.optim.SGD(model.parameters(), 0.1)
    scheduler = torch.optim.lr_scheduler.StepLR(optimizer, 1, 0.5)

    def branches(m, x):
        return m(x).sum() if m(x).sum() > 0 else m(x).mean()

    def transforms(m, x):
        return m(x).sum() + torch.linalg.det(x)

    def late(m, x):
        return m(x).sum() if len(x) == 4 else branches(m, x)

    for loss_fn, message in [
        (branches, r"(?s)depends on a tensor's value.*test_train.py, line \d+: return m\(x\).sum\(\) if m"),
        (transforms, r"(?s)lacks the operator aten._linalg_det.*test_train.py, line \d+: .*linalg.det"),
        (late, "depends on a tensor's value"),
    ]:
        with pytest.raises(idlemesh.Unsupported, match=message):
            idlemesh.train(model, loss_fn, optimizer, [torch.ones(4, 4), torch.ones(2, 4)], scheduler=scheduler)
    with pytest.raises(idlemesh.InvalidInput, match="one optimizer, not a list; use idlemesh.loop"):
        idlemesh.train(model, branches, [optimizer], [torch.ones(4, 4)])
    with pytest.raises(idlemesh.InvalidInput, match="no validation batches in epoch 2"):
        idlemesh.train(model, late, optimizer, [torch.ones(4, 4)], epochs=2, validation=iter([torch.ones(4, 4)]))
    assert len(idlemesh.jobs(limit=1000)) == before and optimizer.param_groups[0]["lr"] == 0.1


class Centred(nn.Linear):
    def __init__(self):
        super().__init__(4, 1)
        self.register_buffer("mean", torch.zeros(4))

    def forward(self, x):
        self.mean = 0.5 * self.mean + 0.5 * x.mean(0)
        return super().forward(x - self.mean)


@pytest.mark.usefixtures("unquoted")
def test_buffer_that_is_assigned_anew_is_state():
    model, batches = Centred(), [torch.randn(3, 4) for _ in range(3)]
    local = copy.deepcopy(model)
    idlemesh.train(model, lambda m, x: m(x).sum(), torch.optim.SGD(model.parameters(), 0.1), batches).wait()
    train_locally(local, lambda m, x: m(x).sum(), torch.optim.SGD(local.parameters(), 0.1), batches)
    torch.testing.assert_close(model.state_dict(), local.state_dict())


def test_saved_references_hooks_and_batches_that_reach_different_parameters():
    batches = [(i, torch.randn(4, 4)) for i in (0, 1, 1, 0, 2, 2, 2, 0, 2, 2)]

    def outcome(train):
        torch.manual_seed(1)
        model = nn.Sequential(nn.Linear(4, 4), nn.Linear(4, 4))
        weight = model[0].weight
        weight.register_hook(lambda gradient: gradient.clamp(min=0.1))

        def loss_fn(m, batch):
            part, x = batch
            return (m if part == 2 else m[part])(x).square().mean() + weight.abs().sum()

        optimizer = torch.optim.Adam(model.parameters(), 0.1)
        return train(model, loss_fn, optimizer, batches), model.state_dict(), optimizer.state_dict()["state"]

    torch.testing.assert_close(outcome(train_on_mesh), outcome(train_locally), rtol=1e-4, atol=1e-5)


def test_failed_run_sets_the_schedule_back():
    model = nn.Sequential(nn.Embedding(4, 1024), nn.Linear(1024, 1024))
    optimizer = torch.optim.SGD(model.parameters(), 0.1)
    scheduler = torch.optim.lr_scheduler.StepLR(optimizer, 1, 0.5)

    def train(batches):
        return idlemesh.train(model, lambda m, x: m(x).mean(), optimizer, batches, scheduler=scheduler)

    with pytest.raises(idlemesh.InvalidInput, match="out of range"):
        train([torch.tensor([0]), torch.tensor([9])])
    assert optimizer.param_groups[0]["lr"] == 0.1 and scheduler.last_epoch == 0

    run = train([torch.zeros(8192, dtype=torch.long)] * 100)  # These 5 TFLOP cannot finish before the cancellation.
    run.cancel()
    with pytest.raises(idlemesh.JobFailed):
        run.wait()
    assert optimizer.param_groups[0]["lr"] == 0.1 and scheduler.last_epoch == 0


def test_validation_is_the_mean_over_all_samples():
    model = nn.Linear(1, 1, bias=False)
    nn.init.ones_(model.weight)
    rows = torch.arange(67.0)[:, None]
    validation = list(rows.split([32, 7, 1, 13, 5, 9]))
    optimizer = torch.optim.SGD(model.parameters(), 1e-9)

    def loss(model, x):
        return model(x).square().mean()

    run = idlemesh.train(model, loss, optimizer, [torch.ones(4, 1)], validation=validation, keep="min val_loss")
    run.wait()
    assert list(run.metrics) == ["loss", "val_loss"] and run.load("min val_loss") == 1
    assert run.validation_losses == pytest.approx([rows.square().mean().item()], rel=1e-5)
