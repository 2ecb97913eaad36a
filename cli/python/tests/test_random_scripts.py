"""Generated scripts record under python -m idlemesh what they record with an eager second device."""

import os
import subprocess
import sys

import pytest
import random_scripts
from launching import differences


@pytest.mark.since_pytorch(2, 10)
@pytest.mark.parametrize("seed", range(4))
def test_script_follows_its_eager_run(seed, tmp_path):
    _, source = random_scripts.draw(seed)
    verdict, reason = random_scripts.judge(source, tmp_path)
    assert verdict == "right", reason


def test_comparison_finds_other_values_lengths_types_and_nans():
    assert not list(differences([{"a": 1.001}], [{"a": 1.0}]))
    for wrong in ([{"a": 1.002}], [], [{"b": 1.0}], [{"a": 1}], [{"a": None}], [{"a": float("nan")}]):
        assert list(differences(wrong, [{"a": 1.0}]))


@pytest.mark.campaign("scripts")
def test_scripts_from_a_fresh_seed():
    subprocess.run([sys.executable, random_scripts.__file__, os.environ.get("SCRIPTS", "300")], check=True)
