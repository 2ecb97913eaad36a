"""Runs each measuring script that the manual names at its smallest size, to show that it still works."""

import pytest
from test_scripts import run_script

COMMANDS = [
    "client_time.py bert",
    "generate_speed.py --models=google/flan-t5-small --tokens=4 --rounds=1",
    "host_time.py bert_base",
    "large_models.py bert_base",
    "large_pipelines.py sdxl",
    "large_state.py 1",  # With less state, the task can end before its provider is killed.
    "palette_speed.py",
    "pipeline_speed.py 1",
    "preparation.py",
    "pretrained.py memory",
    "round_trips.py 2",
    "script_memory.py 10",
    "script_speed.py plain 2",
    "speed.py 1 resnet18",
    "startup.py 1",
    "state_download.py 1",
]
COMMANDS_WITH_TRL = ["grpo_speed.py 1", "large_script.py smollm2"]


@pytest.mark.campaign("measurements")
@pytest.mark.parametrize("command", COMMANDS)
def test_script_runs(command):
    run_script(*command.split())


@pytest.mark.campaign("trainers")
@pytest.mark.parametrize("command", COMMANDS_WITH_TRL)
def test_script_with_trl_runs(command):
    run_script(*command.split())
