"""Answers the requests of a script that runs again with what they have read in the earlier process."""

from collections.abc import Sequence
from pathlib import Path

from .._base.errors import InvalidInput, NotFound
from .._base.tree import Array
from .._client.jobs import PathLike
from .._format.contract import (
    COMMAND_DEFINE,
    COMMAND_FORGET,
    COMMAND_FREE,
    COMMAND_READ,
    HELD_FILE,
    JOURNAL_FILE,
    STATE_DISCARDED,
    STATE_INTACT,
)
from .archive import Archive
from .messages import PROVISIONAL, Stamp
from .replies import values_in
from .request import Command, Request
from .saved_state import Journal, held_tensors

_ADVICE = "keep resume, and also let the script start from its latest checkpoint, as with resume_from_checkpoint"


class Replay:
    """Follows a journal up to the state that was saved with it."""

    def __init__(self, run: str, directory: Path, archive: Archive, is_of_this_release: bool) -> None:
        self._is_of_this_release = is_of_this_release
        self._run = run
        self._archive = archive
        self.state: dict[str, PathLike] = {name: directory / name for name in (HELD_FILE, JOURNAL_FILE)}
        """The inputs from which a new job continues."""
        self._journal = Journal(directory / JOURNAL_FILE)
        if self._journal.header.condition == STATE_DISCARDED:
            raise InvalidInput(f"{run} has finished, so its state is gone; leave out resume")
        if self._journal.header.condition != STATE_INTACT:
            raise InvalidInput(f"{run} has failed in the middle of an update; {_ADVICE}")
        self._entries = self._journal.entries()
        self._next = next(self._entries, None)
        self._held = held_tensors(directory / HELD_FILE)
        self._alive: set[int] = set()  # This process has created these tensors, and not freed them.

    def skip_provisional(self, checksum: int) -> int:
        """Skips the provisional requests that precede one with this checksum, and returns their number."""
        count = 0
        while self._next is not None and self._next.checksum & PROVISIONAL and self._next.checksum != checksum:
            self._next = next(self._entries, None)
            count += 1
        return count

    def answer(self, commands: Sequence[Command], stamp: Stamp) -> dict[int, Array] | None:
        """Returns what a request has read, or None for the first one that the journal lacks."""
        entry = self._next
        if entry is None:
            return None
        self._next = next(self._entries, None)
        self._require_same(stamp, entry.checksum)
        values = self._archive.get(stamp) if entry.records is None else values_in(entry.records)
        if values is not None:
            self._note(commands)
            return values
        if not entry.is_last or self._journal.header.changes:
            raise self._lacks_values()
        # The process has probably ended while it waited for this reply, and the state still has those tensors.
        self._journal.reopen(entry, sum(command.changes_tensors for command in commands))
        return None

    def remainder(self, commands: Sequence[Command], stamp: Stamp) -> list[Command]:
        """Returns the commands that a new service must execute for the first request that the journal lacks.

        The saved state may include the first part of that request, which is then left out.
        """
        changes = [position for position, command in enumerate(commands) if command.changes_tensors]
        done = self._journal.header.changes
        if done:
            self._require_same(stamp, self._journal.header.checksum, is_long_enough=done <= len(changes))
        end = changes[done - 1] + 1 if done else 0
        self._note(commands[:end])
        if any(command.operation == COMMAND_READ for command in commands[:end]):
            raise self._lacks_values()
        readable = self._held.union(*(command.tensors for command in commands[end:] if command.changes_tensors))
        if any(command.operation == COMMAND_READ and command.subject not in readable for command in commands[end:]):
            raise self._lacks_values()
        start = Request()
        start.commands += [x for x in commands[:end] if x.operation in (COMMAND_DEFINE, COMMAND_FORGET)]
        start.free(sorted(self._held - self._alive))
        return [*start.commands, *commands[end:]]

    def _note(self, commands: Sequence[Command]) -> None:
        for command in commands:
            if command.operation == COMMAND_FREE:
                self._alive.difference_update(command.tensors)
            else:
                self._alive.update(command.tensors)

    def _require_same(self, stamp: Stamp, checksum: int, is_long_enough: bool = True) -> None:
        if stamp.checksum == checksum and is_long_enough:
            return
        problem = f"in its request {stamp.number:,} to the mesh, the script computes something else than {self._run}"
        if self._is_of_this_release:
            raise InvalidInput(f"{problem}; give it the same arguments, data and seed, or leave out resume")
        raise InvalidInput(
            f"{problem}, which another release of idlemesh has started. Releases may draw other random numbers and "
            f"make other checks. The run's state is kept: continue it with that release, or {_ADVICE}"
        )

    def _lacks_values(self) -> NotFound:
        return NotFound(f"this machine no longer has the tensors that {self._run} has read here; {_ADVICE}")
