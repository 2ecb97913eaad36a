"""The GPU kit keeps going after a failure, accepts only the device that it asked for, and suits an older Python."""

import runpy
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from processes import ROOT

KIT = ROOT / "cli/dist/kit"
sys.path.append(str(KIT))
from runner import Failure, Runner, Skip, Step

sys.path.remove(str(KIT))
# The kit's module steps has the name of one in this directory.
steps = runpy.run_path(str(KIT / "steps.py"))
backport = runpy.run_path(str(KIT / "build.py"))["backport"]


@pytest.fixture
def runner(tmp_path: Path) -> Iterator[Runner]:
    with closing(Runner(tmp_path / "results", tmp_path)) as runner:
        yield runner


def test_a_step_that_fails_hangs_or_raises_does_not_stop_the_others(runner: Runner) -> None:
    crash = ["sh", "-c", 'echo "illegal address" > "$CUDA_LOG_FILE"; printf "lost\\n  try: again\\n" >&2; exit 3']
    stage = [
        Step("crashes", 600, lambda: runner.run(crash)),
        Step("hangs", 0, lambda: runner.run(["sleep", "600"])),
        Step("raises", 600, lambda: str(int("x"))),
        Step("passes", 600, lambda: runner.run(["echo", "a|b"])),
    ]
    assert not runner.run_stage("stage", stage)
    results = (runner.results / "results.md").read_text()
    for text in "exit status 3: lost |", "time ran out", "ValueError", r"a\|b", "Failed: crashes, hangs, raises.":
        assert text in results
    assert "#### crashes: cuda.log\nillegal address" in (runner.results / "driver.log").read_text()


def test_a_watch_can_skip_one_step(runner: Runner) -> None:
    def skip() -> None:
        raise Skip("no own kernels")

    def wait() -> str:
        runner.watch = skip
        return runner.run(["sleep", "600"])

    assert runner.run_stage("stage", [Step("waits", 600, wait), Step("next", 600, lambda: runner.run(["true"]))])
    assert (runner.results / "results.md").read_text().count("| skipped |") == 1


def test_steps_after_the_end_of_a_stage_fail_it(runner: Runner) -> None:
    runner.patience = 0
    assert not runner.run_stage("stage", [Step("late", 600, lambda: "found")])
    assert "| late | not run |" in (runner.results / "results.md").read_text()


@pytest.mark.parametrize("backends", [[], ["cpu"], ["cuda", "cpu"]])
def test_work_on_another_device_fails(backends: list[str]) -> None:
    steps["require_backend"]([{"device": {"backend": "cuda"}}], "cuda:0")
    with pytest.raises(Failure, match="meant for cuda:0"):
        steps["require_backend"]([{"device": {"backend": backend}} for backend in backends], "cuda:0")


def test_training_names_the_first_step_that_differs() -> None:
    with pytest.raises(Failure, match="step 2 is 2"):
        steps["require_same_training"]({"losses": [1, 2, 3], "hash": "a"}, {"losses": [1, 5, 6], "hash": "b"})
    with pytest.raises(Failure, match="the hash is a"):
        steps["require_same_training"]({"losses": [1], "hash": "a"}, {"losses": [1], "hash": "b"})


def test_the_package_has_a_backport() -> None:
    for path in (ROOT / "cli/python/idlemesh").rglob("*.py"):
        compile(backport(path.read_text("utf-8")), path, "exec")
    with pytest.raises(SyntaxError):
        backport("t'a template needs Python 3.14'")
