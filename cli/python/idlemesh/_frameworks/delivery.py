"""Follows a job, and gives each queued step its results."""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack, suppress

from .._base.errors import Error, JobFailed, VerificationFailed
from .._base.progress import progress_bar, say
from .._client.jobs import MICROCREDITS, Job
from .._format.metrics import parse_line
from .._training.checkpoint import Span
from .._training.preparation import Preparation
from .._training.run import Run
from .budget import Attachment, how_to_continue
from .entries import Entry
from .outcomes import Tensors, download_results, has_training_tensors, of_evaluation


class Delivery:
    """The results of one model's jobs, on their way to the framework."""

    def __init__(self, attachment: Attachment) -> None:
        self.has_refreshed_early = False
        self._attachment = attachment
        self._undelivered = 0  # steps of the running job

    def note_refresh(self) -> None:
        self.has_refreshed_early |= self._undelivered > 0

    def follow(self, run: Run, preparation: Preparation, entries: Sequence[Entry]) -> list[Tensors]:
        """Waits for a job and counts its cost. It returns the evaluation's results, or stops the job after an error."""
        attachment, job = self._attachment, Job(run.id)
        types = preparation.schedule.returned.tensors
        is_live = not has_training_tensors(types)
        try:
            if len(attachment.jobs) == 1:
                say(f"idlemesh: if this process ends early, {how_to_continue(attachment)}")
            arriving = _lines_until_success(run)
            if is_live:
                lines = self.deliver(run, arriving, entries)
            else:
                with progress_bar(True, iterable=arriving, desc=run.id, unit="batch", leave=False) as bar:
                    lines = list(bar)
        except BaseException:
            with suppress(Error):
                job.stop()
                say(f"stopping {job.id}; the model gets the weights of its last step when they are read")
                job.wait(progress=False)
            raise
        finally:
            with suppress(Error):
                attachment.spent += job.status()["spent_ucr"] / MICROCREDITS
        spans = [*preparation.spans, Span(run.id, len(preparation.lines), len(lines))]
        results = download_results(spans, types, lines)
        if not is_live:
            self.deliver(run, lines, entries, results)
        return of_evaluation(results, lines)

    def deliver(
        self, run: Run, lines: Iterable[str], entries: Sequence[Entry], tensors: Sequence[Tensors] = ()
    ) -> list[str]:
        """Gives each entry's receivers their metrics, and returns all lines."""
        attachment, delivered = self._attachment, []
        with ExitStack() as stack:
            stack.callback(setattr, self, "_undelivered", self._undelivered)  # A receiver may start a job itself.
            self.note_refresh()
            self._undelivered = len(entries)
            bar = progress_bar(bool(entries), desc=run.id, total=len(entries), unit="batch", leave=False)
            stack.enter_context(bar)
            for line in lines:
                delivered.append(line)
                phase, metrics = parse_line(line)
                attachment.evaluation_batches += phase == "validation"
                if phase != "train" or not entries:
                    continue
                if not self._undelivered:
                    raise _miscounted(run, entries)
                entry = entries[-self._undelivered]
                self._undelivered -= 1
                attachment.training_batches += 1
                bar.update()
                for receiver in entry.receivers:
                    receiver(metrics | tensors[len(delivered) - 1] if tensors else metrics)
            if self._undelivered:
                raise _miscounted(run, entries)
        return delivered


def _lines_until_success(run: Run) -> Iterator[str]:
    yield from run._lines()
    if Job(run.id).wait(progress=False).get("stopped"):
        raise JobFailed(f"{run.id} was stopped from outside the script")


def _miscounted(run: Run, entries: Sequence[Entry]) -> Error:
    return VerificationFailed(
        f"{run.id} has not reported exactly its {len(entries):,} steps; run `meshctl job check {run.id}`"
    )
