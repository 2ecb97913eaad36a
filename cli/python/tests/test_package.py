import os
import shutil
import subprocess
import sys
from pathlib import Path

import idlemesh
import pytest
import torch
from idlemesh._base import versions
from idlemesh._client import meshctl as _meshctl


def test_meshctl_is_found_after_pip_install_with_a_target(tmp_path):
    target = tmp_path / "a" / "b" / "target"
    shutil.copytree(Path(idlemesh.__file__).parent, target / "idlemesh")
    for directory in ("idlemesh-0.dist-info", "bin"):
        (target / directory).mkdir()
    (target / "idlemesh-0.dist-info" / "METADATA").write_text("Metadata-Version: 2.1\nName: idlemesh\nVersion: 0\n")
    (target / "idlemesh-0.dist-info" / "RECORD").write_text("../../bin/meshctl,,\n")  # as pip writes it
    (target / "bin" / "meshctl").symlink_to(_meshctl.executable())
    env = {name: value for name, value in os.environ.items() if name != "IDLEMESH_MESHCTL"}
    code = "import sys, idlemesh; print(idlemesh._client.meshctl.executable(), 'torch' in sys.modules)"
    found = subprocess.check_output([sys.executable, "-c", code], cwd=tmp_path, env=env | {"PYTHONPATH": str(target)})
    assert found.decode().split() == [str(target / "bin" / "meshctl"), "False"]


def test_old_pytorch_is_refused_and_a_new_one_warned_of(monkeypatch):
    monkeypatch.setattr(torch, "__version__", "2.8.0+cu128")
    with pytest.raises(idlemesh.Unsupported, match=r"PyTorch 2.8.0\+cu128 is too old; install 2.9"):
        idlemesh.loop(print, [], state=[])
    monkeypatch.setattr(torch, "__version__", "3.0.0")
    with pytest.warns(UserWarning, match="PyTorch 3.0.0 is newer"):
        assert list(idlemesh.map(torch.nn.ReLU(), [])) == []


def test_ci_runs_both_ends_of_the_supported_versions():
    pins = "".join(path.read_text() for path in (Path(__file__).parents[3] / ".ci").iterdir() if path.is_file())
    assert all(f"torch=={major}.{minor}." in pins for major, minor in (versions.OLDEST, versions.NEWEST))


def test_typed_options_are_flags_of_submit():
    help_text = _meshctl.run("submit", "--help")[0]
    assert [
        name for name in idlemesh.JobOptions.__annotations__ if f"--{name.replace('_', '-')} " not in help_text
    ] == []
