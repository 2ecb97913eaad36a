"""Saves the outputs of two steps to a directory, and prints the labels of their job.

Run it with a release's package on PYTHONPATH and its meshctl in IDLEMESH_MESHCTL. It has written run-9f9fb921, which
must not be regenerated, because it stands for data that users have already stored.
"""

import sys

import idlemesh
import torch

model = torch.nn.Linear(2, 1)
torch.nn.init.ones_(model.weight)
torch.nn.init.zeros_(model.bias)
optimizer = torch.optim.AdamW(model.parameters(), 0.1)
scheduler = torch.optim.lr_scheduler.StepLR(optimizer, 1, 0.5)
batches = list(torch.arange(4.0).view(2, 1, 2))
run = idlemesh.train(
    model, lambda m, x: m(x).square().sum(), optimizer, batches, scheduler=scheduler, validation=batches[:1]
)
run.wait()
job = idlemesh.Job(run.id)
job.download(sys.argv[1])
print(job.status()["labels"])
