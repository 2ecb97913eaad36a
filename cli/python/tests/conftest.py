import os
import subprocess

import pytest
import torch
from idlemesh import _meshctl


@pytest.fixture(scope="session", autouse=True)
def home(tmp_path_factory):
    """Runs the tests in single-node mode, in a home of their own."""
    os.environ["IDLEMESH_HOME"] = str(tmp_path_factory.mktemp("home"))
    yield
    subprocess.run([_meshctl.executable(), "node", "stop"], capture_output=True, check=False)


@pytest.fixture(autouse=True)
def seed():
    torch.manual_seed(0)
