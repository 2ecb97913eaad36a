"""Carries messages to a durable service."""

import threading
import time
from collections import deque
from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import contextmanager, suppress

from .._base.errors import Error, NotFound, VerificationFailed
from .._client import caller
from .._client.jobs import Job, JobStatus
from .messages import discard_message
from .replies import decode
from .usage import Usage

_MAX_MESSAGES = 16  # At most this many messages are in flight.
_MAX_BYTES = 256 << 20


class ServiceChannel:
    """Keeps several messages in flight, and measures the time in which there is none."""

    def __init__(self, job: Job, usage: Usage) -> None:
        self._job = job
        self._usage = usage
        self._caller = caller.of(job.id)
        self._pending: deque[tuple[Future[bytes], int]] = deque()  # Each reply is paired with the size of its message.
        self._pending_bytes = 0
        self._lock = threading.Lock()  # This lock guards the following fields.
        self._unanswered = 0
        self._idle_since: float | None = None

    def post(self, message: bytes) -> None:
        with self._lock:
            self._unanswered += 1
            self._end_idleness()
        with self._naming_failed_run():
            reply = self._caller.start(message)
        self._pending.append((reply, len(message)))
        self._pending_bytes += len(message)
        reply.add_done_callback(self._note_reply)

    def _note_reply(self, _: "Future[bytes]") -> None:
        with self._lock:
            self._unanswered -= 1
            if not self._unanswered:
                self._idle_since = time.monotonic()

    def _end_idleness(self) -> None:
        if self._idle_since is not None:
            self._usage.idle_seconds += time.monotonic() - self._idle_since
            self._idle_since = None

    def collect(self, waits: bool) -> list[bytes]:
        """Returns the replies that have come. It waits for all of them if asked to, and else until there is room."""
        replies = []
        while self._pending and (waits or self._pending[0][0].done() or self._is_full()):
            with self._naming_failed_run():
                replies.append(self._caller.result(self._pending[0][0]))
            self._pending_bytes -= self._pending.popleft()[1]
        return replies

    @contextmanager
    def _naming_failed_run(self) -> Iterator[None]:
        """Raises RunFailed if the service has ended because of a failed run, whose reply it then prints."""
        try:
            yield
        except NotFound:
            with suppress(ValueError, VerificationFailed, NotFound):
                decode(bytes.fromhex(self._job.logs().partition("\n")[0]))
            raise

    def _is_full(self) -> bool:
        return len(self._pending) > _MAX_MESSAGES or self._pending_bytes > _MAX_BYTES

    def close(self, has_succeeded: bool) -> None:
        with self._lock:
            self._end_idleness()
        try:
            if has_succeeded:
                with suppress(Error):  # All results are here, so a service that has ended meanwhile does no harm.
                    self._caller.call(discard_message())
        finally:
            self._usage.charge(end(self._job))


def end(job: Job) -> JobStatus:
    """Ends a job unless it has ended, so that its last state is kept. Returns its final status."""
    try:
        job.stop()
    except Error:
        with suppress(Error):
            job.cancel()
    caller.close(job.id)
    with suppress(Error):
        return job.wait(progress=False)
    return job.status()
