"""Runs the steps of a stage within their time limits, and writes each result as soon as it is known."""

import os
import shlex
import shutil
import signal
import subprocess
import tempfile
import time
import traceback
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

# These are seconds. A stage leaves the rest of its eight minutes to stopping processes and collecting logs.
STAGE_TIME, STOP_TIME, DIAGNOSIS_TIME = 450, 5, 5
# An emulated device gets this multiple of each limit.
PATIENCE = 10
# A log gets this many characters from the end of each output.
MAX_OUTPUT = 200_000

type Command = Sequence[str | Path]


class Failure(Exception):
    """Says why a step has failed."""


class Skip(Exception):
    """Says why a step does not apply to the device."""


@dataclass(frozen=True)
class Step:
    name: str
    seconds: float
    run: Callable[[], str]  # It returns what it has found, or raises Failure or Skip.


def stop(process: subprocess.Popen[bytes]) -> None:
    """Interrupts a process, so that it can print what it has, and then kills its whole group."""
    if process.poll() is None:
        process.send_signal(signal.SIGINT)
        with suppress(subprocess.TimeoutExpired):
            process.wait(STOP_TIME)
    with suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    with suppress(subprocess.TimeoutExpired):  # A process can hang in the driver, where no signal ends it.
        process.wait(1)


def last_line(text: str) -> str:
    return text.strip().rpartition("\n")[2]


def last_message(stderr: str) -> str:
    """Returns the last two lines that are not indented, since advice or a summary may follow an error."""
    return "; ".join([line for line in stderr.splitlines() if line[:1].strip()][-2:])


class Runner:
    """Owns the result files and every process of a stage. Servers write their logs to files *.log below work."""

    def __init__(self, results: Path, work: Path, is_patient: bool = False) -> None:
        results.mkdir(parents=True, exist_ok=True)
        self.results = results
        self.work = work
        self.patience = PATIENCE if is_patient else 1
        self.deadline = 0.0
        self.watch: Callable[[], None] = lambda: None  # It is called while a command runs, and may end the step.
        self.servers: list[subprocess.Popen[bytes]] = []
        self.copied: dict[Path, int] = {}  # The values are the bytes of each log that driver.log already has.
        cuda_log = work / "cuda.log"
        cuda_log.touch()  # A confined worker cannot create it.
        self.environment = os.environ | {"CUDA_LOG_FILE": str(cuda_log), "PYTHONUNBUFFERED": "1"}

    def append(self, name: str, text: str) -> None:
        with (self.results / name).open("a", encoding="utf-8") as file:
            file.write(text + "\n")

    def say(self, line: str) -> None:
        print(line, flush=True)
        self.append("results.md", line)

    def run_stage(self, title: str, steps: Sequence[Step]) -> bool:
        """Runs every step for which time is left, whatever the earlier ones did, and reports whether none failed."""
        end = time.monotonic() + STAGE_TIME * self.patience
        self.say(f"\n## {title}\n\n| Step | Verdict | Seconds | Found |\n|---|---|--:|---|")
        failed = []
        for step in steps:
            began = time.monotonic()
            self.deadline = min(end, began + step.seconds * self.patience)
            verdict, found = self.attempt(step) if began < end else ("not run", "the stage's time is up")
            self.watch = lambda: None
            cell = " ".join(found.split()).replace("|", r"\|")
            self.say(f"| {step.name} | {verdict} | {time.monotonic() - began:.0f} | {cell} |")
            self.copy_logs(step.name)
            if verdict == "fail":
                self.diagnose()
            if verdict not in ("ok", "skipped"):
                failed.append(step.name)
        self.say(f"\nFailed: {', '.join(failed)}." if failed else "\nNo step has failed.")
        return not failed

    def attempt(self, step: Step) -> tuple[str, str]:
        self.append("commands.log", f"\n#### {step.name}")
        try:
            return "ok", step.run()
        except Skip as skip:
            return "skipped", str(skip)
        except Failure as failure:
            return "fail", str(failure)
        except Exception as error:  # noqa: BLE001 A bug in one step must not cost the others.
            self.append("commands.log", traceback.format_exc())
            return "fail", repr(error)

    def copy_logs(self, step: str) -> None:
        """Adds to driver.log what the CUDA driver and the nodes have written since the last call."""
        for path in sorted([*self.work.glob("*.log"), *self.work.glob("*/*.log")]):
            data = path.read_bytes()
            start = self.copied.get(path, 0)
            if new := data[start if start <= len(data) else 0 :].decode(errors="replace"):
                self.append("driver.log", f"#### {step}: {path.relative_to(self.work)}\n{new[-MAX_OUTPUT:]}")
            self.copied[path] = len(data)

    def diagnose(self) -> None:
        """Adds to driver.log the GPU's state, and the end of the kernel's log, which has the driver's Xid errors."""
        self.deadline = time.monotonic() + DIAGNOSIS_TIME
        for command in ["dmesg"], ["nvidia-smi", "-q"]:
            if shutil.which(command[0]):
                _, out, err = self.capture(command)
                lines = (out + err).splitlines()
                self.append("driver.log", "\n".join([f"$ {shlex.join(command)}", *lines[-300:]]))

    def capture(self, command: Command, **environment: str) -> tuple[int | None, str, str]:
        """Returns a command's exit status, stdout and stderr. The status is None if the step's time has run out."""
        with tempfile.TemporaryFile() as out, tempfile.TemporaryFile() as err:
            process = self.spawn(command, out.fileno(), err.fileno(), environment)
            status = None
            try:
                while status is None and time.monotonic() < self.deadline:
                    self.watch()
                    with suppress(subprocess.TimeoutExpired):
                        status = process.wait(0.2)
            finally:
                stop(process)
            out.seek(0)
            err.seek(0)
            return status, out.read().decode(errors="replace"), err.read().decode(errors="replace")

    def spawn(self, command: Command, out: int, err: int, environment: dict[str, str]) -> subprocess.Popen[bytes]:
        return subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL,
            stdout=out,
            stderr=err,
            cwd=self.work,
            env=self.environment | environment,
            start_new_session=True,
        )

    def try_run(self, command: Command, **environment: str) -> tuple[str, str | None]:
        """Logs a command and its output. It returns the stdout, and the reason if the command has failed."""
        self.append("commands.log", f"$ {shlex.join(map(str, command))}")
        status, out, err = self.capture(command, **environment)
        self.append("commands.log", f"{err[-MAX_OUTPUT:]}{out[-MAX_OUTPUT:]}")
        if status is None:
            return out, f"the step's time ran out: {last_message(err)}"
        return out, f"exit status {status}: {last_message(err)}" if status else None

    def run(self, command: Command, **environment: str) -> str:
        """Returns the stdout of a command that must succeed."""
        out, why = self.try_run(command, **environment)
        if why:
            raise Failure(why)
        return out

    def serve(self, name: str, command: Command, ready: str) -> subprocess.Popen[bytes]:
        """Starts a server, and waits until its log has the text ready."""
        self.append("commands.log", f"$ {shlex.join(map(str, command))} &")
        path = self.work / f"{name}-{len(self.servers)}.log"
        with path.open("wb") as log:
            server = self.spawn(command, log.fileno(), log.fileno(), {})
        self.servers.append(server)
        while ready not in (text := path.read_text("utf-8", "replace")):
            if server.poll() is not None or time.monotonic() > self.deadline:
                stop(server)
                raise Failure(f"{name} has not started: {last_message(text)}")
            time.sleep(0.05)
        return server

    def close(self) -> None:
        for server in self.servers:
            if server.returncode is None:
                stop(server)
        self.copy_logs("end")
