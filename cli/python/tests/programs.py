"""Draws a training program from a seed, and builds the script that runs it on the mesh or in eager PyTorch.

The programs are well-conditioned: their activations are smooth, and no parameter has a gradient of pure rounding.
"""

import copy
import dataclasses
import math
import random
from dataclasses import dataclass
from functools import partial

import idlemesh
import numpy as np
import torch
import torch.nn.functional as F
from holders import HOLDERS, IN_STATE, OPAQUE
from torch import nn, optim
from torch.optim import lr_scheduler
from torch.utils.data import DataLoader

ROWS, LAST_ROWS = 64, 48
FEATURES, WIDTH, TARGETS, TOKENS = 8, 16, 4, 12

FUSED_OPTIMIZERS = {
    "SGD": partial(optim.SGD, lr=0.05),
    "Nesterov": partial(optim.SGD, lr=0.02, momentum=0.9, nesterov=True, weight_decay=0.01),
    "Adam": partial(optim.Adam, lr=0.01, eps=1e-6),
    "AdamW": partial(optim.AdamW, lr=0.01, eps=1e-6, weight_decay=0.1),
}
OPTIMIZERS = FUSED_OPTIMIZERS | {
    "AMSGrad": partial(optim.Adam, lr=0.01, eps=1e-6, amsgrad=True),
    "RMSprop": partial(optim.RMSprop, lr=0.002, eps=1e-6, momentum=0.5),
    "Adagrad": partial(optim.Adagrad, lr=0.03, eps=1e-6, lr_decay=0.01),
    "RAdam": partial(optim.RAdam, lr=0.02, eps=1e-6),
    "NAdam": partial(optim.NAdam, lr=0.01, eps=1e-6),
}
SCHEDULERS = {
    "exponential": lambda optimizer: lr_scheduler.ExponentialLR(optimizer, 0.95),
    "milestones": lambda optimizer: lr_scheduler.MultiStepLR(optimizer, [2, 11], 0.5),
    "cosine": lambda optimizer: lr_scheduler.CosineAnnealingLR(optimizer, 50),
    "lambda": lambda optimizer: lr_scheduler.LambdaLR(optimizer, lambda step: min(1, (step + 1) / 6)),
    "sequential": lambda optimizer: lr_scheduler.SequentialLR(
        optimizer, [lr_scheduler.LinearLR(optimizer, 0.3), lr_scheduler.ExponentialLR(optimizer, 0.9)], [3]
    ),
}

# The probability of each independent trait.
TRAITS = {
    "embedding": 0.2,
    "batch-norm": 0.25,
    "frozen": 0.2,
    "lora": 0.15,
    "hidden-state": 0.15,
    "counts-modes": 0.15,
    "dropout": 0.25,
    "two-groups": 0.2,
    "clipping": 0.25,
    "validation": 0.45,
    "uneven": 0.2,
    "new-data-each-epoch": 0.5,
    "fixed-seed": 0.5,
    "iterator": 0.05,
    "python-random": 0.06,
    "numpy-random": 0.04,
    "compare": 0.1,
    "trace-every-step": 0.04,
}
LOOP_TRAITS = {"ema": 0.15, "meter": 0.15, "reports-lr": 0.08, "keeps-gradients": 0.15, "shrinks-each-epoch": 0.1}
# These traits use Python values that differ in every step.
VARYING_TRAITS = {"warm-up": 0.25, "every-third": 0.2, "file-names": 0.25, "batch-number": 0.15}

SETTINGS = ("loss_weight", "input_scale", "penalty")  # The last one decides a branch.
# The relative frequency of each change.
TARGETS_OF_CHANGES = dict.fromkeys(SETTINGS, 8) | {
    "lr": 4,
    "weight-decay": 1,
    "freeze": 3,
    "unfreeze": 2,
    "activation-function": 1,
    "activation-module": 1,
    "optimizer": 1,
}


@dataclass(frozen=True)
class Change:
    """A lasting change that the "loader", the "step" or "after_epoch" makes once so many steps have been taken."""

    target: str
    agent: str
    step: int
    holder: str = ""

    def __str__(self):
        holder = f"/{self.holder}" if self.holder else ""
        return f"{self.target}{holder}:{self.agent}@{self.step}"


@dataclass(frozen=True)
class Program:
    seed: int
    api: str
    epochs: int
    epoch_steps: int
    dtype: str
    optimizer: str
    scheduler: str | None
    scheduler_interval: str | None
    accumulation: int
    shuffle: str | None
    """Who shuffles: PyTorch's "global" generator, the loader's "own", or one that is "seeded" with the epoch."""
    traits: frozenset
    changes: tuple = ()

    @property
    def steps(self):
        return self.epochs * self.epoch_steps

    @property
    def shuffles_with_state(self):
        return self.shuffle in ("global", "own")

    @property
    def uses_host_generators(self):
        return self.shuffles_with_state or bool(self.traits & {"python-random", "numpy-random"})

    @property
    def changes_opaque_objects(self):
        return "iterator" in self.traits or any(change.holder in OPAQUE for change in self.changes)

    @property
    def has_after_epoch(self):
        return self.scheduler_interval == "epoch" or "shrinks-each-epoch" in self.traits or self.has("after_epoch")

    def has(self, agent):
        return any(change.agent == agent for change in self.changes)

    def updates_in(self, step):
        """Reports whether a step, counted from 0, ends a group of accumulated batches."""
        taken = step % self.epoch_steps + 1
        return taken % self.accumulation == 0 or taken == self.epoch_steps

    def __str__(self):
        words = [
            f"{self.api} {self.epochs}x{self.epoch_steps} {self.dtype} {self.optimizer}",
            self.scheduler and f"{self.scheduler}/{self.scheduler_interval}",
            self.accumulation > 1 and f"accumulation={self.accumulation}",
            self.shuffle and f"shuffle={self.shuffle}",
            *sorted(self.traits),
            *map(str, self.changes),
        ]
        return " ".join(filter(None, words))


def draw(seed):
    rng = random.Random(seed)
    is_loop = rng.random() < 0.65
    epochs = rng.choice([1, 2, 2, 3, 3, 4])
    scheduler = rng.choice(list(SCHEDULERS)) if rng.random() < 0.55 else None
    traits = TRAITS | LOOP_TRAITS if is_loop else TRAITS
    program = Program(
        seed=seed,
        api="loop" if is_loop else "train",
        epochs=epochs,
        epoch_steps=rng.randint(16, 36) // epochs,
        dtype=rng.choice(["float32"] * 4 + ["float16", "bfloat16"]),
        optimizer=rng.choice([*FUSED_OPTIMIZERS, *FUSED_OPTIMIZERS, *OPTIMIZERS]),
        scheduler=scheduler,
        scheduler_interval=scheduler and rng.choice(["step", "step", "epoch"]),
        accumulation=rng.choice([1, 1, 1, 1, 2, 3]),
        shuffle=rng.choice([None, None, None, "seeded", "global", "own" if is_loop else "global"]),
        traits=frozenset(trait for trait, probability in traits.items() if rng.random() < probability),
    )
    if program.dtype == "float16" and program.optimizer not in FUSED_OPTIMIZERS:
        # The squares of these optimizers' gradients underflow in float16, and PyTorch diverges too.
        program = dataclasses.replace(program, dtype="bfloat16")
    frequencies = dict(TARGETS_OF_CHANGES)
    if scheduler or not is_loop:
        del frequencies["optimizer"]
    targets = rng.choices(list(frequencies), list(frequencies.values()), k=rng.choice([0, 1, 1, 2, 2, 3]))
    changes = tuple(_draw_change(rng, program, target) for target in dict.fromkeys(targets))
    varying = {trait for trait, probability in VARYING_TRAITS.items() if rng.random() < probability}
    return dataclasses.replace(program, changes=changes, traits=program.traits | varying)


def _draw_change(rng, program, target):
    agents = ["loader"] * 2
    if program.api == "loop":
        agents.append("step")
    if program.api == "loop" and program.epochs > 1:
        agents += ["after_epoch"] * 3
    agent = rng.choice(agents)
    stride = program.epoch_steps if agent == "after_epoch" else 1
    # Python can branch on no buffer that changes, and the loader may not write one.
    allows_buffer = target != "penalty" and agent != "loader"
    holders = [holder for holder in HOLDERS if holder != "buffer" or allows_buffer]
    holder = rng.choice(holders) if target in SETTINGS else ""
    return Change(target, agent, rng.randrange(stride, program.steps, stride), holder)


class MergingLoRA(nn.Linear):
    """Merges its adapter into the frozen weight in eval(), and takes it out in train(), as loralib does."""

    def __init__(self, inputs, outputs):
        super().__init__(inputs, outputs)
        self.weight.requires_grad_(False)
        self.down = nn.Parameter(torch.randn(2, inputs) / 4)
        self.up = nn.Parameter(torch.randn(outputs, 2) / 4)
        self.merged = False

    def train(self, mode=True):
        if mode and self.merged:
            self.weight.data -= self.up @ self.down
        elif not mode and not self.merged:
            self.weight.data += self.up @ self.down
        self.merged = not mode
        return super().train(mode)

    def forward(self, x):
        return super().forward(x) if self.merged else super().forward(x) + x @ self.down.T @ self.up.T


class ModeCounter(nn.Module):
    def __init__(self):
        super().__init__()
        self.calls = {"train": 0, "eval": 0}

    def train(self, mode=True):
        self.calls["train" if mode else "eval"] += 1
        return super().train(mode)


class Model(nn.Module):
    def __init__(self, traits, activation):
        super().__init__()
        self.stem = nn.Embedding(TOKENS, WIDTH) if "embedding" in traits else nn.Linear(FEATURES, WIDTH, bias=False)
        self.norm = nn.BatchNorm1d(WIDTH) if "batch-norm" in traits else nn.Identity()
        self.activation = activation
        self.dropout = nn.Dropout(0.2) if "dropout" in traits else nn.Identity()
        self.head = MergingLoRA(WIDTH, TARGETS) if "lora" in traits else nn.Linear(WIDTH, TARGETS)
        self.count = 0
        self.modes = ModeCounter() if "counts-modes" in traits else None
        self.hidden = torch.zeros(WIDTH) if "hidden-state" in traits else None

    def forward(self, x, scale=None):
        x = self.norm(self.stem(x))
        if scale is not None:
            x = x * scale
        if self.hidden is not None:
            x = x + self.hidden.to(x.dtype)
        x = self.activation(x)
        if self.hidden is not None and self.training:
            self.hidden = x.detach().mean(0) / 2
        return self.head(self.dropout(x))


def _loss_function(traits, settings, weights):
    def loss_fn(model, batch):
        scale = settings["input_scale"]() if "input_scale" in settings else None
        prediction = model(batch["x"], scale)
        loss = F.mse_loss(prediction, batch["y"])
        if "loss_weight" in settings:
            loss = loss * settings["loss_weight"]()
        if "penalty" in settings and settings["penalty"]() < 1:
            loss = loss + prediction.square().mean()
        if "iterator" in traits and model.training:
            loss = loss * next(weights["iterator"])
        if "python-random" in traits and model.training:
            loss = loss * random.uniform(0.5, 1.5)
        if "numpy-random" in traits and model.training:
            loss = loss * np.random.beta(4, 2)
        if traits & {"warm-up", "every-third"} and model.training:
            model.count += 1
        if "warm-up" in traits:
            loss = loss * min(1.0, float(model.count + 2) / 12)
        if "every-third" in traits and model.count % 3 == 0:
            loss = loss + prediction.mean().square()
        if "names" in batch and batch["names"][0].endswith("7.jpg"):
            loss = loss / 2
        if "number" in batch:
            loss = loss * (1 + math.cos(batch["number"]) / 4)
        return loss

    return loss_fn


def _changer(changes, state, holders):
    """Returns a function that makes the changes that are due after some steps. A number shows each repetition."""

    def make_changes(steps):
        model = state["model"]
        for target in [change.target for change in changes if change.step == steps]:
            if target in holders:
                read, write = holders[target]
                write(read() / 2)
            elif target == "lr":
                state["optimizer"].param_groups[-1]["lr"] *= 0.3
            elif target == "weight-decay":
                state["optimizer"].param_groups[-1]["weight_decay"] += 0.2
            elif target in ("freeze", "unfreeze"):
                model.stem.requires_grad_(target == "unfreeze")
            elif target == "optimizer":
                state["optimizer"] = optim.SGD(model.parameters(), 0.03, momentum=0.5)
            else:
                model.activation = nn.SiLU() if isinstance(model.activation, nn.Module) else F.silu

    return make_changes if changes else None


def _step_function(program, state, loss_fn, make_changes):
    model, traits = state["model"], program.traits

    def update():
        if "clipping" in traits:
            nn.utils.clip_grad_norm_(model.parameters(), 0.5)
        state["optimizer"].step()
        state["optimizer"].zero_grad(set_to_none="keeps-gradients" not in traits)
        if program.scheduler_interval == "step":
            state["scheduler"].step()
        if "ema" in traits:
            for average, parameter in zip(state["ema"].parameters(), model.parameters()):
                average.lerp_(parameter.detach(), 0.1)

    def step(batch):
        if make_changes:
            make_changes(state["progress"]["steps"])
            state["progress"]["steps"] += 1
        loss = loss_fn(model, batch)
        loss.backward()
        if batch["updates"]:
            update()
        if "meter" in traits:
            state["meter"]["sum"] += loss.item()
        if "reports-lr" in traits:
            return {"loss": loss, "lr": state["optimizer"].param_groups[-1]["lr"]}
        return {"loss": loss}

    return step, update


def _after_epoch_function(program, state, make_changes):
    def after_epoch():
        if program.api == "loop":
            state["progress"]["epochs"] += 1
        if program.scheduler_interval == "epoch":
            state["scheduler"].step()
        if "shrinks-each-epoch" in program.traits:
            with torch.no_grad():
                state["model"].head.bias.mul_(0.8)
        if make_changes:
            make_changes(state["progress"]["epochs"] * program.epoch_steps)

    return after_epoch if program.has_after_epoch else None


class Loader:
    """Yields the steps of a range, up to the end of an epoch in each iteration. The poisoned step's targets are NaN."""

    def __init__(self, script, steps, poisoned=None):
        self.script, self.poisoned = script, poisoned
        self.start, self.stop = steps.start, steps.stop

    def __iter__(self):
        program = self.script.program
        epoch = self.start // program.epoch_steps
        steps = range(self.start, self.stop)
        self.start = (epoch + 1) * program.epoch_steps
        for step, batch in enumerate(self.script.batches_of(epoch), epoch * program.epoch_steps):
            if step not in steps:
                continue
            if self.script.change_in_loader:
                self.script.change_in_loader(step)
            if step == self.poisoned:
                batch["y"] = batch["y"] * torch.nan
            if program.api == "loop":
                batch["updates"] = program.updates_in(step)
            if "file-names" in program.traits:
                batch["names"] = [f"{row}-{step}.jpg" for row in range(len(batch["x"]))]
            if "batch-number" in program.traits:
                batch["number"] = step
            yield batch


class Script:
    """A program's objects, as a new process makes them. It seeds the generators, so use only the newest script.

    No function that the package gets leads to the script, because the package would take all of it for state.
    """

    def __init__(self, program, in_float32=False):
        torch.manual_seed(program.seed)
        random.seed(program.seed)
        np.random.seed(program.seed % 2**32)
        self.program, self.in_float32 = program, in_float32
        self.state = self._new_state()
        self.holders = {c.target: HOLDERS[c.holder](c.target, self.state["model"]) for c in program.changes if c.holder}
        for _, write in self.holders.values():
            write(1.0)
        self.weights = {}
        self.restore_settings(0)
        readers = {name: read for name, (read, _) in self.holders.items()}
        self.loss_fn = _loss_function(program.traits, readers, self.weights)
        self.step, self.update = _step_function(program, self.state, self.loss_fn, self._changer("step"))
        self.after_epoch = _after_epoch_function(program, self.state, self._changer("after_epoch"))
        self.change_in_loader = self._changer("loader")
        self.validation = [self._data(ROWS, 100 + i) for i in range(2)] if "validation" in program.traits else None

    def _changer(self, agent):
        return _changer([change for change in self.program.changes if change.agent == agent], self.state, self.holders)

    def _cast(self, value):
        rounded = value.to(getattr(torch, self.program.dtype))
        return rounded.float() if self.in_float32 else rounded

    def _new_state(self):
        program, traits = self.program, self.program.traits
        targets = {change.target for change in program.changes}
        model = self._cast(Model(traits, torch.tanh if "activation-function" in targets else nn.Tanh()))
        model.stem.requires_grad_("frozen" not in traits and "unfreeze" not in targets)
        first, *others = model.parameters()
        groups = [{"params": [first], "lr": 0.004}, {"params": others}] if "two-groups" in traits else [first, *others]
        optimizer = OPTIMIZERS[program.optimizer](groups)
        state = {"model": model, "optimizer": optimizer, "progress": {"steps": 0, "epochs": 0}}
        if program.scheduler:
            state["scheduler"] = SCHEDULERS[program.scheduler](optimizer)
        if "ema" in traits:
            state["ema"] = nn.ParameterList(copy.deepcopy([first, *others])).requires_grad_(False)
        if "meter" in traits:
            state["meter"] = {"sum": 0.0}
        if program.shuffle == "own":
            state["generator"] = torch.Generator().manual_seed(program.seed)
        return state

    def _data(self, rows, seed):
        generator = torch.Generator().manual_seed(self.program.seed + seed)
        x = torch.randn(rows, FEATURES, generator=generator)
        if "embedding" in self.program.traits:
            tokens = torch.randint(TOKENS, (rows,), generator=generator)
            return {"x": tokens, "y": self._cast(x[:, :TARGETS] / 4 + tokens[:, None].cos())}
        return {"x": self._cast(x), "y": self._cast(x[:, :TARGETS].sin() + x[:, -1:] / 2)}

    def batch_bytes(self):
        return sum(tensor.nbytes for tensor in self._data(ROWS, 0).values())

    def batches_of(self, epoch):
        program = self.program
        rows = (program.epoch_steps - 1) * ROWS + (LAST_ROWS if "uneven" in program.traits else ROWS)
        data = self._data(rows, epoch if "new-data-each-epoch" in program.traits else 0)
        order = torch.arange(rows).split(ROWS)
        if program.shuffle:
            generators = {"seeded": torch.Generator().manual_seed(epoch), "own": self.state.get("generator")}
            order = DataLoader(range(rows), ROWS, shuffle=True, generator=generators.get(program.shuffle))
        return ({name: tensor[indices] for name, tensor in data.items()} for indices in order)

    def restore_settings(self, steps, outside_state=False):
        """Brings the opaque objects, or all that the state does not lead to, to their values after some steps."""
        for change in self.program.changes:
            if change.holder in OPAQUE or (outside_state and change.holder and change.holder not in IN_STATE):
                is_made = change.step <= steps if change.agent == "after_epoch" else change.step < steps
                _, write = self.holders[change.target]
                write(0.5 if is_made else 1.0)
        if "iterator" in self.program.traits:
            self.weights["iterator"] = (1.0 if step < 11 else 0.5 for step in range(steps, self.program.steps))

    def submit(self, steps, poisoned=None, **options):
        """Submits a range of steps. If it ends within an epoch, nothing is done at the end of any epoch."""
        program, state = self.program, self.state
        ends_epoch = steps.stop % program.epoch_steps == 0
        loader = Loader(self, steps, poisoned)
        options |= {
            "epochs": steps[-1] // program.epoch_steps - steps[0] // program.epoch_steps + 1,
            "seed": 7 if "fixed-seed" in program.traits else None,
            "compare": "compare" in program.traits,
            "validation": self.validation if ends_epoch else None,
            "audit": "none",
            "max_total": 0.01,
        }
        if "trace-every-step" in program.traits:
            options["trace_every_step"] = True
        if program.api == "loop":
            validate = partial(self.loss_fn, state["model"]) if options["validation"] else None
            after_epoch = self.after_epoch if ends_epoch else None
            return idlemesh.loop(self.step, loader, state=state, validate=validate, after_epoch=after_epoch, **options)
        options |= {
            "scheduler": state.get("scheduler"),
            "scheduler_interval": program.scheduler_interval or "step",
            "accumulation_steps": program.accumulation,
            "clip_grad_norm": 0.5 if "clipping" in program.traits else None,
        }
        return idlemesh.train(state["model"], self.loss_fn, state["optimizer"], loader, **options)

    def pick_up(self, source):
        """Returns the run with an ID or in a file, for this script's objects."""
        if self.program.api == "loop":
            return idlemesh.Run(source, state=self.state)
        return idlemesh.Run(source, self.state["model"], self.state["optimizer"], self.state.get("scheduler"))

    def run_eagerly(self):
        """Trains in eager PyTorch, and returns the metrics."""
        program, model = self.program, self.state["model"]
        loader, metrics = Loader(self, range(program.steps)), {}
        for _ in range(program.epochs):
            for index, batch in enumerate(loader):
                results = self.step(batch) if program.api == "loop" else self._step_of_train(index, batch)
                for name, value in results.items():
                    metrics.setdefault(name, []).append(torch.as_tensor(value).item())
            if self.validation:
                model.eval()
                losses = [self.loss_fn(model, batch).item() for batch in self.validation]
                metrics.setdefault("val_loss", []).append(sum(losses) / len(losses))
                model.train()
            if self.after_epoch:
                self.after_epoch()
        return metrics

    def _step_of_train(self, index, batch):
        loss = self.loss_fn(self.state["model"], batch)
        loss.backward()
        if self.program.updates_in(index):
            for parameter in self.state["model"].parameters():
                if parameter.grad is not None:
                    parameter.grad /= index % self.program.accumulation + 1
            self.update()
        return {"loss": loss}

    def values(self):
        """Returns all tensors and Python values that the program changes, by name."""
        model = self.state["model"]
        values = {name: x.state_dict() if hasattr(x, "state_dict") else x for name, x in self.state.items()}
        values.pop("generator", None)  # The batches show its state.
        if "meter" in values:
            total = values["meter"]["sum"]
            values["meter"] = {"type": type(total), "sum": torch.tensor(float(total))}
        values |= {
            "settings": {name: float(read()) for name, (read, _) in self.holders.items()},
            "requires_grad": {name: parameter.requires_grad for name, parameter in model.named_parameters()},
            "training": {name: module.training for name, module in model.named_modules()},
            "activation": getattr(model.activation, "__name__", type(model.activation).__name__),
            "count": model.count,
            "hidden": model.hidden,
            "merged": getattr(model.head, "merged", None),
            "mode_calls": model.modes and model.modes.calls,
        }
        return dict(_leaves(values, ""))


def _leaves(value, path):
    if isinstance(value, (list, tuple)):
        value = dict(enumerate(value))
    if not isinstance(value, dict):
        yield path.removeprefix("."), value
        return
    for key, item in value.items():
        yield from _leaves(item, f"{path}.{key}")
