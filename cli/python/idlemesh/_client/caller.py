"""Calls services, each through one meshctl that stays until the service or this process ends."""

import atexit
import json
import os
import struct
import subprocess
import tempfile
import threading
from collections import deque
from concurrent.futures import Future, wait
from concurrent.futures import TimeoutError as FutureTimeout
from contextlib import suppress
from typing import IO, Any, TypeVar, cast

from tqdm import tqdm

from .._base.errors import Error, InvalidInput, warn
from .._base.progress import can_redraw, say
from . import meshctl
from .messages import error_of

Request = bytes | bytearray | memoryview | str

_T = TypeVar("_T")
_LENGTH = struct.Struct("<I")
_EXIT_SECONDS = 40  # meshctl may take 30 of these to make the last calls safe.
_SLOW_SECONDS = 1
_SECONDS_BETWEEN_REASONS = 15


class _Pipe:
    """A running `meshctl call --pipe`, which ends at its first error."""

    def __init__(self, job: str, accepts_loss: bool) -> None:
        self._stderr = tempfile.TemporaryFile()  # noqa: SIM115
        flags = ("--accept-loss",) if accepts_loss else ()
        self.process = meshctl.start_server(("call", "--pipe", *flags, "--", job), self._stderr)
        self._requests = cast(IO[bytes], self.process.stdin)
        self._replies = cast(IO[bytes], self.process.stdout)

    def send(self, frame: memoryview) -> None:
        with suppress(OSError, ValueError):  # The pipe is closed, and receive raises its error.
            self._requests.write(_LENGTH.pack(frame.nbytes))
            self._requests.write(frame)
            self._requests.flush()

    def receive(self) -> bytes:
        (size,) = _LENGTH.unpack(self._read(_LENGTH.size))
        return self._read(size)

    def _read(self, size: int) -> bytes:
        data = self._replies.read(size)
        if len(data) < size:
            exit_code = self.process.wait()
            if exit_code == 0:
                raise Error("the call has no reply, because the job or the connection was ended meanwhile")
            self._stderr.seek(0)
            raise error_of(exit_code, self._stderr.read().decode(errors="replace"), Error)
        return data

    def hang_up(self) -> None:
        """Lets the process end by itself if it can, because it still has calls and signatures to hand over."""
        with suppress(OSError):
            self._requests.close()
        try:
            self.process.wait(_EXIT_SECONDS)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()

    def close(self) -> None:
        self.hang_up()
        self._replies.close()
        self._stderr.close()


class _Connection:
    """Keeps many calls in flight on one pipe. Its thread gives each reply to the oldest call that has none."""

    def __init__(self, job: str, accepts_loss: bool) -> None:
        self.pipe = _Pipe(job, accepts_loss)
        self.greeting: Future[dict[str, Any]] = Future()
        self._changed = threading.Condition()  # This lock guards the following fields.
        self._pending: deque[tuple[Future[bytes], int]] = deque()  # Each reply is paired with the size of its request.
        self._pending_bytes = 0
        self._failure: BaseException | None = None
        self.reader = threading.Thread(target=self._read, name=f"replies of {job}", daemon=True)
        self.reader.start()

    def is_open(self) -> bool:
        return self._failure is None and self.pipe.process.poll() is None

    def close(self) -> BaseException | None:
        """Ends the pipe, and returns its error if it has failed to make the last calls safe."""
        was_open = self.is_open()
        self.pipe.hang_up()
        if threading.current_thread() is not self.reader:
            self.reader.join(_EXIT_SECONDS)
        return self._failure if was_open and self.pipe.process.returncode > 0 else None

    def start(self, request: memoryview) -> "Future[bytes]":
        """Sends a request as soon as the calls in flight leave room for it. Only one thread may be in this method."""
        greeting = self.greeting.result()
        size, limit = request.nbytes, greeting["max_request"]
        if size > limit:  # The pipe stays open, so that it keeps the unsaved calls.
            raise InvalidInput(f"the request has {size} bytes, the limit is {limit}; split it")
        reply: Future[bytes] = Future()
        reply.set_running_or_notify_cancel()
        with self._changed:
            self._changed.wait_for(
                lambda: len(self._pending) < greeting.get("max_calls", 1) and self._pending_bytes + size <= limit
            )
            if self._failure:
                raise self._failure
            self._pending.append((reply, size))
            self._pending_bytes += size
        try:
            self.pipe.send(request)
        except BaseException:  # The next frame must not complete this one.
            self.pipe.process.kill()
            self.pipe.process.wait()
            raise
        return reply

    def _read(self) -> None:
        """Delivers replies until the pipe fails or ends, and then fails every call that has none."""
        try:
            self.greeting.set_result(json.loads(self.pipe.receive()))
            while True:
                self._deliver(self.pipe.receive())
        except Exception as error:  # noqa: BLE001 - The calls raise it.
            with self._changed:
                self._failure = error
                unanswered, self._pending, self._pending_bytes = self._pending, deque(), 0
                self._changed.notify_all()
            if not self.greeting.done():
                self.greeting.set_exception(error)
            for reply, _ in unanswered:
                reply.set_exception(error)
        finally:
            self.pipe.close()

    def _deliver(self, data: bytes) -> None:
        with self._changed:
            reply, size = self._pending.popleft()
            self._pending_bytes -= size
            self._changed.notify_all()
        reply.set_result(data)


class Caller:
    """Makes one service's calls, in the order in which they are started."""

    def __init__(self, job: str) -> None:
        self._job = job
        self._reason: str | None = None  # This is the reason for which the service was last seen waiting.
        self._turn = threading.Lock()
        self._connection: _Connection | None = None

    def call(self, request: Request, accepts_loss: bool = False) -> bytes:
        connection, reply = self._start(request, accepts_loss)
        try:
            return self._wait(reply, "waiting for the reply")
        except BaseException:
            # A plain service takes one call at a time, so an interrupted call would hold up the next.
            if not reply.done() and connection.greeting.result().get("max_calls", 1) == 1:
                connection.pipe.hang_up()
            raise

    def start(self, request: Request) -> "Future[bytes]":
        return self._start(request)[1]

    def result(self, reply: "Future[bytes]") -> bytes:
        """Waits for a reply from start."""
        return self._wait(reply, "waiting for the reply")

    def _start(self, request: Request, accepts_loss: bool = False) -> tuple[_Connection, "Future[bytes]"]:
        view = memoryview(request.encode() if isinstance(request, str) else request)
        if not view.c_contiguous:
            view = memoryview(view.tobytes())
        if self._connection and threading.current_thread() is self._connection.reader:
            raise Error("a callback of call_async cannot call its service, because later replies wait for it")
        with self._turn:
            connection = self._connect(accepts_loss)
            return connection, connection.start(view)

    def _connect(self, accepts_loss: bool) -> _Connection:
        if not self._connection or not self._connection.is_open():
            self._connection = _Connection(self._job, accepts_loss)
        self._wait(self._connection.greeting, "waiting for the service")
        return self._connection

    def _wait(self, future: "Future[_T]", text: str) -> _T:
        """Returns a future's result. A terminal or a notebook shows the text and the time while that takes long."""
        with suppress(FutureTimeout):
            return future.result(_SLOW_SECONDS)
        layout = "{desc} [{elapsed}]"
        with tqdm(desc=f"{self._job}: {text}", bar_format=layout, leave=False, disable=not can_redraw()) as line:
            seconds = 0
            while not wait([future], _SLOW_SECONDS).done:
                line.refresh()
                seconds += _SLOW_SECONDS
                if seconds % _SECONDS_BETWEEN_REASONS == 0:
                    self._say_why_waiting()
        return future.result()

    def _say_why_waiting(self) -> None:
        """Prints the reason for which the service has no provider, whenever that has changed."""
        with suppress(Error):
            reason = meshctl.query("job", "get", "--", self._job).get("why_waiting")
            if reason and reason != self._reason:
                say(f"idlemesh: {self._job} waits: {reason}")
            self._reason = reason

    def close(self) -> None:
        """Ends the connection. The calls in progress raise an error."""
        if self._connection and (failure := self._connection.close()):
            warn(f"{self._job}: {failure}")


# A durable service has one caller at a time, so all Job objects with its ID share one. The key includes the process ID,
# because a forked child must not use its parent's pipes.
_callers: dict[tuple[int, str], Caller] = {}


def of(job: str) -> Caller:
    """Returns this process's caller of a service."""
    return _callers.setdefault((os.getpid(), job), Caller(job))


def close(job: str) -> None:
    """Ends this process's caller of a service, if it has one."""
    if caller := _callers.pop((os.getpid(), job), None):
        caller.close()


@atexit.register
def _close_all() -> None:
    for _, job in list(_callers):
        close(job)
