"""Tests and times Idlemesh on one device, without a network or Go. The exit status is 1 if a step has failed."""

import argparse
import signal
import sys
import tempfile
from contextlib import closing
from pathlib import Path

from runner import Runner
from steps import Steps


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("results", type=Path, help="the directory whose four files receive the results")
    parser.add_argument("stage", choices=Steps.STAGES, help="a stage, which takes at most eight minutes")
    parser.add_argument("steps", nargs="*", help="the steps to run (default: all of the stage)")
    parser.add_argument("--device", default="cuda:0", help="cuda:N, opencl:N or cpu (default: cuda:0)")
    parser.add_argument("--small", action="store_true", help="use tiny sizes and long limits, for an emulated device")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with (
        tempfile.TemporaryDirectory(prefix="kit-", ignore_cleanup_errors=True) as work,
        closing(Runner(options.results.resolve(), Path(work), is_patient=options.small)) as runner,
    ):
        stage = Steps(runner, options.device, options.small).of(options.stage)
        if unknown := set(options.steps) - {step.name for step in stage}:
            parser.error(f"unknown step {min(unknown)}: use any of {', '.join(step.name for step in stage)}")
        title = f"{options.stage} on {options.device}{', small' if options.small else ''}"
        chosen = [step for step in stage if step.name in options.steps or not options.steps]
        return 0 if runner.run_stage(title, chosen) else 1


if __name__ == "__main__":
    sys.exit(main())
