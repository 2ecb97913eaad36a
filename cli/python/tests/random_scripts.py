"""Draws whole training scripts, runs each eagerly and under python -m idlemesh, and compares what they record.

A script has one of four loops and one of six models, and names the GPU or the CPU. The eager run's GPU is that of
second_device.py. The callbacks and hooks read and change weights, gradients, the optimizer's state, rates and files at
random points. They also move tensors in both directions, keep and change aliases, round to 16 bits, set seeds and start
processes. Each script runs on the mesh a second time, with its model, callbacks and hooks as an installed package.

The command starts a mesh of its own. Its exit code is 1 if a script is neither right nor refused, or if more
than 3 % are refused.
"""

import argparse
import collections
import os
import random
import secrets
import string
import sys
import tempfile
import textwrap
from pathlib import Path

from launching import differences, run_on_mesh, run_on_second_device
from processes import temporary_mesh
from script_actions import CHANGES, HOOKS, READS, WRITES
from script_borders import BORDER_READS, BORDER_WRITES, CHILDREN
from script_loops import EVENTS, LOOPS
from script_models import CLASSIFIER, MODELS

VERDICTS = ("right", "wrong", "refused", "not on the mesh", "crashed", "fails locally")
MAX_REFUSED = 0.03
REFUSAL_CODE = 2

_HEAD = """\
import collections, copy, glob, json, multiprocessing, os, subprocess, sys
import accelerate
import numpy as np
import safetensors.torch
import torch
import torch.nn.functional as F
from torch import nn
from torch.utils.data import DataLoader

torch.manual_seed($seed)
device = "cuda" if $uses_gpu and torch.cuda.is_available() else "cpu"
result, kept, stops, memory, counts = [], [], [], {}, collections.Counter()

def plain(x):
    if isinstance(x, dict):
        return {str(name): plain(item) for name, item in x.items()}
    if isinstance(x, (list, tuple)):
        return [plain(item) for item in x]
    return x.tolist() if hasattr(x, "tolist") else x

def record(name, value):
    result.append({name: plain(value)})

def parameter(model, index):
    parameters = list(model.parameters())
    return parameters[index % len(parameters)]

def constants(p):
    # These numbers have the same bits in both runs, but follow from a parameter.
    return torch.linspace(0.1, 7, 9).to(p.device) + 0 * p.detach().sum()
"""

_END_OF_HELPERS = "\n# The helpers end here.\n"

_TAIL = """
record("events", counts)
record("kept", kept)
record("weights", model.state_dict())
record("optimizer", optimizer.state_dict()["state"])
record("files", sorted(glob.glob("**", recursive=True)))
with open("result.json", "w") as file:
    json.dump(result, file)
"""

# A large epsilon keeps the adaptive optimizers from amplifying the gradients that are pure rounding.
_CHOICES = {
    "optimizer": (
        "SGD(parameters, 0.05)",
        "SGD(parameters, 0.03, momentum=0.9, nesterov=True, weight_decay=0.01)",
        "Adam(parameters, 0.01, eps=1e-4)",
        "Adam(parameters, 0.01, eps=1e-4, amsgrad=True, foreach=True)",
        "AdamW(parameters, 0.01, eps=1e-4)",
        "AdamW(parameters, 0.01, eps=1e-4, fused=True)",
        "RMSprop(parameters, 0.003, eps=0.03, momentum=0.5)",
        "Adagrad(parameters, 0.02, eps=1e-3)",
        "NAdam(parameters, 0.01, eps=1e-4)",
    ),
    "parameters": ("model.parameters()", '[{"params": matrices}, {"params": others, "weight_decay": 0.0}]'),
    "scheduler": (
        "ConstantLR(optimizer, 1.0)",
        "StepLR(optimizer, 2, 0.7)",
        "CosineAnnealingLR(optimizer, 20)",
        "LambdaLR(optimizer, lambda step: min(1, (step + 1) / 3))",
        "OneCycleLR(optimizer, 0.01, total_steps=20, cycle_momentum=False)",
    ),
    "schedule_name": ("linear", "cosine", "constant"),
    "loss": (
        "F.cross_entropy(logits, labels)",
        "F.cross_entropy(logits, labels, label_smoothing=0.1)",
        "F.nll_loss(logits.log_softmax(1), labels)",
        "F.mse_loss(logits, F.one_hot(labels, 3).float())",
        "F.binary_cross_entropy_with_logits(logits[:, 0], (labels > 0).float())",
    ),
    "activation": ("ReLU", "GELU", "Tanh", "SiLU"),
    "image_norm": ("BatchNorm2d(4, eps=0.01)", "GroupNorm(2, 4, eps=0.01)", "Identity()"),
    "pool": ("max_pool2d", "avg_pool2d"),
    "recurrent": ("LSTM", "LSTM", "GRU"),
    "attention": ("sdpa", "eager"),
    "uses_gpu": (True, True, False),
    "move": ("model.to(device)", 'model.cuda() if device == "cuda" else model'),
    "read": ("item", "detach"),
    "no_grad": ("no_grad", "inference_mode"),
    "rows": (18, 22, 24),
    "epochs": (1, 2, 2, 3),
    "accumulation": (1, 1, 2, 3),
    "clip": (0, 0.5, 1.0),
    "logging_steps": (1, 2, 3),
    "manual": (False, False, True),
    **dict.fromkeys(("amp", "shuffle", "set_to_none", "saves", "restores", "own_optimizer"), (False, True)),
}


def draw(seed):
    """Returns a script's description and its source. Consecutive seeds take turns with the loops."""
    rng = random.Random(seed)
    loop = list(LOOPS)[seed % len(LOOPS)]
    model = rng.choice(list(MODELS))
    settings = {name: rng.choice(values) for name, values in _CHOICES.items()}
    parts = _HEAD, MODELS[model], CLASSIFIER, _callbacks(rng), _hooks(rng), _END_OF_HELPERS, LOOPS[loop], _TAIL
    return f"{loop}, {model}", string.Template("".join(parts)).substitute(settings, seed=seed, loop=loop)


def _callbacks(rng):
    source = "\ndef at(event, model, optimizer):\n    counts[event] += 1\n"
    for i in range(rng.randint(3, 9)):
        event = rng.choice(EVENTS)
        kinds = [READS, CHANGES, BORDER_READS]
        if event != "before_backward":
            kinds += [WRITES, BORDER_WRITES]
        if event == "begin":  # A process is too slow to start in every step.
            kinds.append(CHILDREN)
        period = 1 if event == "begin" else rng.randint(1, 3)
        source += f'    if event == "{event}" and counts[event] % {period} == {rng.randrange(period)}:\n'
        source += textwrap.indent(_action(rng, rng.choice(kinds), f"callback-{i}"), " " * 8)
    return source


def _hooks(rng):
    kinds = HOOKS, HOOKS, BORDER_READS, BORDER_WRITES
    return "\n" + "".join(_action(rng, rng.choice(kinds), f"hook-{i}") for i in range(rng.randint(0, 2)))


def _action(rng, actions, name):
    action = textwrap.dedent(rng.choice(actions)).strip().replace("$name", name)
    return f"p = parameter(model, {rng.randrange(100)})\n{action}\n"


def judge(source, directory):
    """Returns one of VERDICTS, and its reason."""
    want = run_on_second_device(directory / "local", source)
    if want.code:
        return "fails locally", want.stderr
    verdict, reason = _judge_on_mesh(source, directory / "mesh", want)
    if verdict != "right":
        return verdict, reason
    verdict, reason = _judge_on_mesh(_installed(source, directory / "site-packages"), directory / "installed", want)
    return verdict, reason and f"{reason}\nThe helpers were an installed package."


def _installed(source, packages):
    """Installs a script's helpers as a package, and returns the rest of the script."""
    helpers, rest = source.split(_END_OF_HELPERS)
    packages.mkdir()
    (packages / "helpers.py").write_text(helpers)
    return f"import sys\nsys.path.append({str(packages)!r})\nfrom helpers import *\n{rest}"


def _judge_on_mesh(source, directory, want):
    got = run_on_mesh(directory, source, "--max-total=1", "--no-hub")
    if got.code:
        is_refused = got.code == REFUSAL_CODE and "Traceback" not in got.stderr
        return "refused" if is_refused else "crashed", got.stderr
    difference = next(differences(got.result, want.result), None)
    if difference is not None:
        return "wrong", difference
    if not got.summary["jobs"] or not got.summary["training_batches"]:
        return "not on the mesh", got.stderr
    return "right", ""


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("count", type=int, nargs="?", default=300, help="the number of scripts (default: 300)")
    parser.add_argument("--seed", type=int, help="the seed of the first script (default: a fresh one)")
    parser.add_argument("--show", action="store_true", help="print the first script, and run nothing")
    arguments = parser.parse_args()
    first = secrets.randbelow(10**9) if arguments.seed is None else arguments.seed
    if arguments.show:
        print(draw(first)[1])
        return 0

    os.environ["OMP_NUM_THREADS"] = "1"  # PyTorch's thread pool would not survive a fork.
    counts = collections.Counter()
    with temporary_mesh():
        for seed in range(first, first + arguments.count):
            description, source = draw(seed)
            with tempfile.TemporaryDirectory() as directory:
                verdict, reason = judge(source, Path(directory))
            counts[verdict] += 1
            print(f"{seed} ({description}): {verdict}", flush=True)
            if reason:
                print(textwrap.indent("\n".join(reason.splitlines()[-15:]), "    "), flush=True)
    print(f"{arguments.count} scripts from seed {first}:", ", ".join(f"{counts[x]} {x}" for x in VERDICTS))
    is_sound = counts["right"] + counts["refused"] == arguments.count
    return 0 if is_sound and counts["refused"] <= MAX_REFUSED * arguments.count else 1


if __name__ == "__main__":
    sys.exit(main())
