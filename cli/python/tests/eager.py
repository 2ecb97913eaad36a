"""Trains in eager PyTorch, and compares the mesh with that."""

import copy

import idlemesh
import torch
from idlemesh._base.tree import flatten
from torch import nn


def train_locally(model, loss_fn, optimizer, batches, scheduler=None, clip=None, accumulation=1):
    losses = []
    for start in range(0, len(batches), accumulation):
        optimizer.zero_grad()
        for batch in (group := batches[start : start + accumulation]):
            loss = loss_fn(model, batch)
            (loss / len(group)).backward()
            losses.append(loss.item())
        if clip:
            nn.utils.clip_grad_norm_(model.parameters(), clip)
        optimizer.step()
        if scheduler:
            scheduler.step()
    return losses


def train_on_mesh(model, loss_fn, optimizer, batches):
    run = idlemesh.train(model, loss_fn, optimizer, batches)
    assert billed_flop(run.wait()) == run.quote.kernel_flop
    return run.losses


def billed_flop(status):
    return sum(task["receipt"]["usage"]["flop"] for task in status["tasks"])


def relative_error(got, want):
    got, want = (torch.cat([t.detach().flatten().double() for t in tensors]) for tensors in (got, want))
    return float((got - want).norm() / want.norm())


def outcome(train, model, loss_fn, batches, rate):
    """Returns the first gradients, which are the momentum after one step, the losses and the final state."""
    sgd = torch.optim.SGD(model.parameters(), rate, momentum=0.9)
    losses = train(model, loss_fn, sgd, batches[:1])
    gradients = [sgd.state[p]["momentum_buffer"].clone() for p in model.parameters() if p in sgd.state]
    losses += train(model, loss_fn, sgd, batches[1:])
    return gradients, losses, model.state_dict().values()


def differences(got, want):
    return {
        "gradients": relative_error(got[0], want[0]),
        "losses": max(abs(a / b - 1) for a, b in zip(got[1], want[1], strict=True)),
        "state": relative_error(got[2], want[2]),
    }


def to_float64(batch):
    tensors, structure = flatten(batch)
    return structure.fill([t.double() if t.is_floating_point() else t for t in tensors])


WIDEST_LIMIT = 0.05


def assert_training_follows_pytorch(model, loss_fn, batch, rate=0.02, **wider):
    """Compares 20 steps. A limit widens to the difference between PyTorch's own float32 and float64 runs.

    It stops at WIDEST_LIMIT, because a wrong operator could hide in a task that amplifies rounding more than that.
    """
    batches, limits = [batch() for _ in range(20)], {"gradients": 1e-4, "losses": 1e-3, "state": 1e-3}
    got = outcome(train_on_mesh, copy.deepcopy(model.train()), loss_fn, batches, rate)
    want = outcome(train_locally, copy.deepcopy(model), loss_fn, batches, rate)
    print("mesh against float32:", errors := differences(got, want))
    if any(errors[name] > limit for name, limit in limits.items()):
        precise = outcome(train_locally, model.double(), loss_fn, [to_float64(b) for b in batches], rate)
        print("mesh against float64:", differences(got, precise))
        print("float32 against float64:", own := differences(want, precise))
        limits = {name: max(limit, min(own[name], WIDEST_LIMIT), wider.get(name, 0)) for name, limit in limits.items()}
    assert all(errors[name] <= limit for name, limit in limits.items()), (errors, limits)
