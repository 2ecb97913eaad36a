import copy

import idlemesh
import peft
import pytest
import torch
import torch.nn.functional as F
import torch.utils.checkpoint
import transformers as T
from torch import nn


def classify(model, batch):
    return F.cross_entropy(model(batch[0]), batch[1])


def own_loss(model, batch):
    return model(**batch).loss


def images(size, classes=4):
    return lambda: (torch.randn(4, 3, size, size), torch.randint(classes, (4,)))


def text(labels):
    def batch():
        ids, mask = torch.randint(1, 100, (3, 12)), torch.ones(3, 12, dtype=torch.long)
        mask[1, 7:] = 0
        return {"input_ids": ids, "attention_mask": mask, "labels": labels(ids, mask)}

    return batch


def mlp():
    model = nn.Sequential(nn.Linear(20, 32), nn.ReLU(), nn.Linear(32, 32), nn.Tanh(), nn.Linear(32, 4))
    weights = torch.tensor([1.0, 2.0, 0.5, 1.0])
    return (
        model,
        lambda m, b: F.cross_entropy(m(b[0]), b[1], weights, label_smoothing=0.1),
        lambda: (torch.randn(8, 20), torch.randint(4, (8,))),
    )


def resnet():
    config = T.ResNetConfig(embedding_size=8, hidden_sizes=[8, 16], depths=[1, 1], layer_type="basic", num_labels=4)
    return T.ResNetForImageClassification(config), lambda m, b: m(b[0], labels=b[1]).loss, images(32)


def vit():
    config = T.ViTConfig(32, 2, 2, 64, image_size=16, patch_size=8, num_labels=4)
    return T.ViTForImageClassification(config), lambda m, b: m(b[0], labels=b[1]).loss, images(16)


def distilbert():
    config = T.DistilBertConfig(100, n_layers=2, n_heads=2, dim=32, hidden_dim=64)
    config.dropout = config.attention_dropout = config.seq_classif_dropout = 0
    return T.DistilBertForSequenceClassification(config), own_loss, text(lambda ids, mask: ids[:, 0] % 2)


def gpt2_lora():
    config = T.GPT2Config(100, 32, 32, 2, 2, resid_pdrop=0, embd_pdrop=0, attn_pdrop=0, use_cache=False)
    lora = peft.LoraConfig(r=4, target_modules=["c_attn"], fan_in_fan_out=True, init_lora_weights=False)
    model = peft.get_peft_model(T.GPT2LMHeadModel(config), lora)
    return model, own_loss, text(lambda ids, mask: ids.masked_fill(mask == 0, -100))


def llama():
    config = T.LlamaConfig(100, 32, 64, 2, 2, 1, tie_word_embeddings=True, use_cache=False)
    return T.LlamaForCausalLM(config), own_loss, text(lambda ids, mask: ids)


class Forecaster(nn.Module):
    def __init__(self):
        super().__init__()
        self.lstm, self.out = nn.LSTM(8, 16, batch_first=True), nn.Linear(16, 1)

    def forward(self, x):
        return self.out(self.lstm(x)[0][:, -1])


def lstm():
    return Forecaster(), lambda m, b: F.mse_loss(m(b[0]), b[1]), lambda: (torch.randn(4, 5, 8), torch.randn(4, 1))


def autoencoder():
    model = nn.Sequential(
        nn.Conv2d(3, 8, 3, padding=1),
        nn.GroupNorm(2, 8),
        nn.SiLU(),
        nn.AvgPool2d(3, 2, 1),
        nn.Conv2d(8, 8, 3, 2, 1, groups=2),
        nn.LeakyReLU(),
        nn.Upsample(scale_factor=2),
        nn.ConvTranspose2d(8, 3, 3, 2, 1, output_padding=1),
        nn.Sigmoid(),
    )
    return model, lambda m, b: F.smooth_l1_loss(m(b[0]), b[0]), images(12)


def train_locally(model, loss_fn, optimizer, batches, scheduler=None, clip=None):
    losses = []
    for batch in batches:
        optimizer.zero_grad()
        loss = loss_fn(model, batch)
        loss.backward()
        if clip:
            nn.utils.clip_grad_norm_(model.parameters(), clip)
        optimizer.step()
        if scheduler:
            scheduler.step()
        losses.append(loss.item())
    return losses


def relative_error(got, want):
    got, want = (torch.cat([t.detach().flatten().double() for t in tensors]) for tensors in (got, want))
    return float((got - want).norm() / want.norm())


@pytest.mark.parametrize("case", [mlp, resnet, vit, distilbert, gpt2_lora, llama, lstm, autoencoder])
def test_training_follows_pytorch(case):
    model, loss_fn, batch = case()
    local, batches = copy.deepcopy(model.train()), [batch() for _ in range(20)]
    remote_sgd, local_sgd = (torch.optim.SGD(m.parameters(), 0.02, momentum=0.9) for m in (model, local))

    # After one step, the momentum is the gradient. The second run continues from that state.
    first = idlemesh.train(model, loss_fn, remote_sgd, batches[:1])
    first.wait()
    want = train_locally(local, loss_fn, local_sgd, batches[:1])
    pairs = [(p, q) for p, q in zip(model.parameters(), local.parameters()) if q.grad is not None]
    assert len(remote_sgd.state) == len(pairs)
    assert relative_error([remote_sgd.state[p]["momentum_buffer"] for p, _ in pairs], [q.grad for _, q in pairs]) < 1e-4

    rest = idlemesh.train(model, loss_fn, remote_sgd, batches[1:])
    status = rest.wait()
    want += train_locally(local, loss_fn, local_sgd, batches[1:])
    assert first.losses + rest.losses == pytest.approx(want, rel=1e-3)
    assert relative_error(model.state_dict().values(), local.state_dict().values()) < 1e-3
    assert rest.quote.kernel_flop == status["tasks"][0]["receipt"]["usage"]["flop"]


@pytest.mark.parametrize("kind", [torch.optim.Adam, torch.optim.AdamW])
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


def test_limits_are_named_with_the_source_line_before_any_upload():
    model, before = nn.Linear(4, 4), len(idlemesh.jobs(limit=1000))
    optimizer = torch.optim.SGD(model.parameters(), 0.1)
    scheduler = torch.optim.lr_scheduler.StepLR(optimizer, 1, 0.5)

    def branches(m, x):
        return m(x).sum() if x.sum() > 0 else m(x).mean()

    def transforms(m, x):
        return m(x).sum() + torch.linalg.det(x)

    def late(m, x):
        return m(x).sum() if len(x) == 4 else branches(m, x)

    for loss_fn, message in [
        (branches, r"(?s)depends on a tensor's value.*test_train.py, line \d+: return m\(x\).sum\(\) if x.sum"),
        (transforms, r"(?s)lacks the operator aten._linalg_det.*test_train.py, line \d+: .*linalg.det"),
        (late, "depends on a tensor's value"),
    ]:
        with pytest.raises(idlemesh.Unsupported, match=message):
            idlemesh.train(model, loss_fn, optimizer, [torch.ones(4, 4), torch.ones(2, 4)], scheduler=scheduler)
    with pytest.raises(idlemesh.Unsupported, match="not RMSprop"):
        idlemesh.train(model, branches, torch.optim.RMSprop(model.parameters()), [torch.ones(4, 4)])
    assert len(idlemesh.jobs(limit=1000)) == before and optimizer.param_groups[0]["lr"] == 0.1


class Centred(nn.Linear):
    def __init__(self):
        super().__init__(4, 1)
        self.register_buffer("mean", torch.zeros(4))

    def forward(self, x):
        self.mean = 0.5 * self.mean + 0.5 * x.mean(0)
        return super().forward(x - self.mean)


def test_buffer_that_is_assigned_anew_is_state():
    model, batches = Centred(), [torch.randn(3, 4) for _ in range(3)]
    local = copy.deepcopy(model)
    idlemesh.train(model, lambda m, x: m(x).sum(), torch.optim.SGD(model.parameters(), 0.1), batches).wait()
    train_locally(local, lambda m, x: m(x).sum(), torch.optim.SGD(local.parameters(), 0.1), batches)
    torch.testing.assert_close(model.state_dict(), local.state_dict())


def test_what_a_trace_would_get_wrong_is_refused():
    model = nn.Sequential(nn.Linear(4, 4), nn.Dropout(0.5), nn.Linear(4, 4))
    weight, x = model[0].weight, torch.ones(4, 4)

    def refused(message, loss_fn, batches=(x,), **options):
        with pytest.raises(idlemesh.InvalidInput, match=message):
            idlemesh.train(model, loss_fn, torch.optim.Adam(model.parameters()), batches, **options)

    refused("saved reference", lambda m, x: m(x).sum() + weight.abs().sum())
    refused("checkpointing", lambda m, x: torch.utils.checkpoint.checkpoint(m, x, use_reentrant=False).sum())
    refused("same parameters", lambda m, b: m[b[0]](b[1]).sum(), [(0, x), (2, x)])
    refused("no validation batches in epoch 2", lambda m, x: m(x).sum(), epochs=2, validation=iter([x]))
    weight.register_hook(lambda gradient: gradient * 0)
    refused("gradient hooks of 0.weight", lambda m, x: m(x).sum())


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
