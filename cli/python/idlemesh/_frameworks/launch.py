"""Runs a script with the mesh as its GPU: python -m idlemesh [OPTION...] (SCRIPT | -m MODULE) [ARGUMENT...]"""

import argparse
import atexit
import functools
import importlib.metadata
import json
import multiprocessing
import os
import random
import signal
import sys
import weakref
import zlib
from collections.abc import Callable, Mapping
from typing import Any

import numpy as np

from .._base.errors import BY_EXIT_CODE, Error, warn
from .._base.patching import patch_on_import
from .._base.progress import say
from .._base.versions import check_torch
from .._client.jobs import before_submit
from .._remote.budget import cancel_sweep
from . import children, interpreter, local_training
from .attachment import Attachment
from .command import Command
from .driver import Driver, end_dry_run_of_parent
from .patches import patches_of_libraries

_INTERRUPTED = 130
_NOTHING_COMPUTED = "the script has computed nothing on the mesh, which gets models and large products on the GPU"
_SUMMARY = (
    *("id", "jobs", "training_batches", "evaluation_batches", "spent"),
    *("waits", "idle_seconds", "graphs", "seconds"),
)


class _Cancel(argparse.Action):
    """Runs in place of a script, as --help does."""

    def __call__(self, parser: argparse.ArgumentParser, _: Any, id: Any, *__: Any) -> None:
        try:
            say(f"idlemesh: cancelled jobs: {cancel_sweep(id)}")
        except Error as e:
            parser.exit(_report(e))
        parser.exit()


def _parser() -> argparse.ArgumentParser:
    description = "Run a PyTorch script unchanged, with the mesh as its GPU."
    parser = argparse.ArgumentParser("python -m idlemesh", description=description, allow_abbrev=False)
    parser.add_argument("--max-total", type=float, metavar="CREDITS", help="the most that all processes may spend")
    parser.add_argument("--dry-run", action="store_true", help="quote the first step, and stop there")
    parser.add_argument("--resume", metavar="ID", help="continue the run with this ID, or with a job of this ID")
    parser.add_argument("--cancel", metavar="ID", action=_Cancel, help="cancel the jobs of a run and of its children")
    parser.add_argument(
        "--precision", choices=["float32", "int8"], default="float32", help="the precision of large linear layers"
    )
    parser.add_argument("--no-compare", action="store_true", help="do not compare the first step with eager PyTorch")
    for flag in ("--max-price", "--min-vram", "--region", "--timeout", "--gpu", "--tier", "--memory"):
        parser.add_argument(flag, help=f"pass {flag} to each job; see meshctl submit --help")
    for flag in ("--verify", "--no-hub", "--profile"):
        parser.add_argument(flag, action="store_true", help=f"pass {flag} to each job; see meshctl submit --help")
    parser.add_argument(
        "-o", "--output", choices=["text", "json"], default="text", help="the format of the final summary"
    )
    parser.add_argument("-m", dest="is_module", action="store_true", help="run a module in place of a file")
    parser.add_argument(
        "script", nargs=argparse.PARSER, metavar="SCRIPT", help="a script or a command like torchrun, and its arguments"
    )
    return parser


def main() -> int:
    parser = _parser()
    given = vars(parser.parse_args())
    script, *arguments = given.pop("script")
    output = given.pop("output")
    del given["cancel"]
    if given.pop("is_module"):
        program = interpreter.main_module(script, arguments)
    elif os.path.exists(script):
        program = interpreter.main_path(script, arguments)
    elif (command := _python_command(script)) is not None:
        program = command(arguments)
    else:
        parser.error(f"there is no file {script}, and no Python command of that name")
    outer = Command.inherited()
    is_dry_run = given.pop("dry_run") or outer is not None and outer.dry_run
    attachment = Attachment({}, given.pop("precision"), not given.pop("no_compare"), is_dry_run)
    attachment.is_script = True
    resume = given.pop("resume")
    own = {name: value for name, value in given.items() if value is not None and value is not False}
    attachment.options = own if outer is None else {**outer.options, **own}
    before_submit.set(functools.partial(_guard_job, attachment.dry_run, "max_total" in attachment.options))
    try:
        driver = Driver(attachment, resume)
    except Error as e:
        return _report(e)
    _install(driver)
    return _run(program, driver, output)


def _python_command(name: str) -> Callable[[list[str]], Callable[[], object]] | None:
    """Finds a command that a package of this Python has installed, and returns the function that prepares it."""
    for entry in importlib.metadata.entry_points(group="console_scripts", name=name):
        return functools.partial(interpreter.main_entry_point, entry)
    return None


def _report(error: BaseException) -> int:
    """Prints the exception that has ended a script, and returns the exit code."""
    if isinstance(error, KeyboardInterrupt):
        return _INTERRUPTED
    if not isinstance(error, Error):
        return interpreter.report(error)
    say(f"idlemesh: {error}")
    return next((code for code, kind in BY_EXIT_CODE.items() if isinstance(error, kind)), 1)


def _guard_job(is_dry_run: bool, has_budget: bool, options: Mapping[str, Any]) -> None:
    """Checks a job that the script submits itself, as by calling generate.

    A dry run must submit none, and the launcher's budget does not cover such a job.
    """
    if is_dry_run:
        say("idlemesh: the dry run ends here, because the script would submit a job of its own")
        end_dry_run_of_parent()
        raise SystemExit(0)
    if has_budget and options.get("max_total") is None:
        warn("--max-total does not cover the jobs that the script submits itself; pass max_total to this call too")


def _install(driver: Driver) -> None:
    """Prepares the libraries. The random generators are seeded from the run's ID, so it can be continued unseeded."""
    # OpenMP's threads would spin after each copy of a batch, on cores that the loader's workers or a provider need.
    os.environ.setdefault("OMP_WAIT_POLICY", "PASSIVE")
    seed = zlib.crc32(driver.attachment.id.encode())
    random.seed(seed)
    np.random.seed(seed)

    def open_session(torch: Any) -> None:
        check_torch()
        torch.default_generator.manual_seed(seed)
        driver.open()
        local_training.watch(driver.attachment)

    patch_on_import({"torch": open_session, **patches_of_libraries(driver)})
    children.pass_on_devices()
    if driver.attachment.dry_run:
        signal.signal(signal.SIGTERM, _end_dry_run)


def _ignore(*_: object) -> None:
    """Handles a signal. Unlike SIG_IGN, it is not passed on to new programs."""


def _end_dry_run(*_: object) -> None:
    """Ends the script and its workers, because one of its processes has the quote."""
    signal.signal(signal.SIGTERM, _ignore)
    for child in multiprocessing.active_children():
        child.kill()
    raise SystemExit(0)


def _run(program: Callable[[], object], driver: Driver, output: str) -> int:
    """Runs the script, its threads and its exit handlers, and only then closes the session. Returns the exit code."""
    attachment = driver.attachment
    process = os.getpid()
    code = 0

    def close() -> None:
        nonlocal code
        if os.getpid() != process:  # A fork has inherited this handler.
            return
        try:
            driver.close(has_succeeded=code == 0)
        except BaseException as e:  # noqa: BLE001 - The module atexit would only print it.
            code = _report(e)
        driver.end_command()
        has_children = attachment._children or _has_child_quoted()
        if code == 0 and not attachment.jobs and attachment.quote is None and not has_children:
            say(f"idlemesh: {_NOTHING_COMPUTED}")
        _print_summary(attachment, output)

    # The first finalizer registers the exit handler that removes temporary files, which must outlast the session.
    weakref.finalize(driver, int).detach()
    atexit.register(close)
    try:
        program()
        interpreter.join_threads()
    except BaseException as e:  # noqa: BLE001
        code = _report(e)
        # While the exception is being handled, an exit handler's reads are provisional, so the run can be continued.
        interpreter.shut_down()
        return code
    interpreter.shut_down()
    return code


def _has_child_quoted() -> bool:
    return signal.getsignal(signal.SIGTERM) is _ignore


def _print_summary(attachment: Attachment, output: str) -> None:
    sys.stdout.flush()
    if output == "text":
        say(f"idlemesh: {attachment}")
        return
    summary = {name: getattr(attachment, name) for name in _SUMMARY}
    quote = attachment.quote
    summary["quote"] = quote and {name: getattr(quote, name) for name in ("gpu_seconds", "price", "duration")}
    print(json.dumps(summary))
