"""Keeps a script's tensors through a lack of memory, and a notebook's through all errors that would end a script.

A script is continued by running it again, which a notebook cannot do. Its link therefore keeps a log of the recent
requests. After any error, the next request stops the job, starts another from the last saved state, and sends the
requests that this state lacks.
"""

import tempfile
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from .._base.errors import Error, InsufficientFunds, JobFailed, NoProvider, NotFound
from .._base.interrupts import breakable
from .._base.progress import say
from .._base.tree import Array
from .._client import meshctl
from .._client.jobs import PathLike
from .._format.contract import (
    COMMAND_DEFINE,
    COMMAND_FORGET,
    COMMAND_READ,
    COMMAND_RUN,
    HELD_FILE,
    JOURNAL_FILE,
    STATE_INTACT,
)
from .._format.precision import Precision
from . import history
from .budget import Budget
from .chain import ChainChannel
from .guardian import Guardian
from .link import Link, RunFailed, Usage
from .messages import Stamp, stamped
from .replies import TooLarge, lacks_memory
from .request import Command, Request
from .saved_state import Journal
from .service import ServiceChannel

# meshctl holds no more unsaved requests than this, so the log reaches back to the last snapshot.
_MAX_LOG_BYTES = 1 << 30
_COMMAND_BYTES = 512  # This is roughly what Python needs for a command besides its data.

Repair = Callable[[RunFailed | None, Sequence[Command]], list[Command]]
"""Returns what to send in place of commands that a failure has skipped. It gets the failure with the failed run."""


@dataclass
class _Logged:
    number: int
    commands: list[Command]
    size: int
    checksum: int

    def changes(self) -> list[int]:
        """Returns the positions of the commands that change tensors."""
        return [i for i, command in enumerate(self.commands) if command.changes_tensors]


class RepairingLink(Link):
    """A link that logs its latest requests, so that it can repeat them in another job without a run that has failed."""

    repair: Repair
    _max_log_bytes = 0
    """The size of the answered requests that the log keeps, which only a job that saves no last state needs."""

    def __init__(
        self, options: Mapping[str, Any], precision: Precision, resume: str | None, usage: Usage, budget: Budget | None
    ) -> None:
        super().__init__(options, precision, resume, usage, budget)
        self._log: deque[_Logged] = deque()
        self._log_bytes = 0
        self._repairable: deque[_Logged] = deque()  # The runs of these requests still have their origins.
        self._definitions: dict[int, Command] = {}

    def _note(self, request: Request, checksum: int = 0) -> _Logged:
        """Logs the request that has the latest number."""
        size = sum(map(_size, request.commands))
        logged = _Logged(self._requests, request.commands, size, stamped(checksum, request.is_provisional))
        self._definitions |= {x.subject: x for x in logged.commands if x.operation == COMMAND_DEFINE}
        self._log.append(logged)
        self._log_bytes += logged.size
        self._repairable.append(logged)
        return logged

    def _restart(self) -> list[tuple[int, list[Command]]]:
        """Starts a job from the last saved state, and returns the requests that it must get, with their numbers."""
        self._channel = None
        if self._saved_state is not None:
            self._saved_state.cleanup()
        self._saved_state = tempfile.TemporaryDirectory(prefix="idlemesh-")
        with breakable():
            state = self._end_and_download(Path(self._saved_state.name))
        done, changes = self._progress_of(state)
        backlog = self._requests_after(done, changes)
        self._unanswered.clear()
        self._packer.restart()
        for definition in self._definitions.values():
            self._packer.note(definition)
        with breakable():
            self._channel = self._open(backlog[0][1] if backlog else [], state)
        return backlog

    def _end_and_download(self, directory: Path) -> dict[str, PathLike]:
        """Ends the run's jobs, and returns the inputs with their newest state, which are none if they have none."""
        try:
            statuses = history.take_over(self.usage)
        except NotFound:
            return {}
        say("idlemesh: moving the tensors to a new job")
        source = history.download_state(self.usage.id, statuses, directory)
        if source is None:
            return {}
        for older in statuses[statuses.index(source) + 1 :]:  # Each state takes as much of the quota as the model.
            with suppress(Error):
                meshctl.run("job", "erase", "--", older["job"])
        return {name: directory / name for name in (HELD_FILE, JOURNAL_FILE)}

    def _progress_of(self, state: Mapping[str, PathLike]) -> tuple[int, int]:
        """Returns the number of requests that a state includes, and the number of changes of the next one."""
        done, changes, condition = 0, 0, STATE_INTACT
        if state:
            journal = Journal(Path(state[JOURNAL_FILE]))
            done = sum(1 for _ in journal.entries())
            changes, condition = journal.header.changes, journal.header.condition
        if condition != STATE_INTACT or done + 1 < self._log[0].number:
            self._failure = JobFailed("the job has not saved its last steps, so its tensors are lost; restart Python")
            raise self._failure
        return done, changes

    def _requests_after(self, done: int, changes: int) -> list[tuple[int, list[Command]]]:
        """Returns what a state lacks of the log."""
        missing = [logged for logged in self._log if logged.number > done]
        if not missing:
            return []
        first = missing[0]
        start = first.changes()[changes - 1] + 1 if changes else 0
        backlog = []
        for logged in missing:
            commands = logged.commands[start if logged is first else 0 :]
            is_awaited = logged is missing[-1]
            backlog.append((logged.number, [x for x in commands if is_awaited or x.operation != COMMAND_READ]))
        return backlog

    def _leave_out(self, failure: RunFailed) -> None:
        """Removes a failed run from the log, with what depends on it. It raises JobFailed if that is impossible."""
        requests = [logged for logged in self._log if logged.number >= failure.request]
        positions = requests[0].changes()[failure.changes :] if requests else []
        failed = requests[0].commands[positions[0]] if positions else None
        # Only a run has an origin. One that has succeeded before has lost it, since the script may use its results.
        if failed is None or failed.origin is None or failed.subject != failure.graph:
            raise JobFailed(failure.reason) from None
        first, *later = requests
        position = positions[0]
        first.commands[position:] = self.repair(failure, first.commands[position:])
        for logged in later:
            logged.commands[:] = self.repair(None, logged.commands)
        for logged in requests:
            logged.checksum = 0  # A replay would not raise the failure, so it must not answer the request.
            self._definitions |= {x.subject: x for x in logged.commands if x.operation == COMMAND_DEFINE}

    def _trim(self) -> None:
        """Forgets the origins of the runs that have succeeded, and the requests that a snapshot must have by now."""
        oldest = self._unanswered[0] if self._unanswered else self._requests + 1
        while self._repairable and self._repairable[0].number < oldest:
            logged = self._repairable.popleft()
            logged.commands = [x if x.origin is None else x._replace(origin=None) for x in logged.commands]
        while self._log_bytes - self._log[0].size > self._max_log_bytes and self._log[0].number < oldest:
            dropped = self._log.popleft()
            self._log_bytes -= dropped.size
            for command in dropped.commands:
                if command.operation == COMMAND_FORGET:
                    self._definitions.pop(command.subject, None)


class ScriptLink(RepairingLink):
    """A link that goes on after a run that has lacked memory. Any other error is final."""

    def __init__(
        self, options: Mapping[str, Any], precision: Precision, resume: str | None, usage: Usage, budget: Budget | None
    ) -> None:
        super().__init__(options, precision, resume, usage, budget)
        self._chooses_memory = not options.get("min_vram")
        self._postponed: list[Command] = []  # These commands are left of a first request that no provider could take.

    def send(self, request: Request, checksum: int) -> dict[int, Array]:
        self._require_open()
        if self._postponed:
            self._postponed += request.commands
            if not _needs_device(request.commands):
                return {}
            request.commands, self._postponed = self._postponed, []
        try:
            values = super().send(request, checksum)
        except RunFailed as failure:
            self._note(request, checksum)
            values = self._go_on_after(failure)
        except NoProvider as refusal:
            self._postpone(request.commands, refusal)
            return {}
        else:
            self._note(request, checksum)
        self._trim()
        return values

    def wait(self) -> None:
        self._require_open()
        try:
            super().wait()
        except RunFailed as failure:
            self._go_on_after(failure)

    def _postpone(self, commands: Sequence[Command], refusal: NoProvider) -> None:
        """Lets the runs of a first request fail if no provider has their memory, and otherwise raises the refusal."""
        first = next((i for i, command in enumerate(commands) if command.operation == COMMAND_RUN), None)
        is_unstarted = self._requests == 1 and self._channel is None and self._saved_state is None
        if first is None or not is_unstarted or not self._chooses_memory or not lacks_memory(refusal):
            raise refusal
        failure = TooLarge(commands[first].subject, 1, 0, "", str(refusal))
        rest = [*commands[:first], *self.repair(failure, commands[first:])]
        if _needs_device(rest):
            raise refusal
        self._postponed, self._requests, self._failure = rest, 0, None

    def _go_on_after(self, failure: RunFailed) -> dict[int, Array]:
        """Repeats the unanswered requests in another job, and returns what the last one reads.

        A job reserves the memory of its first request, so the failed run gets one more chance before it is left out.
        """
        self._failure = None
        retried = None
        with self._failing_for_good():
            while failure.is_out_of_memory:
                place = failure.request, failure.changes
                is_retry = self._chooses_memory and place != retried
                retried = place
                try:
                    if not is_retry:
                        self._leave_out(failure)
                    return self._repeat()
                except RunFailed as next_failure:
                    failure = next_failure
                except NoProvider:
                    if not is_retry:
                        raise
                except JobFailed:  # The state is torn, or the command was no run.
                    break
            raise failure from None

    def _repeat(self) -> dict[int, Array]:
        backlog = self._restart()
        checksums = {logged.number: logged.checksum for logged in self._log}
        replies = [self._execute(commands, Stamp(number, checksums[number])) for number, commands in backlog]
        self._collect(waits=True)
        return replies[-1] if replies else {}


class RecoveringLink(RepairingLink):
    """A link that can be used again after an error or an interrupt. A request that has raised one stays queued."""

    _max_log_bytes = _MAX_LOG_BYTES

    def __init__(self, options: Mapping[str, Any], precision: Precision, usage: Usage, budget: Budget) -> None:
        super().__init__(options, precision, None, usage, budget)
        self._submitter.stops_when_exhausted = True
        self._guardian: Guardian | None = None
        self._needs_job = False

    def renew(self) -> None:
        """Moves the tensors to a new job at the next request, so that changed options take effect."""
        self._needs_job = self._requests > 0

    def send(self, request: Request, checksum: int) -> dict[int, Array]:
        self._require_open()
        self._requests += 1
        values = self._deliver(self._note(request))
        self._trim()
        return values

    def wait(self) -> None:
        self._require_open()
        if self._unanswered or self._needs_job:
            self._deliver(None)

    def close(self, has_succeeded: bool) -> None:
        """Ends the job and erases its state, which nothing can continue. A sleeping service is not woken for that."""
        self._log.clear()
        self._repairable.clear()
        if self._guardian is not None:
            self._guardian.close()
        with suppress(Error):  # The job has been erased, so it may have no status.
            super().close(has_succeeded=False)

    def _open(self, commands: Sequence[Command], state: Mapping[str, PathLike]) -> ServiceChannel | ChainChannel:
        channel = super()._open(commands, state)
        if isinstance(channel, ServiceChannel):
            self._guardian = self._guardian or Guardian(meshctl.executable())
            self._guardian.add(self.usage.jobs[-1])
        return channel

    def _keep_reply(self, stamp: Stamp, values: dict[int, Array]) -> None:
        """Keeps nothing, because no other process will continue this run."""

    def _deliver(self, last: _Logged | None) -> dict[int, Array]:
        """Executes a new request, or waits for the earlier ones if there is none."""
        while True:
            try:
                backlog = [] if last is None else [(last.number, last.commands)]
                if self._needs_job:
                    backlog = self._restart()
                self._needs_job = True
                values: dict[int, Array] = {}
                with breakable():
                    for number, commands in backlog:
                        values = self._execute(commands, Stamp(number))
                    if last is None:
                        self._collect(waits=True)
                self._needs_job = False
                return values
            except RunFailed as failure:
                self._leave_out(failure)
            except Error:
                if self._submitter.is_exhausted:
                    raise InsufficientFunds("max_total is used up; raise it with idlemesh.attach") from None
                raise


def _needs_device(commands: Sequence[Command]) -> bool:
    return any(command.operation in (COMMAND_READ, COMMAND_RUN) for command in commands)


def _size(command: Command) -> int:
    return _COMMAND_BYTES + len(command.encoded) + (0 if command.elements is None else command.elements.nbytes)
