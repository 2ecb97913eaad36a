"""Executes a script's requests on the mesh, or answers them from an earlier process's journal."""

import tempfile
import time
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from .._base.errors import Error, InvalidInput, NoProvider, VerificationFailed
from .._base.progress import say
from .._base.tree import Array
from .._client.jobs import PathLike, Quote
from .._format.contract import CODE_NOT_DURABLE, REQUESTS_FILE
from .._format.precision import Precision
from . import history
from .archive import Archive
from .budget import Budget
from .chain import ChainChannel
from .messages import Cursor, Message, Packer, Stamp, stamped, write_for_metering
from .replay import Replay
from .replies import Reply, RunFailed, Values, decode, records_in
from .request import Command, Request
from .service import ServiceChannel
from .usage import Submitter, Usage

__all__ = ["Link", "RunFailed", "Usage"]

_MAX_REPEATED = 64  # skip_replay is possible until the replay has answered more requests than this.


class Link:
    """The client's end of the service that holds a script's tensors. It is not safe for concurrent use."""

    def __init__(
        self,
        options: Mapping[str, Any],
        precision: Precision,
        resume: str | None,
        usage: Usage | None = None,
        budget: Budget | None = None,
    ) -> None:
        """Submits nothing. The option max_total covers all jobs of the usage together, and so does the budget.

        resume is the ID of a run that an earlier process has started, or of one of its jobs. It is ignored if the usage
        has jobs already, because an earlier link has then continued that run.
        """
        self.usage: Usage = usage or Usage()
        self._must_resume = False
        if resume is not None and not self.usage.jobs:
            self.usage.id = history.id_of(resume)
            self._must_resume = True
        self._submitter = Submitter(options, precision, self.usage, budget)
        self._archive = Archive(self.usage.id)
        self._packer = Packer()
        self._channel: ServiceChannel | ChainChannel | None = None
        self._requests = 0
        self._unanswered: deque[int] = deque()  # This has the request's number for each message in flight.
        self._replay: Replay | None = None
        # These are the first requests that the replay has answered.
        self._replayed: list[tuple[Sequence[Command], Stamp]] = []
        self._saved_state: tempfile.TemporaryDirectory[str] | None = None
        self._failure: Error | None = None
        self._is_closed = False

    @property
    def is_replaying(self) -> bool:
        """Whether all requests so far are ones that the earlier process has made too."""
        return self._must_resume or self._replay is not None

    def use_precision(self, precision: Precision) -> None:
        """Sets the precision of the jobs that are yet to be submitted."""
        self._submitter.precision = precision

    def start(self, weights: Path) -> None:
        """Takes the directory of the model whose outputs Request.load names. It must stay until the link is closed."""
        self._submitter.weights = weights

    def quote(self, requests: Sequence[Request]) -> Quote:
        """Meters requests in a new service, without computing or uploading."""
        with self._starting(), tempfile.TemporaryDirectory(prefix="idlemesh-") as directory:
            path = Path(directory, REQUESTS_FILE)
            write_for_metering(path, self._packer, [request.commands for request in requests])
            return self._submitter.quote({REQUESTS_FILE: path})

    def send(self, request: Request, checksum: int) -> dict[int, Array]:
        """Executes a request, and returns the tensors that it reads. The first call submits the job.

        It waits only for reads, or while too many requests are in flight. After an error, all calls raise it again.

        Args:
            request: The commands.
            checksum: A number whose lower 63 bits stand for what the request computes, in every process.

        Raises:
            RunFailed: A command of this or an earlier request has failed.
            InvalidInput: The run that is resumed has had another checksum here, or cannot be continued. The code is
                "old_run" if an earlier release has started it, and skip_replay may then still be called.
            NotFound: The run that is resumed has read a large tensor here, which this machine no longer has.
        """
        self._require_open()
        if self._must_resume:
            self._begin_replay()
        with self._failing_for_good():
            checksum = stamped(checksum, request.is_provisional)
            if self._replay is not None:
                self._requests += self._replay.skip_provisional(checksum)
            self._requests += 1
            stamp = Stamp(self._requests, checksum)
            if self._replay is not None:
                return self._answer(self._replay, request.commands, stamp)
            return self._execute(request.commands, stamp)

    def wait(self) -> None:
        """Waits until all requests are done, and raises their error."""
        self._require_open()
        with self._failing_for_good():
            self._collect(waits=True)

    def skip_replay(self) -> None:
        """Ends the replay, because the script starts from a checkpoint of its own.

        The resumed run's ID and spending are kept, but not its state. A new service executes the few requests that the
        journal has answered so far.
        """
        self._require_open()
        if not self.is_replaying:
            return
        if self._requests > len(self._replayed):
            raise InvalidInput(f"the script has repeated too much of {self.usage.id} to start from a checkpoint now")
        if self._must_resume:
            history.take_over(self.usage)
        self._must_resume = False
        self._replay = None
        self._archive.clear()
        with self._failing_for_good():
            while self._replayed:
                self._execute(*self._replayed.pop(0))

    def close(self, has_succeeded: bool) -> None:
        """Ends the job, and adds its price to the usage. The state is kept for resuming, except after success."""
        channel, self._channel = self._channel, None
        self._is_closed = True
        if self._saved_state is not None:
            self._saved_state.cleanup()
        try:
            if channel is not None:
                channel.close(has_succeeded)
                if has_succeeded:
                    self._archive.clear()
        finally:
            if self._requests:
                self._submitter.settle()

    @contextmanager
    def _starting(self) -> Iterator[None]:
        start = time.monotonic()
        try:
            yield
        finally:
            self.usage.start_seconds += time.monotonic() - start

    def _require_open(self) -> None:
        if self._failure is not None:
            raise self._failure.with_traceback(None)
        if self._is_closed:
            raise Error("the tensors on the mesh are gone, because their run has ended")

    @contextmanager
    def _failing_for_good(self) -> Iterator[None]:
        try:
            yield
        except Error as error:
            self._failure = error
            raise
        except BaseException:
            self._failure = Error("a request to the mesh was interrupted, so the state of its tensors is unknown")
            raise

    def _begin_replay(self) -> None:
        statuses = history.take_over(self.usage)
        self._saved_state = tempfile.TemporaryDirectory(prefix="idlemesh-")
        directory = Path(self._saved_state.name)
        if history.download_state(self.usage.id, statuses, directory):
            self._replay = Replay(self.usage.id, directory, self._archive, history.is_of_this_release(statuses[0]))
        self._must_resume = False

    def _answer(self, replay: Replay, commands: Sequence[Command], stamp: Stamp) -> dict[int, Array]:
        """Answers a request from the journal, or starts a service from the saved state if the journal has ended."""
        values = replay.answer(commands, stamp)
        if values is not None:
            for command in commands:
                self._packer.note(command)
            if stamp.number <= _MAX_REPEATED:
                self._replayed.append((commands, stamp))
            else:
                self._replayed.clear()
            return values
        commands = replay.remainder(commands, stamp)
        self._replay = None
        self._replayed.clear()
        self._channel = self._open(commands, replay.state)
        return self._execute(commands, stamp)

    def _execute(self, commands: Sequence[Command], stamp: Stamp) -> dict[int, Array]:
        """Sends commands to the service in as many messages as they need, and returns the tensors that they read.

        It archives those tensors on this machine if the service has not journaled its reply.
        """
        if self._channel is None:
            self._channel = self._open(commands, {})
        values = Values()
        is_journaled = True
        cursor = Cursor()
        while True:
            message = self._packer.pack(commands, cursor, stamp)
            self._post(self._channel, message.data, stamp)
            replies = self._collect(waits=bool(message.reads))
            cursor = Cursor(message.end)
            if message.reads:
                cursor = _take(replies[-1], message, commands, values)
                is_journaled = replies[-1].is_journaled
                if replies[-1].is_full:
                    self._packer.note_full_reply()
            if cursor.command == len(commands):
                break
        if not is_journaled:
            self._keep_reply(stamp, values.whole())
        return values.whole()

    def _keep_reply(self, stamp: Stamp, values: dict[int, Array]) -> None:
        self._archive.put(stamp, values)

    def _post(self, channel: ServiceChannel | ChainChannel, message: bytes, stamp: Stamp) -> None:
        start = time.monotonic()
        self._unanswered.append(stamp.number)
        self.usage.sent_bytes += len(message)
        channel.post(message)
        self.usage.send_seconds += time.monotonic() - start

    def _collect(self, waits: bool) -> list[Reply]:
        replies = []
        for data in [] if self._channel is None else self._channel.collect(waits):
            self.usage.received_bytes += len(data)
            replies.append(decode(data))
            self._unanswered.popleft()
        return replies

    def _open(self, commands: Sequence[Command], state: Mapping[str, PathLike]) -> ServiceChannel | ChainChannel:
        """Submits a service, whose limits meshctl derives from its first commands."""
        with self._starting(), tempfile.TemporaryDirectory(prefix="idlemesh-") as directory:
            path = Path(directory, REQUESTS_FILE)
            write_for_metering(path, self._packer, [commands])
            inputs = {**state, REQUESTS_FILE: path}
            try:
                return ServiceChannel(self._submitter.submit(inputs, is_service=True), self.usage)
            except Error as error:
                # Only a durable service needs an exact device, so another provider may still take an ordinary job.
                fits_job = isinstance(error, NoProvider) and self._submitter.quote(inputs).refusal is None
                if error.code != CODE_NOT_DURABLE and not fits_job:
                    raise
                reason = str(error).removeprefix("submit: ").partition("\n")[0]
        say(f"idlemesh: {reason}; each wait for a value is therefore a job of its own, which is slow")
        return ChainChannel(self._submitter, state, self._packer.restart)


def _take(reply: Reply, message: Message, commands: Sequence[Command], values: Values) -> Cursor:
    """Adds the records of a message's reply to the values, and returns the place at which the request continues."""
    records = list(records_in(reply.records))
    asked = [commands[position].subject for position in message.reads]
    answered = [record.tensor for record in records]
    if not records or answered != (asked[: len(answered)] if reply.is_full else asked):
        raise VerificationFailed("the mesh has replied with other tensors than the script has read")
    values.add(records)
    if reply.is_full:
        return Cursor(message.reads[len(records) - 1], records[-1].end)
    return Cursor(message.end)
