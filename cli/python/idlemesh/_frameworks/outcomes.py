"""Gets the metrics and the evaluation's tensors that a stretch of a framework's loop has produced."""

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
    """Returns the tensors of each evaluation batch, given their types. An interrupted stretch has several jobs."""
    samples = [sample for sample, line in enumerate(lines) if parse_line(line)[0] == "validation"]
    results: dict[int, Tensors] = {sample: {} for sample in samples}
    names = list(types)
    for span in spans:
        if not names or not samples or span.end <= samples[0]:
            continue
        for sample, output, array in download_tensors(span.job, len(names)):
            tensor = torch.from_numpy(array).to(getattr(torch, types[names[output]]))
            results[span.first + sample][names[output].removeprefix(VALIDATION_PREFIX)] = tensor
    return list(results.values())
