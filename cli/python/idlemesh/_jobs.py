"""Jobs, quotes and the ledger."""

import os
import sys
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tqdm.auto import tqdm

from . import _meshctl as meshctl
from ._errors import JobFailed

PathLike = str | os.PathLike[str]

MICROCREDITS = 1_000_000


def progress_bar(wanted: bool, **options: Any) -> "tqdm[Any]":
    """Returns a bar that appears after a second in a terminal or a notebook, but not in a log file."""
    visible = "ipykernel" in sys.modules or sys.stderr is not None and sys.stderr.isatty()
    return tqdm(disable=not (wanted and visible), delay=1, **options)


@dataclass(frozen=True)
class Quote:
    """What a job would cost now. Prices are in credits."""

    providers: int
    """The number of providers that could start the job now."""
    rates: tuple[float, float]
    """The lowest and the highest price of a GPU-hour."""
    gpu_seconds: float | None
    """The job's work, or None if it is not known before the run."""
    kernel_flop: int | None
    per_batch: bool = False
    """Whether the work and the price are those of an average batch of a stream."""

    @property
    def price(self) -> tuple[float, float] | None:
        """The lowest and the highest price of the job's work."""
        if self.gpu_seconds is None or not self.providers:
            return None
        return self.rates[0] * self.gpu_seconds / 3600, self.rates[1] * self.gpu_seconds / 3600

    def __str__(self) -> str:
        work = "work not known before the run" if self.gpu_seconds is None else f"{self.gpu_seconds:.3g} GPU-seconds"
        if self.per_batch and self.gpu_seconds is not None:
            work = "per batch: " + work
        if not self.providers:
            return f"{work}; no provider is free now"
        if self.price is None:
            return f"{work}, at {self.rates[0]:.4g} to {self.rates[1]:.4g} credits per GPU-hour"
        digits = 9 if self.price[0] < 1e-4 else 6  # A batch can cost less than the ledger's smallest amount.
        return f"{work} for {self.price[0]:.{digits}f} to {self.price[1]:.{digits}f} credits"


class Job:
    """A job on the mesh. It keeps running when this process ends, and Job(id) finds it again."""

    def __init__(self, id: str) -> None:
        self.id = id

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self.id!r})"

    def status(self) -> dict[str, Any]:
        """Returns the fields of `meshctl job get -o json`, such as state, spent_ucr and tasks."""
        status: dict[str, Any] = meshctl.query("job", "get", "--", self.id)
        return status

    def wait(self, *, progress: bool = True) -> dict[str, Any]:
        """Waits until the job has ended and returns its status. It raises an exception unless every task succeeded."""
        with progress_bar(progress, desc=self.id) as bar:
            pause = 0.05
            while (status := self.status())["ended"] is None and not bar.disable:
                tasks = status.get("tasks") or []
                bar.total = sum(task["total"] for task in tasks) or None
                bar.set_postfix_str(next((task["text"] for task in tasks if task["text"]), status["state"]), False)
                bar.update(sum(task["done"] for task in tasks) - bar.n)
                time.sleep(pause := min(2 * pause, 1))
            meshctl.run("job", "wait", "--", self.id, failure=JobFailed)
            bar.update((bar.total or 0) - bar.n)
        return self.status()

    def logs(self) -> str:
        """Returns the job's standard output so far, followed by its standard error and log."""
        return "".join(meshctl.run("job", "logs", "--", self.id))

    def download(self, directory: PathLike) -> Path:
        """Saves an ended job's outputs and the proof of its bill, and returns the directory."""
        meshctl.run("job", "result", f"--output-dir={os.fspath(directory)}", "--", self.id, failure=JobFailed)
        return Path(directory)

    def cancel(self) -> None:
        """Cancels the job. Work that is already done is still charged."""
        meshctl.run("job", "cancel", "--", self.id)


def _command(
    module: PathLike, args: Sequence[str], inputs: Mapping[str, PathLike] | None, options: Mapping[str, Any]
) -> list[str]:
    paths = {name: os.fspath(path) for name, path in (inputs or {}).items()}
    return ["submit", *meshctl.flags({**options, "input": paths, "arg": list(args)}), os.fspath(module)]


def submit(
    module: PathLike, args: Sequence[str] = (), *, inputs: Mapping[str, PathLike] | None = None, **options: Any
) -> Job:
    """Submits a Wasm module, an ONNX file or a bundled module, and returns at once.

    The options are the flags of `meshctl submit`, such as shards=8, max_total=5 or verify=True.
    """
    return Job(meshctl.query(*_command(module, args, inputs, {**options, "detach": True}))["job"])


def quote(
    module: PathLike, args: Sequence[str] = (), *, inputs: Mapping[str, PathLike] | None = None, **options: Any
) -> Quote:
    """Returns what submit would cost with the same arguments."""
    reply = meshctl.query(*_command(module, args, inputs, {**options, "dry_run": True}))
    work = reply.get("work")
    return Quote(
        providers=reply["fit"],
        rates=(reply["low_ucr_per_gpu_hour"] / MICROCREDITS, reply["high_ucr_per_gpu_hour"] / MICROCREDITS),
        gpu_seconds=work["total"] / 1e9 if work else None,
        kernel_flop=work["flop"] if work else None,
    )


def jobs(**filters: Any) -> list[Job]:
    """Returns your jobs, newest first. The filters are the flags of `meshctl job list`."""
    return [Job(job["job"]) for job in meshctl.query("job", "list", *meshctl.flags(filters))]


def balance() -> float:
    """Returns the credits that you can spend."""
    return float(meshctl.query("account", "show")["free_ucr"] / MICROCREDITS)


def ledger(**filters: Any) -> list[dict[str, Any]]:
    """Returns ledger entries. The filters are the flags of `meshctl ledger query`, such as job=ID or type="settle"."""
    return list(meshctl.query("ledger", "query", *meshctl.flags(filters)))
