"""Carries messages in a chain of jobs, for a mesh or for options that allow no durable service."""

import shutil
import tempfile
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path

from .._base.errors import Error, VerificationFailed
from .._client import meshctl
from .._client.jobs import Job, PathLike
from .._format.contract import HELD_FILE, JOURNAL_FILE, REPLIES_FILE, REQUESTS_FILE, WORD_BYTES
from .messages import append_to_file
from .replies import RunFailed, decode
from .service import end
from .usage import Submitter

_MAX_MESSAGES = 1 << 12  # One job takes at most this many messages.
_MAX_BYTES = 1 << 30


class ChainChannel:
    """Collects messages until one needs its reply, and then runs them as a job.

    Each job starts from the state that the previous one has left on the mesh.
    """

    def __init__(self, submitter: Submitter, state: Mapping[str, PathLike], after_job: Callable[[], None]) -> None:
        """after_job is called whenever a job has ended, since the next one has none of its graphs."""
        self._submitter = submitter
        self._state = state
        self._after_job = after_job
        self._directory = tempfile.TemporaryDirectory(prefix="idlemesh-")
        self._requests = Path(self._directory.name, REQUESTS_FILE)
        self._count = 0
        self._bytes = 0
        self._kept: list[Job] = []  # The outputs of these jobs have not been erased.
        self._ended_at: float | None = None

    def post(self, message: bytes) -> None:
        with self._requests.open("ab") as file:
            append_to_file(file, message)
        self._count += 1
        self._bytes += len(message)

    def collect(self, waits: bool) -> list[bytes]:
        """Runs the collected messages if asked to wait or if they fill a job, and returns their replies."""
        is_full = self._count >= _MAX_MESSAGES or self._bytes >= _MAX_BYTES
        if not self._count or not (waits or is_full):
            return []
        job = self._run()
        replies = self._download(job)
        self._state = {name: f"{job.id}/{name}" for name in (HELD_FILE, JOURNAL_FILE)}
        self._requests.unlink()
        self._count = self._bytes = 0
        self._after_job()
        self._kept.append(job)
        with suppress(RunFailed):  # A job with a failed run may have saved no state, so the one before it is kept.
            decode(replies[-1])
            self._erase_all_but(1)
        return replies

    def _run(self) -> Job:
        """Runs the collected messages as a job, waits for it and counts its cost. A failed wait ends the job."""
        usage = self._submitter.usage
        if self._ended_at is not None:
            usage.idle_seconds += time.monotonic() - self._ended_at
        job = self._submitter.submit({**self._state, REQUESTS_FILE: self._requests}, is_service=False)
        try:
            status = job.wait(progress=False)
        except BaseException:
            usage.charge(end(job))
            raise
        usage.charge(status)
        self._ended_at = time.monotonic()
        return job

    def _download(self, job: Job) -> list[bytes]:
        """Returns a job's replies, and raises VerificationFailed unless there is one for each message."""
        directory = Path(self._directory.name, "outputs")
        path = job._download(directory, latest=False, keep=True, include=[REPLIES_FILE]) / REPLIES_FILE
        data = path.read_bytes() if path.is_file() else b""
        shutil.rmtree(directory)
        replies = []
        position = 0
        while position < len(data):
            start = position + WORD_BYTES
            position = start + int.from_bytes(data[position:start], "little")
            replies.append(data[start:position])
        if position != len(data) or len(replies) != self._count:
            raise VerificationFailed(f"the output {REPLIES_FILE} of {job.id} is truncated or invalid")
        return replies

    def _erase_all_but(self, count: int) -> None:
        """Erases old states, each of which takes as much of the storage quota as the model."""
        for job in self._kept[: max(len(self._kept) - count, 0)]:
            with suppress(Error):
                meshctl.run("job", "erase", "--", job.id)
                self._kept.remove(job)

    def close(self, has_succeeded: bool) -> None:
        """Drops the messages that have not run. No result depends on them, and a resumed script sends them again."""
        self._directory.cleanup()
        if has_succeeded:
            self._erase_all_but(0)
