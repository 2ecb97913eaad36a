"""Trains 40 random architectures for two steps with idlemesh.train, and compares them with eager PyTorch.

A name is drawn again if its small model cannot be built, or fails or is random in eager PyTorch. The exit code is 1 if
a model neither trains correctly nor is refused with a source line. It needs timm, transformers 5 and diffusers, and
starts a mesh of its own.
"""

# Any exception is an outcome of its model.
# ruff: noqa: BLE001

import argparse
import collections
import copy
import logging
import math
import random
import re
import sys
import time
import traceback
import warnings

import idlemesh
import torch
from architectures_sources import GROUPS
from eager import relative_error, train_locally
from opinfo_cases import classify, leaves
from processes import temporary_mesh

STEPS = 2
STEP_NORM = 0.01  # of the first change of the parameters, which sets the learning rate
PERTURBATION = 1e-6
LIMITS = {"losses": 1e-3, "changes": 1e-2}


def loss_of(model, batch):
    output = model(**batch)
    if "labels" in batch:
        return output.loss
    return (leaves(output if isinstance(output, torch.Tensor) else output[0])[0] - 1).square().mean()


def train_on_mesh(model, loss_fn, optimizer, batches):
    run = idlemesh.train(model, loss_fn, optimizer, batches)
    run.wait(progress=False)
    return run.losses


def outcome(train, model, batches, rate):
    """Trains a copy, and returns its losses and the changes of its parameters."""
    own = copy.deepcopy(model)
    losses = train(own, loss_of, torch.optim.SGD(own.parameters(), rate), batches)
    return losses, [after - before for after, before in zip(own.parameters(), model.parameters())]


def differences(got, want):
    return {
        "losses": max(abs(a / b - 1) for a, b in zip(got[0], want[0], strict=True)),
        "changes": relative_error(got[1], want[1]),
    }


def prepare(build, key):
    """Returns a model's name, the model, its batches, a learning rate and eager's outcome. It raises if unfit."""
    torch.manual_seed(0)
    name, model, batch = build(key)
    for module in model.train().modules():
        if isinstance(module, torch.nn.Dropout):
            module.p = 0.0
        elif hasattr(module, "drop_prob"):
            module.drop_prob = 0.0
    for parameter in model.parameters():
        if parameter.dim() > 1 and not parameter.any():  # A router of zeros would leave the choice of experts to ties.
            torch.nn.init.normal_(parameter, std=0.02)
    batches = [batch() for _ in range(STEPS)]
    (first_loss,), gradients = outcome(train_locally, model, batches[:1], 1)
    rate = STEP_NORM / torch.cat([g.detach().flatten() for g in gradients]).norm().item()
    want = outcome(train_locally, model, batches, rate)
    if want[0][0] != first_loss or not all(map(math.isfinite, [rate, *want[0]])):
        raise ValueError("the loss is random or not finite")
    return name, model, batches, rate, want


def perturbed(model):
    """Returns a copy whose parameters differ by little more than their rounding."""
    own = copy.deepcopy(model)
    with torch.no_grad():
        for parameter in own.parameters():
            parameter.mul_(1 + PERTURBATION * torch.randn_like(parameter))
    return own


def judge(model, batches, rate, want, verbose):
    """Returns an outcome and its detail. A limit widens if eager's own result moves as far for a perturbed model."""
    try:
        errors = differences(outcome(train_on_mesh, model, batches, rate), want)
    except Exception as e:
        if verbose:
            traceback.print_exc()
        return classify(e)
    detail, limits = ", ".join(f"{key} {error:.0e}" for key, error in errors.items()), LIMITS
    if not all(errors[key] <= limit for key, limit in limits.items()):
        moved = [differences(outcome(train_locally, perturbed(model), batches, rate), want) for _ in range(3)]
        noise = {key: max(own[key] for own in moved) for key in limits}
        limits = {key: max(limit, 3 * noise[key]) for key, limit in limits.items()}
        detail += "; eager when perturbed: " + ", ".join(f"{key} {error:.0e}" for key, error in noise.items())
    return "trains" if all(errors[key] <= limit for key, limit in limits.items()) else "wrong", detail


def draw(group, seed, only, verbose):
    """Yields what prepare returns for a group's share of the models, or for all whose keys match only."""
    count, names, build = GROUPS[group]
    keys = sorted(names())
    random.Random(f"{seed} {group}").shuffle(keys)
    for key in keys:
        if only and not re.fullmatch(only, f"{group}/{key}"):
            continue
        try:
            prepared = prepare(build, key)
        except Exception as e:
            if verbose:
                print(f"left out {group}/{key}: {classify(e)[1][:150]}", flush=True)
            continue
        yield key, *prepared
        count -= 1
        if count == 0 and not only:
            return


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=0, help="selects the models")
    parser.add_argument("--groups", nargs="+", choices=GROUPS, default=GROUPS, help="draw only their shares")
    parser.add_argument("--only", help="instead of a draw, a regular expression for GROUP/KEY, such as audio/hubert")
    parser.add_argument("--list", action="store_true", help="only build the models, and train them in eager PyTorch")
    parser.add_argument("--verbose", action="store_true", help="print tracebacks, and why a name is left out")
    args = parser.parse_args()
    with temporary_mesh():
        return compare(args)


def compare(args):
    warnings.simplefilter("ignore")
    logging.disable(logging.CRITICAL)
    counts, started = collections.Counter(), time.monotonic()
    for group in args.groups:
        for key, name, *prepared in draw(group, args.seed, args.only, args.verbose):
            result, detail = ("listed", "") if args.list else judge(*prepared, args.verbose)
            counts[result] += 1
            print(f"{time.monotonic() - started:4.0f} s  {result:<9} {group}/{key} ({name}): {detail}", flush=True)
    print(f"seed {args.seed}: " + ", ".join(f"{count} {result}" for result, count in counts.most_common()))
    return int(bool(set(counts) - {"trains", "refused", "listed"}))


if __name__ == "__main__":
    sys.exit(main())
