"""Runs the examples of the guide and the README: from the sources, from a wheel, and from a git URL."""

import json
import os
import re
import runpy
import shlex
import subprocess
import sys
from pathlib import Path

import idlemesh
import pytest
from campaigns import published
from processes import ROOT

PAGES = (
    "docs/python-map.md",
    "docs/python-loop.md",
    "docs/python.md",
    "docs/python-checkpoints.md",
    "docs/python-scale.md",
    "docs/python-generate.md",
    "docs/python-notebooks.md",
    "README.md",
)
# Users have this Python, so the campaigns try it. Not all libraries of the other tests have wheels for it.
LATEST_PYTHON = "python3.15"


@pytest.fixture
def examples(tmp_path):
    """Returns one script, because the later pages use the names that the guide defines."""
    blocks = [re.findall(r"(?ms)^```python\n(.*?)^```$", (ROOT / page).read_text("utf-8")) for page in PAGES]
    assert all(blocks)
    script = tmp_path / "guide.py"
    script.write_text("".join(block for page in blocks for block in page), "utf-8")
    return script


@pytest.mark.campaign("pytorch")
def test_examples_run(examples, monkeypatch):
    monkeypatch.chdir(examples.parent)
    runpy.run_path(str(examples))


def trainer_commands(directory, *pages):
    """Saves the README's training script, and returns the distinct commands that some pages give for it."""
    script = re.search(r"(?ms)^```python train.py\n(.*?)^```$", (ROOT / "README.md").read_text("utf-8"))[1]
    published(re.search(r'name = "(.*)"', script)[1])
    (directory / "train.py").write_text(script)
    blocks = [re.search(r"```sh ci\n([^`]*train.py[^`]*)```", (ROOT / page).read_text("utf-8"))[1] for page in pages]
    return list(dict.fromkeys(tuple(shlex.split(line, comments=True)) for line in "".join(blocks).splitlines()))


def assert_has_learned(directory):
    logs = json.loads((directory / "out/checkpoint-30/trainer_state.json").read_text())["log_history"]
    assert logs[-1]["loss"] < logs[0]["loss"]


def test_training_script_runs(tmp_path):
    for program, *arguments in trainer_commands(tmp_path, "docs/python.md", "README.md"):
        if program == "python":
            subprocess.run([sys.executable, *arguments], cwd=tmp_path, check=True)
    assert_has_learned(tmp_path)


@pytest.mark.campaign("pytorch-faults")
def test_training_script_computes_in_16_bits_and_survives_its_provider(mesh, tmp_path):
    def start(name, flag="bf16=True"):
        directory = tmp_path / name
        directory.mkdir()
        _, *arguments = trainer_commands(directory, "README.md")[-1]
        script = directory / "train.py"
        script.write_text("import torch\ntorch.manual_seed(0)\n" + script.read_text().replace("bf16=True", flag))
        environment = os.environ | {"PYTHONUNBUFFERED": "1"}
        return subprocess.Popen([LATEST_PYTHON, *arguments], cwd=directory, env=environment, stdout=subprocess.PIPE)

    def weights(name, script):
        script.communicate()
        assert script.returncode == 0
        return (tmp_path / name / "out/checkpoint-30/model.safetensors").read_bytes()

    homes = {mesh.provider(home): home for home in "ab"}
    mesh.await_providers(2)
    want = weights("uncut", start("uncut"))
    assert weights("float32", start("float32", "bf16=False")) != want

    script = start("cut")
    next(line for line in script.stdout if b"'loss'" in line)
    (job,) = idlemesh.jobs(limit=1)
    mesh.nodes[homes[job.status()["tasks"][0]["provider"]]].kill()
    assert weights("cut", script) == want
    assert job.status()["tasks"][0]["attempt"] == 2


def packages_of(python):
    code = "import sysconfig; print(sysconfig.get_path('purelib'))"
    return Path(subprocess.check_output([python, "-c", code], text=True).strip())


def new_environment(home):
    subprocess.run([LATEST_PYTHON, "-m", "venv", home], check=True)
    # This saves installing PyTorch again.
    (packages_of(home / "bin/python") / "torch.pth").write_text(str(packages_of(LATEST_PYTHON)))


@pytest.mark.campaign("installs")
def test_training_script_runs_after_its_install_line(tmp_path, single_node_mode):
    new_environment(tmp_path / "user")
    (tmp_path / "cli").symlink_to(ROOT / "cli")
    environment = {name: x for name, x in os.environ.items() if name not in ("PYTHONPATH", "IDLEMESH_MESHCTL")}
    for program, *arguments in trainer_commands(tmp_path, "README.md"):
        subprocess.run([tmp_path / "user/bin" / program, *arguments], cwd=tmp_path, env=environment, check=True)
    assert_has_learned(tmp_path)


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
@pytest.mark.parametrize("source, has_target", [(wheel, False), (wheel, True), (git_url, False)])
def test_examples_run_in_a_new_installation_without_go(source, has_target, examples, tmp_path, monkeypatch):
    monkeypatch.delenv("PYTHONPATH")
    home, target = tmp_path / "user", tmp_path / "target"
    new_environment(home)
    flags = ["--no-deps", "--target", target] if has_target else []
    subprocess.run([home / "bin/pip", "install", "-q", *flags, source(tmp_path)], check=True)

    passed_on = ("PYTHONPYCACHEPREFIX", "HF_", "SSL_")
    environment = {name: value for name, value in os.environ.items() if name.startswith(passed_on)}
    environment |= {"HOME": home, "PATH": str(home / "bin"), "PYTHONPATH": str(target)}
    as_user = {"cwd": home, "env": environment}
    try:
        subprocess.run(["python", examples], check=True, **as_user)
        subprocess.run(trainer_commands(home, "README.md")[-1], check=True, **as_user)
    finally:
        subprocess.run([(target if has_target else home) / "bin/meshctl", "node", "stop"], check=True, **as_user)
    assert_has_learned(home)
