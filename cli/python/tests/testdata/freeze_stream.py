"""Stores a streamed run in a directory: its last job's status and outputs, and the saved tensors of its earlier parts.

Run it with a release's package on PYTHONPATH and its meshctl in IDLEMESH_MESHCTL. It has written the files in
run-8da145ad.zip, which must not be regenerated, because it stands for data that users have already stored.
"""

import json
import os
import sys
from pathlib import Path

import idlemesh
import torch
from idlemesh._training import stream

sample = Path(sys.argv[1]).absolute()
os.environ["XDG_STATE_HOME"] = str(sample / "state")
stream._FIRST_BYTES = 1  # Each batch then ends a part.
total = torch.zeros(2, dtype=torch.float64)


def step(x: torch.Tensor) -> None:
    total.add_(x)


def validate(x: torch.Tensor) -> dict[str, torch.Tensor]:
    return {"loss": x.mean(), "single": total.float(), "double": total * 2, "long": total.long() + 2**60}


# The sums need more bits than float32 has, and the validation's batches differ in size.
batches = [torch.tensor([1 + 2**-40, 2], dtype=torch.float64)]
validation = [torch.ones(3), torch.full((1,), 5.0)]
run = idlemesh.loop(
    step, batches, state={"total": total}, validate=validate, validation=validation, epochs=2, stream=True, max_total=1
)
for _ in run.follow():
    pass
status = run.status()
idlemesh.Job(status["job"]).download(sample / "outputs")
(sample / "labels.json").write_text(json.dumps(status["labels"], indent=2) + "\n")
