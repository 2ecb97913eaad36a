import os
import subprocess
import sys
from contextlib import closing

import pytest
import torch
from idlemesh import _meshctl
from processes import Mesh


@pytest.fixture
def mesh(request, tmp_path, monkeypatch):
    """Makes the package a tenant of a new mesh, which has no provider yet."""
    monkeypatch.setenv("IDLEMESH_HOME", str(tmp_path / "tenant"))
    flags = [flag for marker in request.node.iter_markers("gateway_flags") for flag in marker.args]
    with closing(Mesh(tmp_path)) as mesh:
        mesh.create(*flags)
        yield mesh


@pytest.fixture(scope="session", autouse=True)
def home(tmp_path_factory):
    """Runs the tests in single-node mode, in a home of their own."""
    os.environ["IDLEMESH_HOME"] = str(tmp_path_factory.mktemp("home"))
    yield
    subprocess.run([_meshctl.executable(), "node", "stop"], capture_output=True, check=False)


@pytest.fixture(autouse=True)
def seed():
    torch.manual_seed(0)


@pytest.fixture(autouse=True)
def fresh_accelerate():
    """Accelerate's objects share one state, in which a test can leave a group of batches unfinished."""
    yield
    if "accelerate" in sys.modules:
        sys.modules["accelerate"].state.GradientState._reset_state()
