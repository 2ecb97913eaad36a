"""Cuts generated training programs, continues them in every way, and judges the results.

A program is right if its uncut run follows eager PyTorch, and if its cut run has the bytes and the bill of the uncut
one. It is refused if the package raises InvalidInput, or names a change that it cannot load.
Anything else is wrong.

    PYTHONPATH=. python tests/cuts.py --first 1000 --count 500
"""

import argparse
import collections
import functools
import gc
import json
import math
import os
import random
import sys
import tempfile
import time
import traceback
import warnings
from contextlib import contextmanager, nullcontext, suppress
from pathlib import Path
from typing import NamedTuple
from unittest import mock

import idlemesh
import torch
from idlemesh._client import meshctl
from idlemesh._training.job_files import TrainingJob
from processes import build_meshctl, temporary_mesh
from programs import Script, draw

# The run finishes at the cut, and a further call trains the remaining batches.
STAGE_WAYS = ("resume-run", "resume-id", "resume-file", "wait", "load", "pick-up", "pick-up-file")
# The step at the cut fails. The same call is repeated with resume=, or the remaining batches follow a load.
FAILURE_WAYS = ("fail-resume-id", "fail-resume-file", "fail-resume-run", "fail-load-resume", "fail-load-rest")
# A stream's first part ends near the cut. All but the first way leave the stream, and repeat the call with resume=.
STREAM_WAYS = ("stream", "stream-pause", "stream-stop", "stream-cancel", "stream-repeat")
WAYS = STAGE_WAYS + FAILURE_WAYS + STREAM_WAYS

# Only this warning excuses a difference: a new process cannot create an object that the run has created.
EXCUSE = "cannot be loaded here"
# The package attributes its warnings to the files that call it.
_CALLERS = (__file__, draw.__code__.co_filename)
# A kernel copies a journal of this size or more into its variable, which costs a tiny model as much as several steps.
_MIN_COPIED_BYTES = 4096
_FLOP_PER_JOURNAL_BYTE = 41


class Cut(NamedTuple):
    step: int
    """The number of steps before the cut."""
    way: str

    def __str__(self):
        return f"{self.way}@{self.step}"


class Outcome(NamedTuple):
    verdict: str
    """One of "right", "refused" and "wrong"."""
    reason: str = ""
    traceback: str = ""


class Difference(Exception):
    """Two runs disagree."""


def is_possible(program, cut):
    """Reports whether a script can continue in a way, and expect the result of an uncut run."""
    if cut.way in STAGE_WAYS:
        if cut.step % program.epoch_steps == 0:
            return True
        if program.shuffles_with_state:
            return False
        # At the end of its loader, train ends a group of batches and the scheduler's epoch.
        return program.api == "loop" or (program.updates_in(cut.step - 1) and program.scheduler_interval != "epoch")
    if cut.way in FAILURE_WAYS and not program.updates_in(cut.step):
        return False
    if cut.way == "fail-load-rest":
        return not program.uses_host_generators and (program.api == "loop" or program.updates_in(cut.step - 1))
    return cut.way not in ("fail-resume-run", "fail-load-resume") or not program.changes_opaque_objects


def draw_cuts(program, ways=WAYS, count=2):
    """Returns up to count cuts at different steps, each with another of the ways."""
    rng, cuts = random.Random(f"cuts of {program.seed}"), {}
    for way in rng.sample(ways, len(ways)):
        steps = [step for step in range(1, program.steps) if step not in cuts and is_possible(program, Cut(step, way))]
        if steps and len(cuts) < count:
            notable = {*range(0, program.steps, program.epoch_steps), *(change.step for change in program.changes)}
            (step,) = rng.choices(steps, [4 if step in notable else 1 for step in steps])
            cuts[step] = way
    if program.has_after_epoch or "validation" in program.traits:
        _split_off_partial_epochs(program, cuts)
    return sorted(Cut(*item) for item in cuts.items())


def _split_off_partial_epochs(program, cuts):
    """A call treats all its epochs alike, so the start of an epoch that it must not end needs a call of its own."""
    for step, way in list(cuts.items()):
        first = step - step % program.epoch_steps
        if way in STAGE_WAYS and first and cuts.get(first) not in STAGE_WAYS:
            cuts[first] = way


class CutRun:
    """Runs a program through its cuts. A new Script stands for a new process."""

    def __init__(self, program, directory):
        self.program, self.directory = program, directory
        self.script = Script(program)
        self.metrics = collections.defaultdict(list)
        self.steps = range(0)  # of the current call
        self.resume = None
        self.is_streamed = False
        self.loaded = None  # the ID or the file of the run that the script has loaded just before the current call

    def run(self, cuts):
        ends = [cut for cut in cuts if cut.way in STAGE_WAYS] + [Cut(self.program.steps, "wait")]
        for end in ends:
            self.steps = range(self.steps.stop, end.step)
            run = self._run_stage([cut for cut in cuts if cut.step in self.steps])
            self._end_stage(run, end)

    def _submit(self, poisoned=None):
        return self.script.submit(self.steps, poisoned, resume=self.resume, stream=self.is_streamed)

    def _run_stage(self, cuts):
        streams = [cut for cut in cuts if cut.way in STREAM_WAYS]
        self.is_streamed = bool(streams)
        if streams and isinstance(self.resume, str) and not os.path.exists(self.resume):
            self.resume = idlemesh.Run(self.resume)  # With an ID, the call would stand for a repetition.
        with self._first_part_until(streams[0].step) if streams else nullcontext():
            for cut in cuts:
                if cut.way in FAILURE_WAYS:
                    self._fail(cut)
            run = self._submit()
            for way in sorted((cut.way for cut in streams), key=STREAM_WAYS.index):
                run = self._interrupt_stream(run, way)
            if streams:
                list(run.follow())
            return run

    def _first_part_until(self, step):
        steps = max(step - self.steps.start, len(self.steps) // 7, 1)  # Parts double, so this gives three at most.
        return mock.patch("idlemesh._training.stream._FIRST_BYTES", steps * self.script.batch_bytes())

    def _interrupt_stream(self, run, way):
        if way == "stream":
            return run
        if way == "stream-stop":
            run.stop()
        elif way == "stream-cancel":
            run.cancel()
        elif way == "stream-repeat":
            run.wait(progress=False)
        earlier = self.resume
        self._restart(run.id)
        try:
            return self._submit()
        except idlemesh.NotFound:
            if way not in ("stream-stop", "stream-cancel") or run.logs().count('{"train":'):
                raise
        # The run has ended before its first step, and the error says to repeat its call.
        self._restart(earlier)
        return self._submit()

    def _fail(self, cut):
        run = self._submit(poisoned=cut.step)
        with suppress(idlemesh.NotFinite):
            run.wait(progress=False)
            raise Difference(f"the poisoned step {cut.step} has not failed")
        if cut.way in ("fail-load-resume", "fail-load-rest"):
            run.load()
            _check_steps(run, cut.step - self.steps.start)
        if cut.way == "fail-resume-id":
            self._restart(run.id)
        elif cut.way == "fail-resume-file":
            self._restart(self._save(run))
        elif cut.way == "fail-load-rest":
            self._add_metrics(run)
            self.script.restore_settings(cut.step)
            self.steps = range(cut.step, self.steps.stop)
            self.resume, self.loaded = None, run.id
        else:
            self.resume = run

    def _restart(self, resume):
        """Starts a new process, which is about to make the current call with resume."""
        self.script, self.resume = Script(self.program), resume
        if self.loaded:
            self.script.pick_up(self.loaded).load()
        self.script.restore_settings(self.steps.start, outside_state=bool(self.loaded))

    def _end_stage(self, run, cut):
        self.steps, stage = range(cut.step, cut.step), self.steps
        self.resume = self.loaded = None
        if cut.way == "resume-run":  # The objects never get this stage's state.
            for metrics in run.follow():
                for name, value in metrics.items():
                    self.metrics[name].append(value)
            self.resume = run
            return
        if cut.way in ("load", "pick-up-file"):
            list(run.follow())
        if cut.way in ("pick-up", "pick-up-file"):
            source = run.id if cut.way == "pick-up" else self._save(run)
            self.script = Script(self.program)
            self.script.restore_settings(cut.step, outside_state=True)
            run = self.script.pick_up(source)
        else:
            source = run.id
        if cut.way in ("load", "pick-up-file"):
            run.load()
        else:
            run.wait(progress=False)
        _check_steps(run, len(stage))
        self._add_metrics(run)
        if cut.way in ("resume-id", "resume-file"):
            self._restart(run.id if cut.way == "resume-id" else self._save(run))
        else:
            self.loaded = source

    def _add_metrics(self, run):
        for name, values in run.metrics.items():
            self.metrics[name] += values

    def _save(self, run):
        path = os.path.join(tempfile.mkdtemp(dir=self.directory), "checkpoint")
        run.save(path)
        return path


def _check_steps(run, steps):
    if run.steps != steps:
        raise Difference(f"the run has loaded {run.steps} steps instead of {steps}")


class Bill:
    """The training steps that some jobs have reported, and the FLOP of their receipts without the journals."""

    def __init__(self):
        self.steps = self.flop = 0
        self._uncounted = {}  # the size of each job's journal

    @contextmanager
    def counting(self):
        """Counts the jobs that are submitted in the context. A stream's parts must be read before they are erased."""
        run = meshctl.run

        def observe(*args, **options):
            if args[:2] == ("job", "erase") and args[-1] in self._uncounted:
                self._count(args[-1])
            out, err = run(*args, **options)
            if "submit" in args and "--detach" in args:
                self._uncounted[json.loads(out)["job"]] = len(save.call_args.args[1])
            return out, err

        saving = mock.patch.object(TrainingJob, "save", autospec=True, side_effect=TrainingJob.save)
        with mock.patch.object(meshctl, "run", observe), saving as save:
            yield self
        for job in list(self._uncounted):
            self._count(job)

    def _count(self, job):
        size = self._uncounted.pop(job)
        journal = _FLOP_PER_JOURNAL_BYTE * size if size >= _MIN_COPIED_BYTES else 0
        for entry in idlemesh.ledger(job=job, type="settle"):
            self.flop += max(entry["receipt"]["usage"].get("flop", 0) - journal, 0)
        self.steps += idlemesh.Job(job).logs().count('{"train":')


def run_on_mesh(program, cuts):
    """Returns the program's metrics and final values by name, and its bill."""
    with tempfile.TemporaryDirectory() as directory, Bill().counting() as bill:
        run = CutRun(program, directory)
        run.run(cuts)
    assert bill.steps == program.steps, f"the mesh has trained {bill.steps} steps instead of {program.steps}"
    return _results(run.script, run.metrics), bill


def _results(script, metrics):
    series = {name: torch.tensor(values, dtype=torch.float64) for name, values in metrics.items()}
    return {f"{name}[{i}]": x for name, values in series.items() for i, x in enumerate(values)} | script.values()


def _is_identical(got, want):
    if not isinstance(got, torch.Tensor) or not isinstance(want, torch.Tensor):
        return type(got) is type(want) and got == want
    is_alike = got.dtype == want.dtype and got.shape == want.shape
    return is_alike and torch.equal(got.reshape(-1).view(torch.uint8), want.reshape(-1).view(torch.uint8))


def _eager_results(program, in_float32):
    script = Script(program, in_float32)
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")
        return _results(script, script.run_eagerly())


def _tolerance(program, eager):
    """Returns the relative error that a value may have beside eager PyTorch in float32.

    Weights in bfloat16 lose a part of each update, so the bound grows with PyTorch's own largest error in that type.
    """
    if program.dtype != "bfloat16":
        return 5e-4 if program.dtype == "float32" else 1e-2
    rounded = _eager_results(program, in_float32=False)
    pairs = [(rounded[name], x.double()) for name, x in eager.items() if isinstance(x, torch.Tensor) and x.any()]
    return 1e-2 + 2 * max(float((got - want).norm() / want.norm()) for got, want in pairs)


def _follows_eager(program, tolerance, got, want):
    if not isinstance(got, torch.Tensor) or not isinstance(want, torch.Tensor):
        return math.isclose(got, want) if type(got) is type(want) is float else _is_identical(got, want)
    if "dropout" in program.traits:  # The mesh draws other numbers.
        return got.shape == want.shape
    return got.shape == want.shape and (got.double() - want).norm() <= tolerance * want.double().norm() + 2e-6


def _compare(subject, got, want, agree):
    names = [name for name in want | got if name not in got or name not in want or not agree(got[name], want[name])]
    if names:
        first = " instead of ".join(_describe(values.get(names[0], "missing")) for values in (got, want))
        raise Difference(f"{subject} in {len(names)} values: {names[0]} is {first}")


def _describe(value):
    if not isinstance(value, torch.Tensor):
        return repr(value)
    return f"{value.item():.9g}" if value.numel() == 1 else f"{value.dtype} of norm {value.double().norm():.9g}"


def _check(program, cuts):
    eager = _eager_results(program, in_float32=True)
    follows = functools.partial(_follows_eager, program, _tolerance(program, eager))
    uncut, due = run_on_mesh(program, [])
    _compare("the uncut run differs from eager PyTorch", uncut, eager, follows)
    if not cuts:
        return
    cut, paid = run_on_mesh(program, cuts)
    _compare("the cut run differs from the uncut one", cut, uncut, _is_identical)
    # A step that fails is billed too. A number that is constant within one job can save an operator in each step.
    failed = sum(way in FAILURE_WAYS for _, way in cuts) / program.steps
    ratio = paid.flop / due.flop
    assert 0.95 < ratio < 1.05 + 2 * failed, f"the cut run was billed for {ratio:.0%} of the uncut run's FLOP"


def judge(program, cuts):
    """Runs a program eagerly, uncut and cut, on the current mesh."""
    with warnings.catch_warnings(record=True) as caught, mock.patch.dict(os.environ):
        warnings.simplefilter("always", UserWarning)
        try:
            _check(program, cuts)
        except idlemesh.InvalidInput as e:
            return Outcome("refused", str(e), traceback.format_exc())
        except Difference as e:
            messages = [str(w.message) for w in caught if w.category is UserWarning and w.filename in _CALLERS]
            causes = [message for message in messages if EXCUSE in message]
            return Outcome("refused", f"warned that {causes[0]}; {e}") if causes else Outcome("wrong", str(e))
        except Exception as e:  # noqa: BLE001 - A crash is one more wrong result.
            return Outcome("wrong", f"{type(e).__name__}: {e}", traceback.format_exc())
    return Outcome("right")


@contextmanager
def _unquoted_mesh():
    empty = idlemesh.Quote(providers=1, rates=(0, 0), gpu_seconds=None, kernel_flop=None)
    with (
        tempfile.TemporaryDirectory() as directory,
        mock.patch("idlemesh._training.submission.quote", lambda *_, **__: empty),
        mock.patch.object(meshctl, "meanwhile", lambda *_: nullcontext()),
    ):
        if not os.environ.get("IDLEMESH_MESHCTL"):
            os.environ["IDLEMESH_MESHCTL"] = str(build_meshctl(Path(directory)))
        os.environ["IDLEMESH_CACHE"] = os.path.join(directory, "cache")
        with temporary_mesh():
            yield


def _fill_cache(program):
    with warnings.catch_warnings(record=True), mock.patch.dict(os.environ), suppress(idlemesh.InvalidInput):
        Script(program).submit(range(program.steps), dry_run=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--first", type=int, default=0, help="the first seed")
    parser.add_argument("--count", type=int, default=1, help="the number of programs")
    parser.add_argument("--seeds", type=int, nargs="+", help="run these seeds instead")
    parser.add_argument("--cuts", type=int, default=2, help=f"the ways in each program; {len(WAYS)} gives all")
    parser.add_argument("--ways", nargs="+", choices=WAYS, default=WAYS, help="draw only from these ways")
    parser.add_argument("--traceback", action="store_true", help="print where a program was refused or has crashed")
    parser.add_argument("--warm", action="store_true", help="fill the cache with a dry run of each program first")
    args = parser.parse_args()
    torch.set_num_threads(1)
    verdicts = dict.fromkeys(("right", "refused", "wrong"), 0)
    with _unquoted_mesh():
        for number, seed in enumerate(args.seeds or range(args.first, args.first + args.count)):
            program, started = draw(seed), time.monotonic()
            cuts = draw_cuts(program, args.ways, args.cuts)
            if args.warm:
                _fill_cache(program)
            outcome = judge(program, cuts)
            verdicts[outcome.verdict] += 1
            summary = f"{seed} {outcome.verdict} {time.monotonic() - started:.1f}s"
            print(summary, program, " ".join(map(str, cuts)), " ".join(outcome.reason.split()), sep=" | ", flush=True)
            if args.traceback:
                print(outcome.traceback, end="")
            if number == 0:
                gc.freeze()  # The garbage collector need not walk the libraries, which are all imported by now.
    gc.unfreeze()  # Triton's bindings would report their frozen objects as leaks.
    print(", ".join(f"{count} {verdict}" for verdict, count in verdicts.items()))
    return 1 if verdicts["wrong"] else 0


if __name__ == "__main__":
    sys.exit(main())
