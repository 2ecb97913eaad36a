"""Turns a training loop into a job: checks its options, goes through its epochs, quotes it and submits it."""

import hashlib
import numbers
import tempfile
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import closing, contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import numpy as np
import torch

from . import _onnx as onnx
from ._errors import InvalidInput, warn
from ._jobs import Quote, progress_bar, quote, submit
from ._metrics import VALIDATION_PREFIX
from ._options import labels_of
from ._placeholder import refuse
from ._resume import RESUMES_LABEL, resumed
from ._run import Run
from ._snapshot import Snapshot
from ._state import State
from ._steps import Phase, Steps
from ._table import SampleTable
from ._tracer import Batch, Function
from ._training_job import TrainingJob


@dataclass
class Loop:
    """A training loop with its options."""

    roots: dict[str, Any]
    """The state and the user's functions, by the names that messages give them."""
    step: Callable[[Any], Any]
    loader: Iterable[Any]
    epochs: int
    validate: Callable[[Any], Any] | None
    validation: Iterable[Any] | None
    after_epoch: Callable[[], Any] | None
    seed: int | None
    compare: bool
    dry_run: bool
    options: Mapping[str, Any]
    is_train: bool = False
    """Whether train has made the loop, which then ignores existing gradients and freezes Python values."""
    resume: str | None = None
    """The ID of the run from whose final state this one continues."""


@dataclass
class Prepared:
    """A run whose files are written."""

    loop: Loop
    file: Path
    inputs: Mapping[str, Path]
    labels: Mapping[str, str]
    quote: Quote
    compared: bool
    schedules: tuple[Snapshot, Snapshot]
    """The schedulers and the optimizers' settings before and after the run."""

    def start(self, run: Run, configuration: Mapping[str, Any]) -> Run:
        """Submits the job, with a configuration as labels, and fills in a run that has no ID yet."""
        loop = self.loop
        run.configuration, run.quote, run.compared = configuration, self.quote, self.compared
        run._roots, run._validates = loop.roots, loop.validation is not None
        if loop.dry_run:
            return run
        options: Any = {**loop.options, "label": {**configuration, **labels_of(loop.options), **self.labels}}
        run.id = submit(self.file, inputs=self.inputs, **options).id
        # train advances its scheduler at once, and wait sets it back if the run fails.
        if loop.is_train and loop.resume is None:
            self.schedules[1].restore()
            run._restore_schedule = self.schedules[0].restore
        return run


def require_count(name: str, value: Any) -> None:
    if not isinstance(value, numbers.Integral) or value < 1:
        raise InvalidInput(f"{name} must be an integer of at least 1, not {value!r}")


@contextmanager
def prepared(loop: Loop) -> Iterator[Prepared]:
    """Traces and quotes a loop, and leaves the user's objects as they were. The files last as long as the context."""
    require_count("epochs", loop.epochs)
    with tempfile.TemporaryDirectory(prefix="idlemesh-") as temporary:
        directory, state = Path(temporary), State(loop.roots)
        timeout = _check_options(loop, directory).timeout
        seed = _seed(loop.seed)
        with (
            resumed(loop.resume, loop.roots) as remote,
            closing(SampleTable(directory)) as samples,
            state.borrowed(keeps_gradients=not loop.is_train),
        ):
            state.changing.update(filter(None, map(state.name_of, remote.stand_ins)))  # Python must not read these.
            steps = Steps(state, loop.compare, freezes=loop.is_train)
            job = TrainingJob(steps, samples, directory, keeps_gradients=not loop.is_train)
            first_schedule = steps.hosts.settings
            count = _take_epochs(loop, steps, job)
            _warn_of_idle_parameters(steps.hosts.never_updated())
            file = job.save(seed, remote)
        if loop.resume is not None:
            job.labels[RESUMES_LABEL] = loop.resume
        torch.randint(2, ())  # The next run must get another seed, even if nothing else has used the generator.
        # A dry run meters the job on this machine, which the job's time limit must not cut short.
        quoted = replace(_quote(loop, file, samples.inputs, timeout=None), timeout=timeout)
        _warn_of_limits(quoted, count)
        schedules = first_schedule, steps.hosts.settings
        yield Prepared(loop, file, samples.inputs, job.labels, quoted, "train" in steps.compared, schedules)


def _seed(given: int | None) -> int:
    """Returns the job's seed. It draws nothing, so that the loader shuffles as it would in a local loop."""
    if given is not None:
        return given % 2**32
    return int.from_bytes(hashlib.sha256(torch.get_rng_state().numpy().tobytes()).digest()[:4], "little")


def _quote(loop: Loop, file: Path, inputs: Mapping[str, Path], **overrides: Any) -> Quote:
    quoted = quote(file, inputs=inputs, **{**loop.options, **overrides})
    if quoted.refusal is not None and not loop.dry_run:
        raise quoted.refusal
    return quoted


def _check_options(loop: Loop, directory: Path) -> Quote:
    """Quotes a model that does nothing, so that wrong options are refused before the loader runs."""
    for name in ("shards", "service", "pool", "detach", "output_dir"):
        if loop.options.get(name) not in (None, False, 1):
            raise InvalidInput(f"a training run cannot have the option {name}")
    model, sample = directory / "options.onnx", directory / "options.npy"
    onnx.save(model, onnx.graph([onnx.node("Identity", ["x"], ["y"])], ["y"], {"x": np.dtype(np.float32)}))
    np.save(sample, np.zeros(1, np.float32))
    return _quote(loop, model, {"x": sample})


def _take_epochs(loop: Loop, steps: Steps, job: TrainingJob) -> int:
    """Takes all steps, and returns the number of those that train."""

    def take(phase: Phase, function: Function, item: Any) -> None:
        batch = Batch.of(item)
        step = steps.take(phase, function, batch)
        if step is not None:
            job.add(step, batch)

    def take_all(phase: Phase, function: Function, batches: Iterable[Any]) -> int:
        before = len(job.samples)
        for item in batches:
            take(phase, function, item)
            bar.update(phase == "train")
        return len(job.samples) - before

    modules = [module for _, module in steps.state.view.snapshot.instances(torch.nn.Module)]
    count = 0
    with progress_bar(True, desc="preparing", total=_length(loop), unit="step", leave=False) as bar:
        for epoch in range(1, loop.epochs + 1):
            taken = take_all("train", lambda batch: _metrics(loop.step(batch), ""), loop.loader)
            if not taken:
                raise InvalidInput(f"the loader has no batches in epoch {epoch}; a generator lasts for one epoch")
            count += taken
            if loop.validate is not None and loop.validation is not None:
                taken = take_all("validation", _evaluating(loop.validate, modules), loop.validation)
                if not taken:
                    raise InvalidInput(f"there are no validation batches in epoch {epoch}; pass a list or a loader")
            if loop.after_epoch is not None:
                take("epoch", _without_metrics(loop.after_epoch), None)
    steps.note_outside_changes()
    return count


def _length(loop: Loop) -> int | None:
    try:
        return len(loop.loader) * loop.epochs  # type: ignore[arg-type]
    except TypeError:
        return None


def _evaluating(validate: Callable[[Any], Any], modules: list[torch.nn.Module]) -> Function:
    def function(batch: Any) -> dict[str, torch.Tensor]:
        modes = [module.training for module in modules]
        inner = {child for module in modules for child in module.children()}
        for module in modules:
            if module not in inner:
                module.eval()
        try:
            with torch.no_grad():
                return _metrics(validate(batch), VALIDATION_PREFIX)
        finally:
            for module, mode in zip(modules, modes):
                module.training = mode

    return function


def _without_metrics(after_epoch: Callable[[], Any]) -> Function:
    def function(_: Any) -> dict[str, torch.Tensor]:
        after_epoch()
        return {}

    return function


def _metrics(result: Any, prefix: str) -> dict[str, torch.Tensor]:
    """Converts what a step returns. A single number is the loss."""
    if result is None:
        return {}
    metrics = {}
    for name, value in (result if isinstance(result, Mapping) else {"loss": result}).items():
        if not isinstance(name, str) or not name.isprintable():
            raise InvalidInput(f"the name of a metric must be one line of text, not {name!r}")
        if isinstance(value, numbers.Real):
            value = torch.full((), float(value))
        if not isinstance(value, torch.Tensor) or value.numel() != 1:
            kind = f"shape {list(value.shape)}" if isinstance(value, torch.Tensor) else f"type {type(value).__name__}"
            refuse(f"a step must return a number or a dict of numbers, but {name} has {kind}")
        metrics[name if name.startswith(prefix) else prefix + name] = value.detach()
    return metrics


def _warn_of_idle_parameters(names: list[str]) -> None:
    if names:
        more = f" and {len(names) - 5} more" if len(names) > 5 else ""
        warn(f"these parameters get no gradient in any step, so they will not be trained: {', '.join(names[:5])}{more}")


def _warn_of_limits(quoted: Quote, steps: int) -> None:
    """Warns if the run is likely to end early, judging by the middle of the quote."""
    if quoted.refusal is not None:
        warn(f"this run would be refused: {quoted.refusal}")
    limits = (
        ("max_total", quoted.max_total, quoted.price, "credits"),
        ("timeout", quoted.timeout, quoted.duration, "s"),
    )
    for option, limit, extremes, unit in limits:
        needed = sum(extremes or ()) / 2
        if limit and needed > limit:
            last = int(steps * limit / needed)
            warn(
                f"the run needs about {needed:.4g} {unit}, but {option} is {limit:g} {unit}, so it should end near "
                f"step {last:,} of {steps:,}; raise {option}, or call run.load() for the state there"
            )
