"""Sends the queue to the service, and fetches the elements that the script reads."""

import math
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager

import torch

from .._base.errors import Error, InvalidInput, JobFailed
from .._base.interrupts import deferring_interrupt
from .._base.source import here
from .._base.tree import Array, to_numpy
from .._capture.fused_optimizers import ADAMW_STEP
from .._format.contract import COMMAND_READ
from .._ops.aten import aten, name_of
from .._remote.link import RunFailed
from .._remote.request import Command, Request
from .buffers import Buffer, Entry, Weight, Zeros
from .checks import Checks
from .checksums import Checksum
from .damage import Damage, Origin, error_of
from .eager import evaluate, laid_out, pending_elements
from .graphs import Compiled, Graphs, Refused
from .loops import Loops
from .outbox import Outbox
from .segment import Segment, Structures, changed_buffers, must_run, needed_entries
from .signatures import Route
from .statistics import Statistics
from .step import Boundary, Phase, Step

# Every graph has a last result that only carries its memory budget. It is stored under this ID, and never read.
_UNUSED = 0
_FIRST_PREVIEW = 1 << 62  # The temporary results of a preview get IDs from here on.
_SMALL = 1 << 12  # The client computes tensors of up to this many elements rather than wait for them.
_TINY = 1 << 8  # A result of up to this many elements may be fetched along with another.
_MAX_CALLS_HERE = 64
_MAX_PREFETCHED = 1024  # One read fetches at most this many further tensors.
# Consecutive reads fetch this many further bytes each. The last number holds for all later reads.
_READ_AHEAD = (16 << 10, 1 << 20, 16 << 20, 256 << 20)
# If a wait would make the device store more bytes of activations than this, a preview repeats the forward pass instead.
_MAX_KEPT_ACTIVATIONS = 2 << 30
_NLL_LOSS, _NLL_LOSS_2D = aten.nll_loss_forward.default, aten.nll_loss2d_forward.default


def _elements(buffer: Buffer) -> int:
    return math.prod(buffer.layout.shape)


def _bytes(buffer: Buffer) -> int:
    return _elements(buffer) * buffer.layout.dtype.itemsize


def _stored_bytes(buffer: Buffer) -> int:
    """Returns a buffer's size on the device, which stores all floats as float32."""
    return _elements(buffer) * torch.float32.itemsize if buffer.layout.dtype.is_floating_point else _bytes(buffer)


def _operands(entries: Iterable[Entry]) -> set[Buffer]:
    return {value.buffer for entry in entries for value in entry.operands}


def _results_of(entries: Sequence[Entry], needed_later: set[Buffer]) -> set[Buffer]:
    """Returns the buffers that a graph of some entries must store, because the script or a later call may read them."""
    results = {x for x in changed_buffers(entries) if x.owner() is not None or x in needed_later}
    for entry in entries:
        op = entry.signature.op
        # The kernel overwrites both the parameter and the moments, even if the script has dropped one of them.
        if op is ADAMW_STEP:
            results.update([entry.operands[0].buffer, entry.operands[3].buffer])
        # The loss reports invalid labels, so it must run even if only its gradient is used.
        elif op is _NLL_LOSS or op is _NLL_LOSS_2D:
            results.add(entry.results[0].buffer)
    return results


class Executor:
    """Owns the queue and the service's tensors. Its caller must have left the script's modes and autograd.

    A script may read tensors while it handles an exception, for example to save its model after Ctrl-C. When the script
    is continued, it does not repeat those reads. They are therefore *provisional*: a replay may skip them, and they
    leave the device's tensors as they were after the last whole step.
    """

    def __init__(self, outbox: Outbox, graphs: Graphs, statistics: Statistics, recovers: bool = False) -> None:
        """recovers says that the link can be used after any error. Other links may call repair too."""
        self.after_failure: Callable[[set[Entry]], None] = lambda _: None
        """A function that gets the calls which a failure has left out, before the script is told of it."""
        self.recovers = recovers
        self._damage = Damage()
        self._link_error: BaseException | None = None
        self.entries: list[Entry] = []
        self.step = Step()
        self.checks = Checks()
        self._outbox = outbox
        outbox.repair = self._repair_unsent
        self._graphs = graphs
        self._statistics = statistics
        self._stored: dict[int, Buffer] = {}  # The service holds these buffers, by their IDs.
        self._structures = Structures()
        self._loops = Loops()
        self._checksum = Checksum()
        self._reads_in_a_row = 0
        self._failure: BaseException | None = None
        self.is_refused = False

    def note_data(self, tensor: torch.Tensor) -> None:
        """Adds a tensor that the script gives the device to the checksum."""
        self._checksum = self._checksum.with_data(tensor)

    def is_stored(self, buffer: Buffer) -> bool:
        return buffer.id in self._stored

    def live_bytes(self, others: Iterable[Buffer]) -> int:
        """Returns the size of some buffers, and of the stored or queued ones that the script can still reach."""
        buffers = {*others, *self._stored.values(), *changed_buffers(self.entries)}
        return sum(_stored_bytes(x) for x in buffers if x.owner() is not None and x.failure is None)

    def end_step(self) -> None:
        """Ends a graph after the optimizer's step, so that steps with and without logging after them share one graph.

        The graph is sent later, when the script has dropped the gradients, which the device then need not store.
        """
        self.step.set_boundary(Boundary(len(self.entries), self._checksum.data))
        if self._outbox.is_dry_run:
            self.finish()

    def flush(self) -> None:
        """Sends the queue without waiting for it."""
        if self.entries and not self._outbox.is_dry_run:
            with self._failing_for_good():
                self._send_queue()

    def finish(self) -> None:
        """Waits until the device has run everything, and raises the failure of a check."""
        with self._failing_for_good():
            self._send_queue()
            with self._using_link():
                self._outbox.finish()
        self.read(self.checks.unknown())
        self.checks.report()

    def report_checks(self) -> None:
        """Raises the failure of a check that a read has revealed, unless the script is handling an exception."""
        if not self.step.is_interrupted:
            self.checks.report()

    def abandon(self) -> None:
        """Drops the unfinished step after the script has failed."""
        boundary = self.step.boundary
        self.checks.clear()
        del self.entries[0 if boundary is None else boundary.entries :]

    def take_over(self, parents: "Executor") -> None:
        """Lets a forked process use those of its parent's tensors whose elements it has inherited."""
        foreign = Error("a forked process cannot use a tensor on its parent's device; call .cpu() before the fork")
        written = changed_buffers(parents.entries)
        for buffer in {*parents._stored.values(), *_operands(parents.entries), *written}:
            elements = buffer.mirror if buffer.mirror is not None or buffer in written else pending_elements(buffer)
            buffer.upload = elements
            if elements is None:
                buffer.failure = foreign
                self._damage.has_occurred = True

    def close(self) -> None:
        self._failure = self._failure or Error("the tensor was on the mesh, and the script's run there has ended")
        self._outbox.close()

    def read(self, buffers: Sequence[Buffer]) -> None:
        """Gives buffers their mirrors, with at most one round trip.

        In order of preference, it computes them on the client, downloads them without running the queue, computes them
        in a preview, or runs the whole queue first. It also fetches the outcomes of checks, and small tensors that
        the script is likely to read next.
        """
        self._read(buffers, is_before_backward=self.step.phase is Phase.FORWARD)

    def _read(self, buffers: Sequence[Buffer], is_before_backward: bool) -> None:
        missing = [buffer for buffer in buffers if buffer.mirror is None]
        if not missing:
            return
        for buffer in missing:
            if buffer.failure is not None:
                raise buffer.failure.with_traceback(None)
        changed = changed_buffers(self.entries)
        missing = [buffer for buffer in missing if not self._compute_here(buffer, changed)]
        if not missing:
            for outcome in changed.intersection(self.checks.unknown()):  # The values may come from invalid operands.
                self._compute_here(outcome, changed)
            return
        is_provisional = self.step.is_interrupted and not self.recovers
        outcomes = [] if is_provisional else self.checks.unknown()
        with self._failing_for_good():
            if is_provisional:
                self._send_step(frees=False)
                changed = changed_buffers(self.entries)
            if changed.isdisjoint([*missing, *outcomes]):
                self._fetch([*missing, *outcomes], self._ahead_of(missing[0], changed), changed, is_provisional)
                return
            live = {buffer for buffer in changed if buffer.owner() is not None}
            created = (value.buffer for entry in self.entries for value in entry.results)
            tiny = [buffer for buffer in created if buffer in live and _elements(buffer) <= _TINY]
            if is_provisional or is_before_backward and self.step.boundary is None and self._would_keep_much(live):
                # A script that reads one weight usually reads them all, and each preview would repeat the step.
                weights = filter(self.is_stored, live) if any(map(self.is_stored, missing)) else ()
                if self._preview(missing, {*tiny, *weights}, is_provisional):
                    return
            self._send_step()
            self._run_rest()
            ahead = [buffer for buffer in tiny if _elements(buffer) == 1 or is_before_backward]
            self._fetch([*missing, *outcomes], ahead, set(), is_provisional=False)

    def read_before_write(self, buffers: Sequence[Buffer]) -> None:
        """Gives buffers their mirrors, and runs the queued calls that may read them, before the client changes them."""
        if self._outbox.is_dry_run and any(buffer.is_used for buffer in buffers):
            self.finish()
        self._read(buffers, is_before_backward=False)
        if any(buffer.is_used for buffer in buffers):
            self.flush()

    @contextmanager
    def recording(self, refusal: Exception) -> Iterator[list[Entry]]:
        """Yields a list that gets the calls which are made within the context, and takes those calls out of the queue.

        Anything that needs the device meanwhile raises the given exception, and so does a check.
        """
        recorded: list[Entry] = []
        start, failure = len(self.entries), self._failure
        checks = len(self.checks)
        self._failure = failure or refusal
        try:
            yield recorded
            if len(self.checks) > checks:
                raise refusal
        finally:
            self.checks.keep_first(checks)
            self._failure = failure
            recorded += self.entries[start:]
            del self.entries[start:]

    def compile(self, segment: Segment) -> Compiled | Refused:
        with self._failing_for_good():
            return self._compile(segment)

    @contextmanager
    def repeating(self, entries: Sequence[Entry]) -> Iterator[None]:
        """Sends the queue, and after the context one request with the runs that overwrite has added within it.

        The entries are the recorded calls of those runs, which count towards the checksum.
        """
        with self._failing_for_good():
            self._send_queue()
            self._reads_in_a_row = 0
            self._checksum = self._checksum.with_calls(entries)
            yield
            self._send(self._checksum, ends_first_step=False)

    def overwrite(self, targets: Sequence[Buffer], segment: Segment, compiled: Compiled) -> None:
        """Adds a run of a compiled segment to the request. Its results replace the elements of the targets."""
        self._add_run(segment, compiled, [buffer.id or _UNUSED for buffer in targets], targets)
        for buffer in targets:
            buffer.mirror = None

    def _compute_here(self, buffer: Buffer, changed: set[Buffer]) -> bool:
        """Tries to compute a buffer's mirror on the client, and reports whether it has.

        It does so if that is cheap and the client has the operands, as for the mean of a loss that was fetched.

        A dry run computes anything within its first step, because it must reach the end of that without paying.
        """
        entries = needed_entries(self.entries, [buffer]) if buffer in changed else []
        created = {value.buffer for entry in entries for value in entry.results}
        operands = _operands(entries) if entries else {buffer}
        is_cheap = len(entries) <= _MAX_CALLS_HERE and all(entry.seed is None for entry in entries)
        is_cheap = is_cheap and all(_elements(x) <= _SMALL for x in operands | created)
        is_before_quote = self._outbox.is_dry_run and self.step.has_begun
        if entries and not is_cheap and not is_before_quote:
            return False
        initial = {}
        for x in operands - created:
            elements = pending_elements(x) if x in changed or x.mirror is None else x.mirror
            if elements is None:
                return False
            initial[x] = elements
        is_model = any(x.is_parameter for x in initial)
        if entries and is_model and not is_before_quote:
            return False  # Results that depend on parameters always come from the device, even for a small model.
        buffer.mirror = evaluate(entries, initial.__getitem__, {buffer})[buffer] if entries else initial[buffer]
        return True

    def _ahead_of(self, buffer: Buffer, changed: set[Buffer]) -> list[Buffer]:
        """Returns the buffers to fetch along with one that the script reads, which are those with the next IDs.

        A script that saves a model reads one weight after another, so the amount grows with each consecutive read.
        A read of a weight fetches no large tensor but other weights, because the optimizer's state follows them.
        """
        room = _READ_AHEAD[min(self._reads_in_a_row, len(_READ_AHEAD) - 1)]
        self._reads_in_a_row += 1
        ahead: list[Buffer] = []
        for id in sorted(id for id in self._stored if id > (buffer.id or 0)):
            other = self._stored[id]
            is_alike = other.is_parameter or not buffer.is_parameter or _elements(other) <= _SMALL
            is_missing = other.mirror is None and other not in changed and other.owner() is not None
            if is_alike and is_missing and _bytes(other) <= room:
                room -= _bytes(other)
                ahead.append(other)
        return ahead

    def _would_keep_much(self, live: set[Buffer]) -> bool:
        return sum(4 * _elements(x) for x in live if x.id not in self._stored) > _MAX_KEPT_ACTIVATIONS

    def _preview(self, missing: Sequence[Buffer], ahead: set[Buffer], is_provisional: bool) -> bool:
        """Tries to compute only the missing buffers and those ahead, and reports whether it has.

        The calls stay in the queue and run again with the rest of the step. That step is then still one graph, in which
        the runner can fuse operators and recompute activations instead of storing them.
        """
        changed = changed_buffers(self.entries)
        segment = Segment(self.entries, ahead.union(changed.intersection(missing)), self._structures)
        updates_in_place = any(entry.signature.op is ADAMW_STEP for entry in segment.entries)
        overwrites = any(buffer.upload is not None and self.is_stored(buffer) for buffer in segment.inputs)
        if self._damage.has_occurred and (self._damage.failure or any(x.failure for x in segment.inputs)):
            return False
        if updates_in_place or overwrites and is_provisional or not changed.issuperset(missing):
            return False
        compiled = self._compile(segment)
        if isinstance(compiled, Refused):
            return False
        ids = dict(enumerate(segment.outputs, _FIRST_PREVIEW))
        self._add_run(segment, compiled, list(ids), ())
        for id in ids:
            self._outbox.request.read(id)
        self._outbox.request.free(list(ids))
        self._outbox.request.is_provisional = is_provisional
        self._statistics.waits[here()] += 1
        checksum = self._checksum.with_calls(self.entries).with_read(missing[0].id or _UNUSED)
        values = self._send(checksum, ends_first_step=False, waits=True)
        for id, elements in values.items():
            ids[id].mirror = laid_out(torch.from_numpy(elements), ids[id])
        return bool(values)

    def _fetch(
        self, missing: Sequence[Buffer], ahead: Sequence[Buffer], changed: set[Buffer], is_provisional: bool
    ) -> None:
        """Downloads buffers that the queue does not change, and with them the scalars that the script may read next."""
        scalars = (x for x in reversed(self._stored.values()) if _elements(x) == 1 and x.owner() is not None)
        extra = [x for x in (*ahead, *scalars) if x.mirror is None and x not in changed and x.upload is None]
        self._outbox.request.is_provisional = is_provisional
        for buffer, elements in self._download([*missing, *extra[:_MAX_PREFETCHED]], not self.step.has_begun).items():
            if buffer not in changed:
                buffer.mirror = elements
        if any(x.mirror is None and self.is_stored(x) and x.failure is None for x in missing):
            raise InvalidInput("the script reads other tensors than the run that it continues; leave out resume")

    def _download(self, buffers: Sequence[Buffer], ends_first_step: bool) -> dict[Buffer, torch.Tensor]:
        """Returns the elements that buffers have after the calls that were sent or are in the request."""
        found = {x: elements for x in buffers if (elements := pending_elements(x)) is not None}
        remote = [x for x in dict.fromkeys(buffers) if x not in found and self.is_stored(x) and x.failure is None]
        request = self._outbox.request
        for buffer in remote:
            assert buffer.id is not None
            request.read(buffer.id)
        if remote:
            self._statistics.waits[here()] += 1
        checksum = self._checksum.with_read(buffers[0].id or _UNUSED) if request.is_provisional else self._checksum
        for id, reply in self._send(checksum, ends_first_step, waits=True).items():
            # A replayed reply may hold other prefetched tensors than this process has asked for.
            if id in self._stored:
                found[self._stored[id]] = laid_out(torch.from_numpy(reply), self._stored[id])
        return found

    def _send_queue(self) -> None:
        self._send_step()
        if self.entries:
            self._run_rest()
            self._send(self._checksum, ends_first_step=False)

    def _send_step(self, frees: bool = True) -> None:
        """Sends a finished step as a request of its own, which is the same whatever the script has queued after it."""
        boundary = self.step.take_boundary()
        if boundary is not None:
            self._run_first(boundary.entries, frees)
            self._send(self._checksum._replace(data=boundary.data), ends_first_step=True)

    def _send(self, checksum: Checksum, ends_first_step: bool, waits: bool = False) -> dict[int, Array]:
        with self._using_link():
            return self._outbox.send(checksum, ends_first_step, waits)

    @contextmanager
    def _using_link(self) -> Iterator[None]:
        start = time.monotonic()
        try:
            yield
        except BaseException as e:
            self._link_error = e
            raise
        finally:
            self._statistics.blocked_seconds += time.monotonic() - start

    def _run_rest(self) -> None:
        if self.entries:
            self._run_first(len(self.entries), frees=True)

    def _run_first(self, count: int, frees: bool) -> None:
        """Takes the first entries out of the queue, and adds their graphs to the request that is being built."""
        if frees:
            self._free_unreachable()
        entries, self.entries = self.entries[:count], self.entries[count:]
        self._reads_in_a_row = 0
        self._checksum = self._checksum.with_calls(entries)
        self._run_parts(self._loops.parts(entries), _operands(self.entries))
        if frees:
            self._free_unreachable()

    def _run_parts(self, parts: Sequence[Sequence[Entry]], needed_later: set[Buffer]) -> None:
        """Runs each part as a graph of its own. After an error, the calls that have not run are in the queue again."""
        segments = deque(self._segments_of(parts, needed_later))
        try:
            while segments:
                pieces = self._run(segments[0])
                segments.popleft()
                segments.extendleft(reversed(pieces))
        except BaseException:
            self.entries[:0] = [entry for segment in segments for entry in segment.entries] if self.recovers else []
            raise

    def _segments_of(self, parts: Sequence[Sequence[Entry]], needed_later: set[Buffer]) -> list[Segment]:
        segments = []
        needed_later = set(needed_later)
        for part in reversed(parts):
            wanted = _results_of(part, needed_later) or changed_buffers(list(filter(must_run, part)))
            if wanted:
                segment = Segment(part, wanted, self._structures)
                if segment.unchecked:
                    segment = Segment(part, wanted | changed_buffers(segment.unchecked), self._structures)
                segments.append(segment)
                needed_later.update(segment.inputs)
        return segments[::-1]

    def _run(self, segment: Segment) -> list[Segment]:
        """Adds a segment's graph to the request, or else returns the segments that must run in its place.

        If it cannot be lowered, the calls at fault are split off and run here.
        """
        if self._damage.has_occurred:
            sound = self._damage.sound_entries(segment.entries)
            if len(sound) < len(segment.entries):
                return self._segments_of([sound], set(segment.outputs))
        compiled = self._compile(segment)
        if isinstance(compiled, Compiled):
            ids = [buffer.id or _UNUSED for buffer in segment.outputs]
            self._add_run(segment, compiled, ids, segment.outputs)
            self._stored.update(zip(ids, segment.outputs))
            for buffer in segment.outputs:
                buffer.upload = None
        elif len(segment.entries) == 1:
            self._run_here(segment.entries[0])
        else:
            return self._segments_of(_split(segment.entries, compiled.position), set(segment.outputs))
        return []

    def _compile(self, segment: Segment) -> Compiled | Refused:
        start = time.monotonic()
        compiled = self._graphs.of(segment)
        if self._graphs.count > self._statistics.graphs:
            self._statistics.compile_seconds += time.monotonic() - start
        self._statistics.graphs = self._graphs.count
        if isinstance(compiled, Compiled):
            self._outbox.start()
        return compiled

    def _run_here(self, entry: Entry) -> None:
        """Runs a call on the client, because it cannot be lowered. Later calls with its signature are not queued."""
        entry.signature.route = Route.CLIENT
        operands = list(dict.fromkeys(value.buffer for value in entry.operands))
        size = sum(map(_bytes, operands))
        self._statistics.note_client_call(name_of(entry.signature.op), "the mesh lacks it", size, entry.location)
        downloaded = self._download(operands, ends_first_step=False)
        if self._damage.sound_entries([entry]):
            for buffer, elements in evaluate([entry], downloaded.__getitem__, set(changed_buffers([entry]))).items():
                buffer.upload = elements

    def _add_run(self, segment: Segment, compiled: Compiled, ids: Sequence[int], targets: Sequence[Buffer]) -> None:
        """Adds a run that stores its results under some IDs, which are those of the targets unless it is a preview."""
        inputs = [self._bind(segment.inputs[position]) for position in compiled.graph.inputs]
        origin = Origin(segment, targets, {x: x.upload for x in targets if x.upload is not None})
        self._append_run(self._outbox.request, compiled, inputs, ids, origin)

    def _append_run(
        self, request: Request, compiled: Compiled, inputs: list[int | Array], ids: Sequence[int], origin: Origin | None
    ) -> None:
        graph = compiled.graph
        while self._graphs.dropped:
            self._outbox.request.forget(self._graphs.dropped.pop())
        if not graph.is_defined:
            graph.is_defined = True
            request.define(graph.number, graph.model)
        request.run(graph.number, [*inputs, *compiled.host_inputs], [*ids, _UNUSED], origin)

    def repair(self, failure: RunFailed | None, commands: Sequence[Command]) -> list[Command]:
        """Returns commands that the service has skipped, without the calls that a failure affects.

        If the failure is given, the first command is the run that has had it.
        """
        request = Request()
        unmade: set[int] = set()
        for command in commands:
            if isinstance(command.origin, Origin):
                self._repair_run(request, command, command.origin, failure)
                unmade.update(id for id in command.tensors if id >= _FIRST_PREVIEW)
                failure = None
            elif command.operation != COMMAND_READ or command.subject not in unmade and self._is_sound(command.subject):
                request.commands.append(command)
        return request.commands

    def _repair_unsent(self, request: Request) -> None:
        if self._damage.failure is not None:
            request.commands = self.repair(None, request.commands)

    def _is_sound(self, id: int) -> bool:
        return id not in self._stored or self._stored[id].failure is None

    def _repair_run(self, request: Request, run: Command, origin: Origin, failure: RunFailed | None) -> None:
        segment, targets, uploads = origin
        if not targets:  # A preview's calls are still in the queue, and will fail there.
            return
        error = self._damage.failure
        failed: list[Entry] = []
        if failure is not None:
            location = self._graphs.location_of(failure.graph, failure.node)
            error = error_of(failure, location)
            suspects = (x for x in segment.entries if x.signature.may_fail or failure.is_out_of_memory)
            failed = [x for x in suspects if x.location == location] or segment.entries
            self.is_refused = True  # A replay would not raise this failure.
        if targets is not segment.outputs:  # The state of a repetition is its own, and is useless after a gap.
            self._damage.spoil(targets, error or JobFailed("an earlier operation has failed"))
            return
        sound = self._damage.sound_entries(segment.entries, set(failed), error)
        if len(sound) == len(segment.entries):
            request.commands.append(run)
            return
        for buffer, upload in uploads.items():
            _add_upload(request, buffer, upload)
        wanted = {x for x in changed_buffers(sound).intersection(targets) if x.failure is None}
        if not wanted:
            return
        rest = Segment(sound, wanted, self._structures)
        compiled = self._graphs.of(rest)
        if isinstance(compiled, Refused):
            self._damage.spoil(rest.outputs, error or JobFailed("an earlier operation has failed"))
            return
        inputs = [x.id or to_numpy(x.upload) for x in (rest.inputs[position] for position in compiled.graph.inputs)]
        ids = [buffer.id or _UNUSED for buffer in rest.outputs]
        self._append_run(request, compiled, inputs, ids, Origin(rest, rest.outputs, {}))

    def _bind(self, buffer: Buffer) -> int | Array:
        """Returns a buffer as an input of a graph: its ID, or its elements if it has no ID.

        If the device lacks the buffer, this first adds its upload to the request.
        """
        upload, id = buffer.upload, buffer.id
        if id is None:
            return to_numpy(upload)
        if upload is not None:
            _add_upload(self._outbox.request, buffer, upload)
        buffer.upload = None
        self._stored[id] = buffer
        return id

    def _free_unreachable(self) -> None:
        dead = {buffer for buffer in self._stored.values() if buffer.owner() is None}
        if dead:
            dead -= _operands(self.entries)
        ids = sorted(buffer.id or _UNUSED for buffer in dead)
        for id in ids:
            del self._stored[id]
        if ids:
            self._outbox.request.free(ids)

    @contextmanager
    def _failing_for_good(self) -> Iterator[None]:
        """Makes an error within the context permanent, so that every later use of the device raises too.

        After an error, the device may have run any part of the queue, so no later value can be trusted. That does not
        hold for the errors of a link that recovers, nor for a failure that has only spoiled some tensors.
        """
        if self._failure is not None:
            raise self._failure
        with deferring_interrupt(is_breakable=not self.recovers):
            try:
                yield
                if self._damage.failure is not None:
                    self._send_queue()
            except RunFailed as e:
                self.is_refused = True
                self._failure = error_of(e, self._graphs.location_of(e.graph, e.node))
                raise self._failure from None
            except BaseException as e:
                if not self.recovers or e is not self._link_error:
                    lost = Error(f"the mesh's tensors are lost after an earlier {type(e).__name__}")
                    self._failure = e if isinstance(e, (Error, SystemExit)) else lost
                raise
            finally:
                self._link_error = None
            failure = self._damage.take_failure()
            if failure is not None:
                self.checks.clear()
                self.after_failure(self._damage.left_out)
                self._damage.left_out.clear()
                raise failure.with_traceback(None)


def _add_upload(request: Request, buffer: Buffer, upload: torch.Tensor | Weight | Zeros) -> None:
    assert buffer.id is not None
    if isinstance(upload, Zeros):
        request.zeros(buffer.id, buffer.layout.shape)
    elif isinstance(upload, Weight):
        request.load(buffer.id, upload.name, upload.is_frozen)
    else:  # The client may change the mirror before it is sent.
        request.write(buffer.id, to_numpy(upload).copy())


def _split(entries: Sequence[Entry], position: int | None) -> list[Sequence[Entry]]:
    """Splits entries so that each call of one operator is alone in its sequence.

    The operator is that of the entry at the position, which could not be lowered. If the position is unknown, the
    entries are halved.
    """
    if position is None:
        return [entries[: len(entries) // 2], entries[len(entries) // 2 :]]
    parts: list[list[Entry]] = [[]]
    for entry in entries:
        if entry.signature.op is entries[position].signature.op:
            parts += [[entry], []]
        else:
            parts[-1].append(entry)
    return list(parts)
