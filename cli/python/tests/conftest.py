import os
import subprocess
from contextlib import closing

import pytest
import torch
from idlemesh import _meshctl
from processes import Mesh


@pytest.fixture
def mesh(request, tmp_path, monkeypatch):
    """Makes the package a tenant of a new mesh, which has no provider yet."""
    monkeypatch.setenv("IDLEMESH_HOME", str(tmp_path / "tenant"))
    marker = request.node.get_closest_marker("mesh_with") or pytest.mark.mesh_with().mark
    with closing(Mesh(tmp_path)) as mesh:
        mesh.create(*marker.args, **marker.kwargs)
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
