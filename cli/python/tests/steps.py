"""Training steps as people write them. Each case returns a step, its state and a source of batches."""

import copy
import random

import numpy as np
import timm.optim
import timm.scheduler
import timm.utils
import torch
import torch.nn.functional as F
import torch.utils.checkpoint
from torch import nn


def points():
    return torch.randn(8, 6), torch.randint(3, (8,))


def network():
    return nn.Sequential(nn.Linear(6, 16), nn.Tanh(), nn.Linear(16, 3))


def plain_step(model, optimizer):
    def step(batch):
        optimizer.zero_grad()
        loss = F.cross_entropy(model(batch[0]), batch[1])
        loss.backward()
        optimizer.step()
        return {"loss": loss}

    return step


def gan():
    generator = nn.Sequential(nn.Linear(4, 16, bias=False), nn.BatchNorm1d(16), nn.SiLU(), nn.Linear(16, 6))
    critic = nn.Sequential(nn.Linear(6, 16), nn.SiLU(), nn.Linear(16, 1))
    for_generator, for_critic = (torch.optim.Adam(m.parameters(), 2e-3, (0.5, 0.999)) for m in (generator, critic))

    def step(batch):
        real, noise = batch
        critic.zero_grad()
        label = torch.full((len(real), 1), 1.0)
        on_real = F.binary_cross_entropy_with_logits(critic(real), label)
        on_real.backward()
        fake = generator(noise)
        label.fill_(0)
        on_fake = F.binary_cross_entropy_with_logits(critic(fake.detach()), label)
        on_fake.backward()
        for_critic.step()

        generator.zero_grad()
        label.fill_(1)
        fooled = F.binary_cross_entropy_with_logits(critic(fake), label)
        fooled.backward()
        for_generator.step()
        return {"critic": (on_real + on_fake).item(), "generator": fooled.item()}

    return step, [generator, critic, for_generator, for_critic], lambda: (torch.randn(8, 6) + 2, torch.randn(8, 4))


def recurrent():
    """Carries its hidden state in a Python variable, and updates its weights by hand."""
    embed, lstm, decode = nn.Embedding(20, 8), nn.LSTM(8, 8, 2), nn.Linear(8, 20)
    model = nn.ModuleList([embed, lstm, decode])
    hidden = torch.zeros(2, 3, 8), torch.zeros(2, 3, 8)

    def step(tokens):
        nonlocal hidden
        model.zero_grad()
        output, hidden = lstm(embed(tokens[:-1]), tuple(h.detach() for h in hidden))
        loss = F.cross_entropy(decode(output).flatten(0, 1), tokens[1:].flatten())
        loss.backward()
        nn.utils.clip_grad_norm_(model.parameters(), 0.25)
        for p in model.parameters():
            p.data.add_(p.grad, alpha=-2.0)
        return {"loss": loss, "hidden": hidden[1].sum()}

    return step, [model], lambda: torch.randint(20, (5, 3))


class GPT(nn.Module):
    def __init__(self):
        super().__init__()
        self.embed, self.norm, self.qkv = nn.Embedding(30, 16), nn.LayerNorm(16), nn.Linear(16, 48, bias=False)
        self.mlp = nn.Sequential(nn.Linear(16, 32), nn.GELU(), nn.Linear(32, 16))
        self.head = nn.Linear(16, 30, bias=False)
        self.embed.weight = self.head.weight

    def forward(self, tokens, targets):
        x = self.embed(tokens)
        q, k, v = (part.unflatten(2, (2, 8)).transpose(1, 2) for part in self.qkv(self.norm(x)).split(16, 2))
        x = x + F.scaled_dot_product_attention(q, k, v, is_causal=True).transpose(1, 2).flatten(2)
        return F.cross_entropy(self.head(x + self.mlp(x)).flatten(0, 1), targets.flatten())


def nano_gpt(mixed=True):
    """Sets its learning rate from a counter, and accumulates gradients under autocast with a GradScaler."""
    model = GPT()
    compiled = torch.compile(model) if mixed else model
    optimizer = torch.optim.AdamW(model.parameters(), 1e-2, (0.9, 0.95), weight_decay=0.1)
    scaler = torch.amp.GradScaler("cpu", enabled=mixed)
    progress = {"iteration": 0}

    def step(batch):
        rate = 1e-2 * min(1.0, (progress["iteration"] + 1) / 5) * 0.95 ** progress["iteration"]
        for group in optimizer.param_groups:
            group["lr"] = rate
        for tokens in batch.to("cuda" if mixed else "cpu", non_blocking=True):
            with torch.autocast("cpu", torch.bfloat16, enabled=mixed):
                loss = compiled(tokens[:, :-1], tokens[:, 1:]) / len(batch)
            scaler.scale(loss).backward()
        scaler.unscale_(optimizer)
        nn.utils.clip_grad_norm_(model.parameters(), 1.0)
        scaler.step(optimizer)
        scaler.update()
        optimizer.zero_grad(set_to_none=True)
        progress["iteration"] += 1
        return {"loss": loss.item() * len(batch), "lr": rate}

    return step, [model, optimizer, progress], lambda: torch.randint(30, (2, 3, 9))


def timm_recipe():
    """Has Lamb, a moving average with warm-up, a schedule by the number of updates, and mixup."""
    model = nn.Sequential(nn.Linear(6, 16, bias=False), nn.BatchNorm1d(16), nn.SiLU(), nn.Linear(16, 3))
    optimizer = timm.optim.Lamb(model.parameters(), 0.01)
    scheduler = timm.scheduler.CosineLRScheduler(optimizer, 20, warmup_t=3, warmup_lr_init=1e-3, t_in_epochs=False)
    ema, updates = timm.utils.ModelEmaV3(model, 0.9, use_warmup=True), 0
    generator = np.random.default_rng(0)

    def step(batch):
        nonlocal updates
        share, order = float(generator.beta(0.8, 0.8)), torch.from_numpy(generator.permutation(8))
        logits = model(share * batch[0] + (1 - share) * batch[0][order])
        loss = share * F.cross_entropy(logits, batch[1]) + (1 - share) * F.cross_entropy(logits, batch[1][order])
        optimizer.zero_grad()
        loss.backward()
        optimizer.step()
        updates += 1
        ema.update(model, step=updates)
        scheduler.step_update(updates)
        return {"loss": loss}

    return step, [model, optimizer, scheduler, ema], points


def moving_average():
    """Reads the weights from before and after a fused update."""
    model = network()
    average = copy.deepcopy(model).requires_grad_(False)
    optimizer = torch.optim.SGD(model.parameters(), 0.1, momentum=0.9, nesterov=True, weight_decay=0.01)
    scheduler, seen = torch.optim.lr_scheduler.OneCycleLR(optimizer, 0.1, 30), torch.zeros((), dtype=torch.long)
    train = plain_step(model, optimizer)

    def step(batch):
        before = model[0].weight.detach().clone()
        metrics = train(batch)
        scheduler.step()
        seen.add_(len(batch[0]))
        with torch.no_grad():
            torch._foreach_lerp_(list(average.parameters()), list(model.parameters()), 0.1)
        return metrics | {"moved": (model[0].weight - before).norm()}

    return step, [model, optimizer, scheduler, average, seen], points


def accumulation():
    """Updates in every third step, and takes a branch at random."""
    model, count, coin = network(), 0, random.Random(1)
    optimizer = torch.optim.AdamW(model.parameters(), 0.01)

    def step(batch):
        nonlocal count
        x = batch[0].flip(1) if coin.random() < 0.5 else batch[0]
        loss = F.cross_entropy(model(x), batch[1])
        loss.backward()
        count += 1
        if count % 3 == 0:
            optimizer.step()
            optimizer.zero_grad()
        return loss

    return step, [model, optimizer], points


def logged_rate():
    """Reads its scheduler, whose rate stays the same for the first steps."""
    model = network()
    optimizer = torch.optim.Adam(model.parameters(), 0.01)
    scheduler, train = torch.optim.lr_scheduler.StepLR(optimizer, 8, 0.5), plain_step(model, optimizer)

    def step(batch):
        metrics = train(batch)
        scheduler.step()
        return metrics | {"lr": scheduler.get_last_lr()[0]}

    return step, [model, optimizer, scheduler], points


def accelerate():
    from accelerate import Accelerator

    accelerator, own = Accelerator(cpu=True, gradient_accumulation_steps=2), network()
    inner = torch.optim.AdamW(own.parameters(), 0.01)
    model, optimizer, scheduler = accelerator.prepare(own, inner, torch.optim.lr_scheduler.LinearLR(inner))

    def step(batch):
        with accelerator.accumulate(model):
            loss = F.cross_entropy(model(batch[0]), batch[1])
            accelerator.backward(loss)
            if accelerator.sync_gradients:
                accelerator.clip_grad_norm_(model.parameters(), 0.5)
            optimizer.step()
            scheduler.step()
            optimizer.zero_grad()
        return {"loss": loss}

    return step, [model, optimizer, scheduler], points


def optimizers():
    """Trains one model with each optimizer of torch.optim that takes dense gradients and no closure, and more."""
    others = ("Optimizer", "SparseAdam", "LBFGS", "Adafactor")
    kinds = {name: kind for name, kind in vars(torch.optim).items() if isinstance(kind, type) and name not in others}
    kinds["AMSGrad"] = lambda parameters, lr: torch.optim.AdamW(parameters, lr, amsgrad=True, foreach=True)
    kinds["dampened"] = lambda parameters, lr: torch.optim.SGD(parameters, lr, 0.9, 0.1, maximize=True)
    kinds |= {name: getattr(timm.optim, name) for name in ("Lamb", "Adan", "Adopt")}
    kinds.pop("Muon", None)
    assert len(kinds) >= 16
    models = {name: network() for name in kinds}
    own = {name: kind(models[name].parameters(), lr=0.01) for name, kind in kinds.items()}
    schedulers = [torch.optim.lr_scheduler.CosineAnnealingLR(optimizer, 30) for optimizer in own.values()]
    steps = {name: plain_step(models[name], own[name]) for name in kinds}

    def step(batch):
        losses = {name: step(batch)["loss"] for name, step in steps.items()}
        for scheduler in schedulers:
            scheduler.step()
        return losses

    return step, [*models.values(), *own.values(), *schedulers], points


def muon():
    model = nn.Sequential(nn.Linear(6, 16, bias=False), nn.Tanh(), nn.Linear(16, 3, bias=False))
    optimizer = torch.optim.Muon(model.parameters(), 0.01)
    return plain_step(model, optimizer), [model, optimizer], points


def diverging_groups():
    """Has a traced optimizer whose groups, and whose rate and weight decay, are equal only in the first steps."""
    model = nn.Sequential(nn.Linear(6, 6), nn.Tanh(), nn.Linear(6, 6), nn.Tanh(), nn.Linear(6, 3))
    groups = [{"params": model[:2].parameters()}, {"params": model[2:].parameters()}]
    optimizer = torch.optim.RAdam(groups, 0.01, weight_decay=0.01)
    scheduler = torch.optim.lr_scheduler.LambdaLR(optimizer, [lambda i: 1 + (i > 10), lambda i: 1 + 2 * (i > 15)])
    train = plain_step(model, optimizer)

    def step(batch):
        metrics = train(batch)
        scheduler.step()
        return metrics

    return step, [model, optimizer, scheduler], points


def collected_numbers():
    """Makes tensors from lists of numbers, copies a buffer, and counts in an attribute with the name step."""
    model = nn.Sequential(nn.Linear(6, 3, bias=False), nn.BatchNorm1d(3))
    model.step, optimizer = 0, torch.optim.SGD(model.parameters(), 0.1)
    state, train = {"model": model, "optimizer": optimizer, "total": torch.zeros(())}, plain_step(model, optimizer)

    def step(batch):
        loss, mean = train(batch)["loss"], copy.deepcopy(model[1].running_mean)
        norms = torch.tensor([[p.norm().item(), 1] for p in model.parameters()])
        model.step += 1
        state["total"] = state["total"] + loss.detach() * (model.step > 10)
        return {"norms": norms.sum(), "mean": mean.sum()}

    return step, state, points
