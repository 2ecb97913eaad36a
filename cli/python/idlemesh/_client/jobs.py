"""Jobs, quotes and the ledger."""

import math
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future
from contextvars import ContextVar
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypedDict

from numpy.typing import NDArray
from tqdm import tqdm

from .._base.errors import Error, JobFailed, StillRunning, warn
from .._base.options import SubmitOptions
from .._base.progress import progress_bar
from .._format.contract import CODE_LEFTOVER_FILES
from . import caller, meshctl, messages
from .arrays import Inputs, input_paths, read_outputs

if TYPE_CHECKING:
    from typing_extensions import Unpack

PathLike = str | os.PathLike[str]

MICROCREDITS = 1_000_000


@dataclass(frozen=True)
class Quote:
    """What a job would cost now. Prices are in credits."""

    providers: int
    """The number of providers that could start the job now."""
    rates: tuple[float, float]
    """The expected price of a GPU-hour, and the highest that today's providers can be paid. See price_unknown."""
    gpu_seconds: float | None
    """The job's work, or None if it is not known before the run."""
    kernel_flop: int | None
    per_batch: bool = False
    """Whether the work, the price and the duration are those of an average batch of a stream."""
    duration: tuple[float, float] | None = None
    """The estimated seconds on the fastest and on the slowest of those providers, without the transfers."""
    device_memory: int | None = None
    """The most bytes that the job holds on its device."""
    upload_bytes: int | None = None
    """The bytes that the mesh does not have yet."""
    max_total: float | None = None
    """The job's budget, which is the default if none was given."""
    timeout: float | None = None
    """The job's time limit in seconds, which is the default if none was given."""
    refusal: Error | None = field(default=None, compare=False)
    """The exception that submitting the job would raise, if that is known."""
    free_storage: int | None = None
    """The bytes that the account's storage quota has left."""
    exchange: tuple[float, float] | None = None
    """The seconds of the duration in which several devices exchange gradients, at 1 Gbit/s and at 100 Mbit/s."""
    one_device: tuple[float, float] | None = None
    """The duration that a run on several devices would have on one."""
    one_device_is_faster: bool = False
    rent: float = 0
    """The most that the devices of a pool together pay for an hour in which they wait for each other."""
    by_precision: Mapping[str, float] = field(default_factory=dict, compare=False)
    """The job's GPU-seconds in "float32" and in "int8", of which the other precision's are an estimate. It is empty if
    int8 would change nothing."""
    per_image: bool = False
    """Whether the work, the price and the duration are those of an average image of a pipeline."""
    verified: bool = False
    """Whether the job has verify=True, so that its price includes a check that costs as much as the work."""
    checks: str | None = None
    """How a task can be checked: in "parts", only "whole", or with "none" not at all."""
    checks_reason: str | None = None
    """Why the job would not be checked, or in which case one of its tasks would not."""
    price_unknown: bool = False
    """Whether the rates are zero because no provider could be priced, and not because the job is free."""
    team: bool = False
    """Whether the mesh is a team, in which the job is free and needs no max_total."""
    format: str | None = None
    """The format that the job gets for its large products, if it asks for one: "16-bit", "int8" or "float32"."""

    def scaled(self, factor: float | None) -> "Quote":
        """Returns the quote for a multiple of the work, or for an unknown amount of it."""
        if factor is None or self.gpu_seconds is None or self.kernel_flop is None:
            unknown: dict[str, Any] = dict.fromkeys(
                ("gpu_seconds", "kernel_flop", "duration", "exchange", "one_device")
            )
            return replace(self, **unknown, by_precision={})
        return replace(
            self,
            gpu_seconds=self.gpu_seconds * factor,
            kernel_flop=int(self.kernel_flop * factor),
            duration=_range(self.duration, factor),
            exchange=_range(self.exchange, factor),
            one_device=_range(self.one_device, factor),
            by_precision={name: seconds * factor for name, seconds in self.by_precision.items()},
        )

    @property
    def price(self) -> tuple[float, float] | None:
        """The expected and the highest price of the job's work. The highest includes the rent during the exchange."""
        if self.gpu_seconds is None or not self.providers or self.price_unknown:
            return None
        rent = self.rent * self.exchange[1] if self.exchange else 0
        runs = 2 if self.verified else 1
        return runs * self.rates[0] * self.gpu_seconds / 3600, runs * (self.rates[1] * self.gpu_seconds + rent) / 3600

    def __str__(self) -> str:
        parts = [self._describe_price()]
        if self.format:
            parts.append(f"{self.format} products")
        for name, seconds in self.by_precision.items():
            if not math.isclose(seconds, self.gpu_seconds or 0):
                other = replace(self, gpu_seconds=seconds, per_batch=False, per_image=False)
                parts.append(f'with precision="{name}", about {other._describe_price().partition(";")[0]}')
        if self.duration:
            parts.append(f"about {_interval(self.duration)}")
        if self.exchange and self.one_device:
            parts.append(f"{_interval(self.exchange)} of it to exchange gradients")
            parts.append(f"{_interval(self.one_device)} on one device")
        if self.device_memory:
            parts.append(f"{size_in_words(self.device_memory)} on the device")
        if self.upload_bytes:
            parts.append(f"{size_in_words(self.upload_bytes)} to upload")
        if self.checks == "none":
            parts.append(f"unchecked, because {self.checks_reason}" if self.checks_reason else "unchecked")
        return "; ".join(parts)

    def _describe_price(self) -> str:
        work = "work not known before the run" if self.gpu_seconds is None else f"{self.gpu_seconds:.3g} GPU-seconds"
        if (self.per_batch or self.per_image) and self.gpu_seconds is not None:
            work = f"per {'image' if self.per_image else 'batch'}: {work}"
        if not self.providers:
            return f"{work}; no provider is free now"
        if self.team:
            return work
        if self.price_unknown:
            return f"{work}, at a price that is unknown until a provider is free"
        if self.price is None:
            return f"{work}, at {self.rates[0]:.4g} to {self.rates[1]:.4g} credits per GPU-hour"
        digits = 9 if self.price[0] < 1e-4 else 6  # A batch can cost less than the ledger's smallest amount.
        low, high = (f"{x:.{digits}f}" for x in self.price)
        return f"{work} for {low} credits" if low == high else f"{work} for {low} to {high} credits"


def _range(ends: Sequence[float] | None, factor: float = 1) -> tuple[float, float] | None:
    return (ends[0] * factor, ends[1] * factor) if ends else None


def _interval(seconds: tuple[float, float]) -> str:
    return " to ".join(dict.fromkeys(tqdm.format_interval(math.ceil(end)) for end in seconds))


def size_in_words(count: float) -> str:
    for unit in ("B", "KiB", "MiB"):
        if count < 1000:
            return f"{count:.3g} {unit}"
        count /= 1024
    return f"{count:.3g} GiB"


class TaskStatus(TypedDict, total=False):
    """The main fields of a task in `meshctl job get -o json`."""

    state: str
    attempt: int
    provider: str
    done: int
    total: int
    text: str
    price_ucr: int
    receipt: dict[str, Any]
    check: dict[str, Any]


class JobStatus(TypedDict, total=False):
    """The main fields of `meshctl job get -o json`. The dict has the others too."""

    job: str
    name: str
    state: str
    shards: int
    stopped: bool
    no_retention: bool
    ended: str | None
    spent_ucr: int
    max_total_ucr: int
    labels: dict[str, str] | None
    tasks: list[TaskStatus] | None


class Job:
    """A job on the mesh. It keeps running when this process ends, and Job(id) finds it again.

    Every method raises NotFound if the mesh has no such job.
    """

    def __init__(self, id: str) -> None:
        self.id: str = id

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self.id!r})"

    def _command(self, verb: str, *flags: str) -> tuple[str, ...]:
        return "job", verb, *flags, "--", self.id

    def status(self) -> JobStatus:
        """Returns the job's state, its cost so far, and the progress of its tasks.

        A durable service that has freed its device has the state "asleep". This method does not wake it.
        """
        status: JobStatus = meshctl.query(*self._command("get"))
        return status

    def wait(self, *, progress: bool = True, timeout: float | None = None) -> JobStatus:
        """Waits until the job has ended.

        Args:
            progress: Whether to show progress on standard error.
            timeout: The most seconds to wait.

        Returns:
            The job's last status.

        Raises:
            StillRunning: The timeout has passed. The job goes on.
            JobFailed: The job was cancelled, or a task has failed. TimedOut and NotFinite are kinds of this.
        """
        deadline = time.monotonic() + (math.inf if timeout is None else timeout)
        with progress_bar(progress, desc=self.id) as bar:
            while not self._has_ended_within(min(deadline - time.monotonic(), _pause_of(bar))):
                try:
                    status = self.status()
                except Error:  # The command for waiting outlasts an outage of the gateway, so it takes over.
                    if time.monotonic() >= deadline:
                        raise
                    bar.close()
                    continue
                if status["ended"] is not None:
                    self._has_ended_within(math.inf)
                    break
                if time.monotonic() >= deadline:
                    raise StillRunning(f"{self.id} is still running after {timeout} s; wait again, or stop it")
                tasks = status.get("tasks") or []
                bar.total = sum(task["total"] for task in tasks) or None
                bar.set_postfix_str(next((task["text"] for task in tasks if task["text"]), status["state"]), False)
                bar.update(sum(task["done"] for task in tasks) - bar.n)
            bar.update((bar.total or 0) - bar.n)
        return self.status()

    def _has_ended_within(self, seconds: float) -> bool:
        """Waits for the job, and raises its failure."""
        timeout = None if seconds == math.inf else max(seconds, 0)
        try:
            meshctl.run(*self._command("wait"), failure=JobFailed, timeout=timeout)
        except subprocess.TimeoutExpired:
            return False
        return True

    def logs(self) -> str:
        """Returns the job's standard output so far, followed by its standard error and log."""
        stdout, stderr = meshctl.run(*self._command("logs"))
        return stdout + messages.split(stderr)[0]

    def download(self, directory: PathLike, *, latest: bool = False) -> Path:
        """Saves the outputs of an ended job or of a sleeping service, and the proof of its bill.

        Args:
            directory: Where to save them. An earlier job's files, and others in the way, move to a subdirectory.
            latest: Save the outputs of the latest checkpoint instead, whether the job runs or has failed.

        Returns:
            The directory. A failed job moves nothing, so in one that is not empty it gets the subdirectory failed-JOB.

        Raises:
            JobFailed: The job has not ended or has failed its check, and latest is not set.
            NotFound: There is no checkpoint yet.
        """
        return self._download(directory, latest=latest, keep=False)

    def arrays(self) -> dict[str, NDArray[Any]]:
        """Waits until the job has ended, and returns the .npy files among its outputs as NumPy arrays.

        The key of /out/y.npy is "y", or "task-0/y" and so on if the job has several tasks. Unlike download, this method
        does not erase a job with no_retention, which may have other outputs.

        Raises:
            JobFailed: The job was cancelled, or a task has failed.
            Error: An output whose name ends with .npy holds no plain array.
        """
        self._has_ended_within(math.inf)
        with tempfile.TemporaryDirectory(prefix="idlemesh-") as directory:
            return read_outputs(self._download(directory, latest=False, keep=True))

    def _download(self, directory: PathLike, *, latest: bool, keep: bool, include: Sequence[str] = ()) -> Path:
        """Saves the outputs, or only stdout and those whose names start with one of the prefixes in include.

        With keep or include, a job with no_retention is not erased afterwards.
        """
        # A download with a size limit may be incomplete, so meshctl erases nothing after one.
        max_size = sys.maxsize if keep else None
        flags = meshctl.flags({"output_dir": os.fspath(directory), "latest": latest, "max_size": max_size})
        flags += meshctl.flags({"include": list(include), "unverified": latest})
        _, stderr = meshctl.run(*self._command("result", *flags), failure=Error if latest else JobFailed)
        for notice in messages.split(stderr)[1]:
            if notice["code"] == CODE_LEFTOVER_FILES:
                warn(notice["text"])
                if (own := Path(directory, "failed-" + self.status()["job"])).is_dir():
                    return own
        return Path(directory)

    def call(self, request: bytes | bytearray | memoryview | str, *, accept_loss: bool = False) -> bytes:
        """Sends a request to a job that has service=True, and returns the reply. Text is sent as UTF-8.

        The first call connects, and later ones use that connection. A request or a reply has up to 256 KiB, or 1 GiB if
        the service is durable. A call to a durable service takes effect exactly once, and waits while the service wakes
        or moves. The calls of several threads to it are in flight together, and to other services they take turns. An
        interrupted call may still take effect.

        Args:
            request: What the service gets.
            accept_loss: Call a durable service although it has lost answered calls, or cannot be saved.

        Raises:
            InvalidInput: The request is too large.
            Error: The job has ended, or a durable service cannot continue from the calls that it has answered. The
                message then says from which call it continues.
        """
        return caller.of(self.id).call(request, accept_loss)

    def call_async(self, request: bytes | bytearray | memoryview | str) -> "Future[bytes]":
        """Is like call, but returns once the request is on its way, so that many calls share a round trip.

        The calls take effect in the order in which they were made. The method blocks while 128 calls or 1 GiB of
        requests have no reply, or one call if the service is not durable. If a call fails, so do all that are in flight
        with it. Wait for the futures before the process ends, and do not call the service from their callbacks.

        Returns:
            The future of the reply, which cannot be cancelled. Its result method raises the errors of call.

        Raises:
            InvalidInput: The request is too large.
            Error: The connection has failed before the request was sent.
        """
        return caller.of(self.id).start(request)

    def stop(self) -> None:
        """Ends the job at its next step. It counts as a success, and its outputs are those of that step."""
        meshctl.run(*self._command("stop"))
        caller.close(self.id)

    def cancel(self) -> None:
        """Cancels the job. Work that is already done is still charged."""
        meshctl.run(*self._command("cancel"))
        caller.close(self.id)


def _pause_of(bar: "tqdm[Any]") -> float:
    """Returns the seconds until a bar needs a new status."""
    return math.inf if bar.disable else max(bar.mininterval, 1)


before_submit: ContextVar[Callable[[Mapping[str, Any]], None] | None] = ContextVar("before_submit", default=None)
"""Gets the options of each job, so that the launcher also knows of those that no trainer submits."""


def submit_command(
    module: PathLike, args: Sequence[str], inputs: Mapping[str, PathLike] | None, options: Mapping[str, Any]
) -> list[str]:
    paths = {name: os.fspath(path) for name, path in (inputs or {}).items()}
    return ["submit", *meshctl.flags({**options, "input": paths, "arg": list(args)}), os.fspath(module)]


def _query_submit(module: PathLike, args: Sequence[str], inputs: Inputs | None, options: Mapping[str, Any]) -> Any:
    with input_paths(inputs or {}) as paths:
        return meshctl.query(*submit_command(module, args, paths, options))


def submit(
    module: PathLike,
    args: Sequence[str] = (),
    *,
    inputs: Inputs | None = None,
    **options: "Unpack[SubmitOptions]",
) -> Job:
    """Submits a job, and returns without waiting for it.

    Args:
        module: A Wasm file, a directory to build, an ONNX file or the name of a bundled module.
        args: The module's arguments.
        inputs: The files and directories that the module sees, by their names under /in. In place of a path, an
            array named "x" becomes the file /in/x.npy.
        **options: The flags of `meshctl submit`, such as shards=8, max_total=5 or verify=True.

    Raises:
        InvalidInput: An option, a file or an array is wrong.
        NoProvider: No provider could run the job.
        InsufficientFunds: The balance does not cover max_total, or the inputs exceed the storage quota.

    Example:
        >>> idlemesh.submit("hello").wait()
        >>> heat = idlemesh.submit("./hotspot", inputs={"power": numpy.ones((512, 512), "f4")}).arrays()["heat"]
    """
    guard = before_submit.get()
    if guard is not None:
        guard(options)
    admitted = _query_submit(module, args, inputs, {**options, "detach": True})
    if "checks_warning" in admitted:
        warn(admitted["checks_warning"])
    return Job(admitted["job"])


def quote(
    module: PathLike,
    args: Sequence[str] = (),
    *,
    inputs: Inputs | None = None,
    **options: "Unpack[SubmitOptions]",
) -> Quote:
    """Returns what submit would cost with the same arguments, without uploading anything.

    Raises:
        InvalidInput: An option, a file or an array is wrong.
    """
    reply = _query_submit(module, args, inputs, {**options, "dry_run": True})
    work, duration, refusal, budget = map(reply.get, ("work", "duration_s", "refusal", "max_total_ucr"))
    hourly_rent = reply["rent"]["high_ucr_per_hour"] if "rent" in reply else 0
    return Quote(
        providers=reply["fit"],
        rates=(reply["low_ucr_per_gpu_hour"] / MICROCREDITS, reply["high_ucr_per_gpu_hour"] / MICROCREDITS),
        gpu_seconds=work["total"] / 1e9 if work else None,
        kernel_flop=work["flop"] if work else None,
        duration=_range(duration),
        device_memory=reply.get("device_memory_bytes") or None,
        upload_bytes=reply.get("upload_bytes"),
        max_total=budget / MICROCREDITS if budget else None,
        timeout=reply.get("timeout_s"),
        refusal=_exception_of(refusal) if refusal else None,
        free_storage=reply.get("free_storage_bytes"),
        exchange=_range(reply.get("exchange_s")),
        one_device=_range(reply.get("one_device_s")),
        one_device_is_faster=reply.get("one_device_is_faster", False),
        by_precision={name: total / 1e9 for name, total in (work or {}).get("by_precision", {}).items()},
        rent=(options.get("pool") or 0) * hourly_rent / MICROCREDITS,
        verified=bool(options.get("verify")),
        checks=reply.get("checks"),
        checks_reason=reply.get("checks_reason"),
        price_unknown=reply.get("price_unknown", False),
        team=reply.get("team", False),
        format=reply.get("format"),
    )


def _exception_of(refusal: Mapping[str, Any]) -> Error:
    hint = f"\ntry: {messages.advice(refusal['hint'])}" if "hint" in refusal else ""
    return messages.exception(refusal["exit_code"], refusal.get("code"), refusal["message"] + hint)


def jobs(**filters: Any) -> list[Job]:
    """Returns your jobs, newest first. The filters are the flags of `meshctl job list`, such as limit=10."""
    return [Job(job["job"]) for job in meshctl.query("job", "list", *meshctl.flags(filters))]


def balance() -> float:
    """Returns the credits that you can spend."""
    return float(meshctl.query("account", "show")["free_ucr"] / MICROCREDITS)


def ledger(**filters: Any) -> list[dict[str, Any]]:
    """Returns ledger entries. The filters are the flags of `meshctl ledger query`, such as job=ID or type="settle"."""
    return list(meshctl.query("ledger", "query", *meshctl.flags(filters)))
