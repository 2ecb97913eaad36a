"""Times how fast the client prepares a Trainer's steps of BERT-base for a null GPU: trainer_preparation.py [STEPS]

The time runs from the call of train until the job is submitted. It includes the trainer's loop, both quotes and the
upload. The batches are those of `large_models.py bert_base`, which prints the estimate for an RTX 4090.
"""

import os
import sys
import tempfile
import time
from contextlib import suppress
from pathlib import Path
from unittest import mock

import idlemesh
import torch
import transformers as T
from idlemesh._capture.environment import OnCPU
from large_models import BERT_BATCH, bert_base
from processes import Mesh, tenant_of
from test_null_gpu import build_null_gpu


def measure(steps, directory):
    sequences, tokens = BERT_BATCH
    texts = torch.randint(1000, (100 * sequences, tokens)).tolist()
    rows = [{"input_ids": x, "attention_mask": [1] * tokens, "labels": x[0] % 2} for x in texts]
    options = {"max_steps": steps, "per_device_train_batch_size": sequences, "save_strategy": "no", "use_cpu": True}
    trainer = T.Trainer(bert_base(), T.TrainingArguments(str(directory), **options), train_dataset=rows)
    idlemesh.attach(trainer, audit="none")  # The driver's results are wrong, so they must not be checked.
    start = time.perf_counter()

    def report(_):
        seconds = time.perf_counter() - start
        print(f"{trainer.state.global_step:,} steps: {seconds:.0f} s, {1000 * seconds / steps:.1f} ms a step")
        raise KeyboardInterrupt

    with OnCPU(), mock.patch.object(idlemesh.Run, "_lines", report), suppress(KeyboardInterrupt):
        trainer.train()


def main(steps="5000"):
    with tempfile.TemporaryDirectory() as temporary, tenant_of(Mesh(Path(temporary))) as mesh:
        os.environ.update(build_null_gpu(mesh.directory)[0], IDLEMESH_CACHE=temporary)
        mesh.create("--provider", "--device=cuda:0")
        mesh.await_providers(1)
        measure(int(steps), mesh.directory)


if __name__ == "__main__":
    main(*sys.argv[1:])
