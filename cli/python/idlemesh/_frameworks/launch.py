"""Runs a script with the mesh as its GPU: python -m idlemesh [OPTION...] SCRIPT [ARGUMENT...]"""

import argparse
import functools
import json
import os
import random
import runpy
import sys
import zlib
from collections.abc import Mapping
from typing import Any

import numpy as np

from .._base.errors import BY_EXIT_CODE, Error, warn
from .._base.patching import patch_on_import
from .._base.progress import say
from .._base.versions import check_torch
from .._client.jobs import before_submit
from . import local_training
from .attachment import Attachment
from .driver import Driver
from .patches import patches_of_libraries

_INTERRUPTED = 130
_SUMMARY = ("id", "jobs", "training_batches", "evaluation_batches", "spent", "waits", "idle_seconds")


def _parser() -> argparse.ArgumentParser:
    description = "Run a PyTorch script unchanged, with the mesh as its GPU."
    parser = argparse.ArgumentParser("python -m idlemesh", description=description, allow_abbrev=False)
    parser.add_argument("--max-total", type=float, metavar="CREDITS", help="the most that the whole script may spend")
    parser.add_argument("--dry-run", action="store_true", help="quote the first step, and stop there")
    parser.add_argument("--resume", metavar="ID", help="continue the run with this ID, or with a job of this ID")
    parser.add_argument(
        "--precision", choices=["float32", "int8"], default="float32", help="the precision of large linear layers"
    )
    parser.add_argument("--no-compare", action="store_true", help="do not compare the first step with eager PyTorch")
    for flag in ("--max-price", "--min-vram", "--region", "--timeout", "--gpu", "--tier", "--memory"):
        parser.add_argument(flag, help=f"pass {flag} to each job; see meshctl submit --help")
    for flag in ("--verify", "--no-hub"):
        parser.add_argument(flag, action="store_true", help=f"pass {flag} to each job; see meshctl submit --help")
    parser.add_argument(
        "-o", "--output", choices=["text", "json"], default="text", help="the format of the final summary"
    )
    parser.add_argument("script")
    parser.add_argument("arguments", nargs=argparse.REMAINDER, help="the arguments to pass to the script")
    return parser


def main() -> int:
    parser = _parser()
    given = vars(parser.parse_args())
    script, output = given.pop("script"), given.pop("output")
    if not os.path.isfile(script):
        parser.error(f"there is no file {script}")
    sys.argv = [script, *given.pop("arguments")]
    sys.path[0] = os.path.dirname(os.path.realpath(script))
    attachment = Attachment({}, given.pop("precision"), not given.pop("no_compare"), given.pop("dry_run"))
    attachment.is_script = True
    resume = given.pop("resume")
    attachment.options = {name: value for name, value in given.items() if value is not None}
    before_submit.set(functools.partial(_guard_job, attachment.dry_run, "max_total" in attachment.options))
    try:
        driver = Driver(attachment, resume)
    except Error as e:
        return _fail(e)
    try:
        _run(script, driver)
    except KeyboardInterrupt:
        return _INTERRUPTED
    except Error as e:
        return _fail(e)
    finally:
        _print_summary(attachment, output)
    return 0


def _fail(error: Error) -> int:
    """Prints an error, and returns its exit code."""
    say(f"idlemesh: {error}")
    return next((code for code, kind in BY_EXIT_CODE.items() if isinstance(error, kind)), 1)


def _guard_job(is_dry_run: bool, has_budget: bool, options: Mapping[str, Any]) -> None:
    """Checks a job that the script submits itself, as by calling generate.

    A dry run must submit none, and the launcher's budget does not cover such a job.
    """
    if is_dry_run:
        say("idlemesh: the dry run ends here, because the script would submit a job of its own")
        raise SystemExit(0)
    if has_budget and options.get("max_total") is None:
        warn("--max-total does not cover the jobs that the script submits itself; pass max_total to this call too")


def _run(script: str, driver: Driver) -> None:
    """Runs the script. The random generators are seeded from the run's ID, so that it can be continued unseeded."""
    attachment = driver.attachment
    seed = zlib.crc32(attachment.id.encode())
    random.seed(seed)
    np.random.seed(seed)

    def open_session(torch: Any) -> None:
        check_torch()
        torch.default_generator.manual_seed(seed)
        driver.open()
        local_training.watch(attachment)

    patch_on_import({"torch": open_session, **patches_of_libraries(driver)})
    try:
        runpy.run_path(script, run_name="__main__")
    except BaseException as e:
        driver.close(has_succeeded=isinstance(e, SystemExit) and not e.code)
        raise
    driver.close(has_succeeded=True)
    if not attachment.jobs and attachment.quote is None:
        say("idlemesh: the script has computed nothing on the mesh; only a torch.nn.Module or an optimizer moves there")


def _print_summary(attachment: Attachment, output: str) -> None:
    sys.stdout.flush()
    if output == "text":
        say(f"idlemesh: {attachment}")
        return
    summary = {name: getattr(attachment, name) for name in _SUMMARY}
    quote = attachment.quote
    summary["quote"] = quote and {name: getattr(quote, name) for name in ("gpu_seconds", "price", "duration")}
    print(json.dumps(summary))
