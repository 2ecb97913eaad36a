"""Runs the scripts that compare many operators, architectures or precisions. Each starts a mesh of its own."""

import gzip
import itertools
import os
import subprocess
import sys
from pathlib import Path

import pytest
from campaigns import published
from half_errors import BERT, VIT
from quality import DISTILBERT, MINILM, SMOLLM

OPTICKS = "testdata/Isaac.Newton-Opticks.txt"


def from_go(name):
    """Returns the path of a file in Go's own source."""
    return Path(subprocess.check_output(["go", "env", "GOROOT"], text=True).strip(), "src", name)


def run_script(name, *args):
    subprocess.run([sys.executable, Path(__file__).with_name(name), *args], check=True)


@pytest.mark.campaign("pytorch")
def test_tenth_of_pytorchs_own_operator_and_module_cases():
    run_script("opinfo.py", "0.1", "--seed=1")


@pytest.mark.campaign("pytorch")
def test_drawn_architectures_train():
    run_script("architectures.py", "--seed", os.environ.get("SEED", "0"))


@pytest.mark.campaign("pytorch")
def test_drawn_architectures_generate():
    run_script("generate_architectures.py", "--seed=1")


@pytest.mark.campaign("pytorch-models")
@pytest.mark.parametrize(("case", "model"), [("embeddings", MINILM), ("distilbert", DISTILBERT), ("scratch", None)])
def test_int8_and_16_bits_keep_the_quality_of_float32(case, model):
    if model:
        published(model)
    run_script("quality.py", from_go(OPTICKS), case)


@pytest.mark.campaign("pytorch-models")
@pytest.mark.parametrize(("case", "model"), [("smollm2", SMOLLM), ("bert", BERT), ("vit", VIT)])
def test_16_bits_are_closer_to_float32_than_autocast(case, model):
    published(model)
    run_script("half_errors.py", from_go(OPTICKS), from_go("image/testdata/video-001.png"), case)


@pytest.mark.campaign("pytorch-models")
def test_lora_in_int8_and_16_bits_keeps_the_quality_of_float32(tmp_path):
    """SmolLM2 has too little to learn from plain prose, so it gets a part of Webster's dictionary of 1913."""
    published(SMOLLM)
    if subprocess.run(["apt-get", "download", "-q", "dict-gcide"], cwd=tmp_path, check=False).returncode != 0:
        pytest.skip("unavailable: Webster's dictionary, from Debian's dict-gcide")
    subprocess.run(["dpkg", "-x", *tmp_path.glob("dict-gcide_*.deb"), tmp_path], check=True)
    text = tmp_path / "webster.txt"
    with gzip.open(tmp_path / "usr/share/dictd/gcide.dict.dz") as lines:
        text.write_bytes(b"".join(itertools.islice(lines, 500_000, 520_000)))
    run_script("quality.py", text, "lora")
