"""Follows a running job in the background, to report its cost and to top it up before its share runs out."""

import threading
from collections.abc import Callable
from contextlib import suppress

from .._base.errors import Error
from .._client.jobs import Job, JobStatus

# A task whose rent has used up its credits waits only 30 seconds for a top-up.
_SECONDS = 10


class Watcher:
    """Passes a job's status to a function at intervals, until the job ends or stop is called."""

    def __init__(self, job: Job, notify: Callable[[Job, JobStatus], None], activity: Callable[[], int]) -> None:
        """The function activity returns a number that changes with each call, since only a call wakes a service."""
        self._job = job
        self._notify = notify
        self._activity = activity
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._watch, name=f"watcher of {job.id}", daemon=True)

    def start(self) -> None:
        self._thread.start()

    def stop(self) -> None:
        self._stopped.set()
        self._thread.join()

    def _watch(self) -> None:
        asleep_at = None
        while not self._stopped.wait(_SECONDS):
            activity = self._activity()
            if activity == asleep_at:
                continue
            with suppress(Error):  # The calls report an outage that lasts.
                status = self._job.status()
                if status["ended"] is not None:
                    return
                asleep_at = activity if status["state"] == "asleep" else None
                self._notify(self._job, status)
