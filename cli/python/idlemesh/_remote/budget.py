"""The credits that the processes of one command share.

A job's limit is held in escrow, so the sum of those limits bounds what the command can spend. Nobody knows how many
processes will train. Each job therefore starts with a share of the budget, and is topped up as it spends that. The
account is an SQLite file, which gives all platforms a lock between processes.
"""

import os
import sqlite3
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path

from .._base import cache
from .._base.errors import Error, JobFailed
from .._client import meshctl
from .._client.jobs import MICROCREDITS, Job, JobStatus

SWEEP_LABEL = "idlemesh.sweep"  # This label holds the ID that all jobs of one command share.
DEFAULT_TOTAL = 0.5
MAX_JOBS = 1_000_000

_DIRECTORY = "budgets"
_KEPT_SECONDS = 30 * 24 * 3600  # A process may outlive the command that has started it, so an account stays that long.
_LOCK_SECONDS = 60
_SCHEMA = """
CREATE TABLE IF NOT EXISTS command (total INTEGER, is_cancelled INTEGER);
CREATE TABLE IF NOT EXISTS runs (id TEXT PRIMARY KEY, spent INTEGER, reserved INTEGER, process INTEGER, job TEXT);
CREATE TABLE IF NOT EXISTS settings (process INTEGER PRIMARY KEY, text TEXT);
"""


class Budget:
    """One command's account, in microcredits. Threads and processes may use it concurrently."""

    def __init__(self, path: Path) -> None:
        self.path = path

    @classmethod
    def create(cls, id: str, credits: float) -> "Budget":
        """Opens the account of a command. One that is continued keeps what its processes have spent."""
        try:
            directory = cache.directory(_DIRECTORY)
        except OSError:
            directory = Path(tempfile.mkdtemp(prefix="idlemesh-"))
        for path in directory.iterdir():
            with suppress(OSError):
                if path.stat().st_mtime < time.time() - _KEPT_SECONDS:
                    path.unlink()
        budget = cls(directory / id)
        budget.set_total(credits)
        return budget

    @property
    def id(self) -> str:
        """The ID of the command's own run."""
        return self.path.name

    @contextmanager
    def _locked(self) -> Iterator[sqlite3.Connection]:
        try:
            with closing(sqlite3.connect(self.path, timeout=_LOCK_SECONDS)) as db, db:
                db.executescript(_SCHEMA)
                db.execute("BEGIN IMMEDIATE")
                yield db
        except sqlite3.Error as e:
            raise Error(f"cannot keep the budget in {self.path}: {e}; set IDLEMESH_CACHE to a local disk") from None

    def set_total(self, credits: float) -> None:
        with self._locked() as db:
            db.execute("DELETE FROM command")
            db.execute("INSERT INTO command VALUES (?, 0)", [round(credits * MICROCREDITS)])

    def save_settings(self, text: str) -> None:
        """Stores what this process passes on to its children, in place of what it has stored before."""
        with self._locked() as db:
            db.execute("REPLACE INTO settings VALUES (?, ?)", [os.getpid(), text])

    def settings(self, process: int) -> str:
        with self._locked() as db:
            row = db.execute("SELECT text FROM settings WHERE process = ?", [process]).fetchone()
        if row is None:
            raise Error(f"{self.path} was deleted while its command ran; start the command again")
        return str(row[0])

    def settle(self, run: str, spent: int) -> None:
        """Notes what a run has spent on all its jobs, which have ended, and frees the rest of its share."""
        with self._locked() as db:
            db.execute("REPLACE INTO runs VALUES (?, ?, 0, ?, NULL)", [run, spent, os.getpid()])

    def reserve(self, run: str, least: int, fraction: float, most: int) -> int:
        """Adds a fraction of the free credits, within two bounds, to the share of a run that has been settled once.

        It returns the amount, which is below the lower bound only if no more is free.
        """
        with self._locked() as db:
            total, is_cancelled = db.execute("SELECT * FROM command").fetchone() or (0, False)
            if is_cancelled:
                raise JobFailed(f"{self.id} was cancelled")
            free = max(total - int(db.execute("SELECT total(spent + reserved) FROM runs").fetchone()[0]), 0)
            amount = min(max(least, int(free * fraction)), most, free)
            db.execute("UPDATE runs SET reserved = reserved + ? WHERE id = ?", [amount, run])
            return amount

    def release(self, run: str, amount: int) -> None:
        with self._locked() as db:
            db.execute("UPDATE runs SET reserved = reserved - ? WHERE id = ?", [amount, run])

    def is_first_child(self) -> bool:
        """Returns true to only one of all the processes that ask."""
        try:
            self.path.with_suffix(".children").touch(exist_ok=False)
        except OSError:
            return False
        return True

    def note_job(self, run: str, job: str) -> None:
        with self._locked() as db:
            db.execute("UPDATE runs SET job = ? WHERE id = ?", [job, run])

    def end_orphans(self) -> None:
        """Ends the jobs of processes that were killed, as a pool's workers are, and frees their shares."""
        with self._locked() as db:
            runs = db.execute("SELECT id, spent, process, job FROM runs WHERE job IS NOT NULL").fetchall()
        for run, spent, process, id in runs:
            if not _is_alive(process):
                with suppress(Error):  # The share then stays reserved, which is safe.
                    self.settle(run, spent + _cancel(Job(id))["spent_ucr"])

    def spending_of_others(self, run: str) -> list[int]:
        """Returns what each of the command's other runs has spent on its ended jobs."""
        with self._locked() as db:
            return [spent for (spent,) in db.execute("SELECT spent FROM runs WHERE id != ?", [run])]


def cancel_sweep(id: str) -> int:
    """Cancels the open jobs of a command, and returns their number. On its own machine, it can start no others."""
    with suppress(OSError):
        budget = Budget(cache.directory(_DIRECTORY) / Path(id).name)
        if budget.path.is_file():
            with budget._locked() as db:
                db.execute("UPDATE command SET is_cancelled = 1")
    flags = meshctl.flags({"label": {SWEEP_LABEL: id}, "limit": MAX_JOBS})
    open_jobs = [Job(status["job"]) for status in meshctl.query("job", "list", *flags) if status["ended"] is None]
    for job in open_jobs:
        _cancel(job)
    return len(open_jobs)


def _cancel(job: Job) -> JobStatus:
    """Returns the final status of a job that another process may be ending too."""
    with suppress(Error):
        job.cancel()
    status = job.status()
    if status["ended"] is None:
        raise Error(f"cannot cancel {job.id}; try `meshctl job cancel {job.id}`")
    return status


def _is_alive(process: int) -> bool:
    if sys.platform == "win32":  # There, every signal ends the process.
        return True
    try:
        os.kill(process, 0)
    except ProcessLookupError:
        return False
    except PermissionError:
        return True
    return True
