"""Runs the examples of the guide and the README: from the sources, from a wheel, and from a git URL."""

import os
import re
import runpy
import subprocess
import sys
import sysconfig
from pathlib import Path

import pytest
from processes import ROOT

PAGES = "docs/python.md", "docs/python-checkpoints.md", "docs/python-scale.md", "docs/python-trainer.md", "README.md"
PAGES += ("docs/python-lightning.md",)


@pytest.fixture
def examples(tmp_path):
    """Returns one script, because the later pages use the names that the guide defines."""
    blocks = [re.findall(r"(?ms)^```python\n(.*?)^```$", (ROOT / page).read_text("utf-8")) for page in PAGES]
    assert all(blocks)
    script = tmp_path / "guide.py"
    script.write_text("".join(block for page in blocks for block in page), "utf-8")
    return script


def test_examples_run(examples, monkeypatch):
    monkeypatch.chdir(examples.parent)
    runpy.run_path(str(examples))


def wheel(directory):
    name = subprocess.check_output(["go", "run", ".", "wheel", directory], cwd=ROOT / "cli" / "dist", text=True)
    return directory / name.strip()


def git_url(directory):
    """Copies the last commit to a new repository, because pip's partial clone of a shallow one hangs git 2.39."""
    remote = directory / "remote"
    remote.mkdir()
    archive = subprocess.check_output(["git", "archive", "HEAD"], cwd=ROOT)
    subprocess.run(["tar", "-x"], input=archive, cwd=remote, check=True)
    git = ["git", "-c", "user.name=test", "-c", "user.email=test@example.org"]
    for command in ("init -q", "config uploadpack.allowFilter true", "add --force .", "commit -qm tested"):
        subprocess.run([*git, *command.split()], cwd=remote, check=True)
    return f"git+{remote.as_uri()}#subdirectory=cli/python"


@pytest.mark.campaign("installs")
@pytest.mark.parametrize("source", [wheel, git_url])
def test_examples_run_in_a_new_installation_without_go(source, examples, tmp_path, monkeypatch):
    monkeypatch.delenv("PYTHONPATH")
    home = tmp_path / "user"
    subprocess.run([sys.executable, "-m", "venv", home], check=True)
    packages = Path(sysconfig.get_path("purelib", "venv", {"base": str(home)}))
    (packages / "torch.pth").write_text(sysconfig.get_path("purelib"))  # This saves installing PyTorch again.
    subprocess.run([home / "bin" / "pip", "install", "-q", "--disable-pip-version-check", source(tmp_path)], check=True)

    bytecode = os.environ.get("PYTHONPYCACHEPREFIX", "")
    as_user = {"cwd": home, "env": {"HOME": home, "PATH": str(home / "bin"), "PYTHONPYCACHEPREFIX": bytecode}}
    try:
        subprocess.run(["python", examples], check=True, **as_user)
    finally:
        subprocess.run(["meshctl", "node", "stop"], check=True, **as_user)
