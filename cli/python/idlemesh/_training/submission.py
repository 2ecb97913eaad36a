"""Turns a training loop into a job: checks its options, writes its files, quotes it and submits it."""

import numbers
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from dataclasses import dataclass, replace
from typing import Any

from .._base.errors import Error, InvalidInput, warn
from .._base.options import labels_of
from .._client.jobs import Quote, quote, submit
from .._client.parts import RESUMES_LABEL
from .._client.warm_up import compiling_runner, tiny_model
from .._format.contract import CODE_STORAGE_QUOTA
from .._format.precision import FORMAT_LABEL, format_labels, runner_arguments
from .epochs import Loop
from .job_files import TrainingJob
from .preparation import Preparation

_MAX_DEVICES = 64  # A pool can have this many ranks.


@dataclass
class Prepared:
    """A run whose files are written."""

    preparation: Preparation
    job: TrainingJob
    quote: Quote


def require_count(name: str, value: Any) -> None:
    if not isinstance(value, numbers.Integral) or value < 1:
        raise InvalidInput(f"{name} must be an integer of at least 1, not {value!r}")


@contextmanager
def written(preparation: Preparation, limits: Quote) -> Iterator[Prepared]:
    """Writes and quotes all of a run as one job, whose files last as long as the context."""
    with closing(preparation.new_job()) as job:
        with ThreadPoolExecutor(1) as background, preparation.tracing():
            skipped = preparation.schedule.trained
            with compiling_runner():
                preparation.fill(job)
                preparation.complete(job)
                preparation.save(job)
            quoting = background.submit(quote_job, preparation, job)
            preparation.schedule.steps.traces.audit()
        quoted = replace(quoting.result(), timeout=limits.timeout)
        warn_of_quote(quoted, preparation.schedule.trained - skipped)
        yield Prepared(preparation, job, quoted)


def _options(loop: Loop, overrides: Mapping[str, Any]) -> Any:
    return {**loop.options, "pool": loop.devices if loop.devices > 1 else None, **overrides}


def submit_job(preparation: Preparation, job: TrainingJob, labels: Mapping[str, Any], **overrides: Any) -> str:
    """Submits a job that has been saved, and returns its ID."""
    loop = preparation.loop
    resumes = {RESUMES_LABEL: preparation.resumed_job} if preparation.resumed_job else {}
    overrides["label"] = {**labels, **labels_of(loop.options), **job.labels, **resumes}
    overrides["label"] |= format_labels(preparation.granted_format)
    with job.locations.explaining():
        submitted = submit(job.model, job.arguments, inputs=job.inputs, **_options(loop, overrides))
    if loop.stream and not preparation.granted_format:  # The stream's later jobs need it.
        preparation.granted_format = (submitted.status().get("labels") or {}).get(FORMAT_LABEL)
    preparation.locations.clear()
    preparation.locations.update(job.locations)
    return submitted.id


def quote_job(preparation: Preparation, job: TrainingJob) -> Quote:
    """Quotes a job that has been saved. The quote meters it on this machine, which no time limit may cut short."""
    loop = preparation.loop
    labels = labels_of(loop.options) | format_labels(preparation.granted_format)
    options = _options(loop, {"timeout": None, "label": labels})
    with job.locations.explaining():
        quoted = quote(job.model, job.arguments, inputs=job.inputs, **options)
    if not loop.stream:
        quoted = replace(quoted, refusal=_suggest_stream(quoted))
    return _unless_refused(loop, quoted)


def _suggest_stream(quoted: Quote) -> Error | None:
    if quoted.refusal is not None and quoted.refusal.code == CODE_STORAGE_QUOTA:
        quoted.refusal.args = (f"{quoted.refusal}\nor pass stream=True, which stores only part of the data at a time",)
    return quoted.refusal


def _unless_refused(loop: Loop, quoted: Quote) -> Quote:
    if quoted.refusal is not None and not loop.dry_run:
        raise quoted.refusal
    return quoted


def check_options(loop: Loop) -> Quote:
    """Quotes a tiny model, so that wrong options are refused before the loader runs."""
    require_count("epochs", loop.epochs)
    require_count("devices", loop.devices)
    if loop.devices > _MAX_DEVICES:
        raise InvalidInput(f"devices can be at most {_MAX_DEVICES}, not {loop.devices}")
    for name in ("shards", "service", "pool", "detach", "output_dir"):
        if loop.options.get(name) not in (None, False, 1):
            raise InvalidInput(f"a training run cannot have the option {name}")
    if loop.keep and loop.options.get("no_retention"):
        raise InvalidInput("no_retention erases a run when it is loaded, so it cannot keep checkpoints")
    arguments = runner_arguments(loop.precision)
    # Metering must first compile the runner, but only the runner can tell whether the mesh has the kernels for int8.
    with tiny_model(is_metered=loop.precision == "int8") as (model, inputs):
        return _unless_refused(loop, quote(model, arguments, inputs=inputs, **_options(loop, {"pool": None})))


def warn_of_quote(quoted: Quote, steps: int) -> None:
    """Warns if the run is likely to end early or to waste its devices, judging by what the quote expects."""
    if quoted.refusal is not None:
        warn(f"this run would be refused: {quoted.refusal}")
    if quoted.one_device_is_faster:
        warn(f"one device would be faster, because the gradients take longer to exchange than to compute: {quoted}")
    limits = (
        ("max_total", quoted.max_total, min(quoted.price or (0,)), "credits"),
        ("timeout", quoted.timeout, sum(quoted.duration or ()) / 2, "s"),
    )
    for option, limit, needed, unit in limits:
        if limit and needed > limit:
            last = int(steps * limit / needed)
            warn(
                f"the run needs about {needed:.4g} {unit}, but {option} is {limit:g} {unit}, so it should end near "
                f"step {last:,} of {steps:,}; raise {option}, or call run.load() for the state there"
            )
