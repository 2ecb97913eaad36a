"""Runs TRL's SFT with LoRA on a large model's shape, on a null GPU of 24 GB: python large_script.py smollm2|llama_8b

It prints the peak of the device's memory. The models and their needs are those of large_models.py.
"""

import json
import os
import sys
import tempfile
from contextlib import contextmanager
from pathlib import Path

import idlemesh
import large_models
from host_time import SELF_TEST_ENDED, build_committing_meshctl
from processes import Mesh, tenant_of, until
from test_null_gpu import build_null_gpu
from trainer_tasks import tokenizer

STEPS = 3


@contextmanager
def null_mesh(host=None):
    """Makes the package the tenant of a mesh with a null GPU, and returns the file that describes the GPU's work."""
    with tempfile.TemporaryDirectory() as directory, tenant_of(Mesh(Path(directory))) as mesh:
        mesh.host = host or mesh.host
        environment, log = build_null_gpu(mesh.directory)
        (mesh.directory / "libnvidia-ml.so.1").unlink()  # It would report that other programs hold 4 GiB.
        # A service needs an exact device, which the null GPU is only in this build.
        os.environ.update(environment, IDLEMESH_MESHCTL=str(build_committing_meshctl(mesh.directory)))
        large_models.create(mesh)
        until(lambda: SELF_TEST_ENDED in (mesh.directory / "gateway.log").read_text())
        yield log


def main(name):
    import datasets
    import trl

    case = getattr(large_models, name)
    rows = datasets.Dataset.from_dict({"input_ids": large_models.batch_for(case)["input_ids"].tolist() * STEPS})
    settings = {"per_device_train_batch_size": 1, "max_length": large_models.TOKENS, "num_train_epochs": 1}
    with null_mesh() as log:
        arguments = trl.SFTConfig(log.parent / "out", use_cpu=True, save_strategy="no", report_to="none", **settings)
        trainer = trl.SFTTrainer(case(), arguments, train_dataset=rows, processing_class=tokenizer())
        usage = idlemesh.attach(trainer, compare=False, audit="none", max_total=50)
        trainer.train()
        peak = max(json.loads(line)["PeakBytes"] for line in log.read_text().splitlines())
    print(f"{usage}\n{name}: {peak / 1e9:.2f} GB on the device")


if __name__ == "__main__":
    main(*sys.argv[1:])
