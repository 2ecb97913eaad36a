"""Times a Trainer script on the mesh against a local run: trainer_speed.py [STEPS [local|float32|int8 ...]]

The script fine-tunes DistilBERT to tell the manual's guides from its reference, with padding to each batch's longest
text and five evaluations. Each time is that of the whole process, on two threads, with a new mesh and an empty cache.
"""

import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from processes import ROOT, temporary_mesh

SCRIPT = """
import pathlib, random, sys
import transformers as T

name, manual, steps = "distilbert/distilbert-base-uncased", pathlib.Path(sys.argv[1]), int(sys.argv[2])
T.set_seed(0)
tokenizer = T.AutoTokenizer.from_pretrained(name)
rows = [
    dict(tokenizer(text, truncation=True, max_length=128), label=int(page.parent != manual))
    for page in sorted(manual.rglob("*.md"))
    for text in page.read_text("utf-8").split("\\n\\n")
]
random.shuffle(rows)
T.Trainer(
    T.AutoModelForSequenceClassification.from_pretrained(name),
    T.TrainingArguments("out", max_steps=steps, eval_strategy="steps", eval_steps=0.2, disable_tqdm=True),
    train_dataset=rows[128:],
    eval_dataset=rows[:128],
    processing_class=tokenizer,
    compute_metrics=lambda p: {"accuracy": (p.predictions.argmax(-1) == p.label_ids).mean()},
).train()
"""


def time_script(steps, *launcher):
    with tempfile.TemporaryDirectory() as directory:
        Path(directory, "train.py").write_text(SCRIPT)
        command = [sys.executable, *launcher, "train.py", ROOT / "docs", steps]
        start = time.perf_counter()
        subprocess.run(command, cwd=directory, env=os.environ | {"IDLEMESH_CACHE": directory}, check=True)
        return time.perf_counter() - start


def time_on_mesh(steps, precision):
    with temporary_mesh("--cpu-memory=4GiB"):
        return time_script(steps, "-m", "idlemesh", f"--precision={precision}")


def main(steps="280", *cases):
    os.sched_setaffinity(0, sorted(os.sched_getaffinity(0))[-2:])
    seconds = {}
    for case in cases or ("local", "float32", "int8"):
        seconds[case] = time_script(steps) if case == "local" else time_on_mesh(steps, case)
        ratio = f", {seconds[case] / seconds['local']:.2f} times the local run" if "local" in seconds else ""
        print(f"{case}: {seconds[case]:.0f} s{ratio}", flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
