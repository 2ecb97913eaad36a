"""Gets the metrics and the tensors that a stretch of a framework's loop has produced."""

import io
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

import torch

from .._format.metrics import VALIDATION_PREFIX, parse_line
from .._training.checkpoint import Checkpoint, Span
from .._training.results import download_tensors

Tensors = dict[str, torch.Tensor]


@dataclass
class Outcome:
    """All that a finished stretch has given the script, except for its state."""

    job: str
    checksum: int
    """Identifies the stretch's batches and the optimizer's settings."""
    seed: int
    spent_ucr: int
    lines: list[str]
    results: list[Tensors]
    """The tensors that belong to each line."""

    @staticmethod
    def of(checkpoint: Checkpoint, checksum: int, spent_ucr: int) -> "Outcome":
        results = download_results(checkpoint.spans, dict(checkpoint.header.tensors), checkpoint.lines)
        return Outcome(checkpoint.job, checksum, checkpoint.header.seed or 0, spent_ucr, checkpoint.lines, results)

    @staticmethod
    def decode(data: bytes) -> "Outcome":
        return Outcome(**torch.load(io.BytesIO(data), weights_only=True))

    def encode(self) -> bytes:
        file = io.BytesIO()
        torch.save(vars(self), file)
        return file.getvalue()


def download_results(spans: Sequence[Span], types: Mapping[str, str], lines: Sequence[str]) -> list[Tensors]:
    """Returns the tensors of each line, given their types. An interrupted stretch has several jobs."""
    samples = range(len(lines)) if has_training_tensors(types) else _evaluation_samples(lines)
    results: list[Tensors] = [{} for _ in lines]
    names = list(types)
    for span in spans:
        if not names or not samples or span.end <= samples[0]:
            continue
        for sample, output, array in download_tensors(span.job, len(names)):
            tensor = torch.from_numpy(array).to(getattr(torch, types[names[output]]))
            results[span.first + sample][names[output].removeprefix(VALIDATION_PREFIX)] = tensor
    return results


def has_training_tensors(types: Mapping[str, str]) -> bool:
    return any(not name.startswith(VALIDATION_PREFIX) for name in types)


def of_evaluation(results: Sequence[Tensors], lines: Sequence[str]) -> list[Tensors]:
    return [results[sample] for sample in _evaluation_samples(lines)]


def _evaluation_samples(lines: Sequence[str]) -> list[int]:
    return [sample for sample, line in enumerate(lines) if parse_line(line)[0] == "validation"]
