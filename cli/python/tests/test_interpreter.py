"""python -m idlemesh starts and ends a script as Python does, and its child processes see the script's devices."""

import json
import subprocess
import sys
import zipfile

import pytest
from launching import differences, run_locally, run_on_mesh

PROBE = """
import atexit, pickle, sys, threading

class Kept:
    pass

def after_main():
    threading.main_thread().join()
    print("thread", sys.argv, type(pickle.loads(pickle.dumps(Kept()))))

print(__name__, __file__, __package__, __spec__ and __spec__.name, sys.argv, sys.path[:2])
atexit.register(print, "registered first")
atexit.register(lambda: print("registered last", sys.modules["__main__"].Kept))
threading.Thread(target=after_main).start()
"""


def run(directory, *arguments):
    return subprocess.run([sys.executable, *arguments], cwd=directory, capture_output=True, text=True, check=False)


def assert_as_in_python(directory, *arguments, flags=()):
    want = run(directory, *flags, *arguments)
    got = run(directory, *flags, "-m", "idlemesh", *arguments)
    own_lines = [line for line in got.stderr.splitlines() if not line.startswith("idlemesh: ")]
    assert (got.returncode, got.stdout, own_lines) == (want.returncode, want.stdout, want.stderr.splitlines())
    return got


@pytest.fixture
def project(tmp_path):
    (tmp_path / "project").mkdir()
    for name in ("train", "__main__"):
        (tmp_path / "project" / f"{name}.py").write_text(PROBE)
    (tmp_path / "link.py").symlink_to("project/train.py")
    with zipfile.ZipFile(tmp_path / "project.zip", "w") as archive:
        archive.writestr("__main__.py", PROBE)
    return tmp_path


@pytest.mark.parametrize(
    "command",
    ["project/train.py", "./project/train.py", "link.py", "project", "project.zip", "-m project.train", "-m project"],
)
def test_script_starts_and_ends_as_in_python(command, project):
    got = assert_as_in_python(project, *command.split(), "--", "-m", "--dry-run", "-o", "x")
    assert len(got.stdout.splitlines()) == 4


def test_safe_path_keeps_the_script_s_directory_out(project):
    assert_as_in_python(project, "project/train.py", flags=["-P"])


@pytest.mark.parametrize(
    ("ending", "code"),
    [
        ("sys.exit()", 0),
        ("sys.exit(3)", 3),
        ("sys.exit('no data')", 1),
        ("raise ValueError('no data')", 1),
        ("sys.excepthook = lambda *x: print(x[1]); 1 / 0", 1),
        ("def f(:", 1),
    ],
)
def test_script_fails_as_in_python(ending, code, tmp_path):
    (tmp_path / "train.py").write_text(PROBE + ending)
    assert assert_as_in_python(tmp_path, "train.py").returncode == code


LATE = """
import atexit, json, sys, threading, torch

torch.manual_seed(0)
model = torch.nn.Linear(4, 2)
optimizer = torch.optim.SGD(model.parameters(), 0.1)

def train():
    for x in torch.randn(2, 8, 4):
        model(x).square().mean().backward()
        optimizer.step()

def save():
    with open("result.json", "w") as file:
        json.dump(model.weight.tolist(), file)

train()
"""


@pytest.mark.parametrize("ending", ["", "sys.exit(3)"])
def test_threads_and_exit_handlers_still_have_the_device(ending, tmp_path):
    late = "atexit.register(save)\nthreading.Thread(target=lambda: threading.main_thread().join() or train()).start()\n"
    got = run_on_mesh(tmp_path / "mesh", LATE + late + ending)
    want = run_locally(tmp_path / "local", LATE + "train()\nsave()")
    assert not list(differences(got.result, want.result))
    assert (got.code, got.summary["training_batches"]) == (3 if ending else 0, 4)


WORKERS = """
import json, torch

DEVICE = "cuda" if torch.cuda.is_available() else "cpu"

class Rows(torch.utils.data.Dataset):
    def __len__(self):
        return 1

    def __getitem__(self, index):
        layer = torch.nn.Linear(2, 3).to(DEVICE)
        return DEVICE, torch.cuda.device_count(), len(layer(torch.ones(2, device=DEVICE)))

if __name__ == "__main__":
    for method in ("fork", "spawn", "forkserver"):
        loader = torch.utils.data.DataLoader(Rows(), None, num_workers=1, multiprocessing_context=method)
        print(json.dumps(next(iter(loader))))
"""


@pytest.mark.campaign("scripts")
def test_workers_see_the_script_s_gpu(tmp_path):
    (tmp_path / "train.py").write_text(WORKERS)
    got = run(tmp_path, "-m", "idlemesh", "train.py")
    assert list(map(json.loads, got.stdout.splitlines())) == [["cuda", 1, 3]] * 3, got.stderr


TRIAL = """
import sitecustomize, sys, torch

print(torch.cuda.is_available(), sitecustomize.IS_THE_USERS, flush=True)
layer = torch.nn.Linear(2, 1).cuda()
layer(torch.ones(2, device="cuda")).sum().backward()
print(layer.bias.grad.device, layer.bias.grad.item())
"""

SWEEP = """
import os, subprocess, sys

sys.exit(subprocess.run([sys.executable, "trial.py"], env=os.environ | {"PYTHONPATH": "site"}).returncode)
"""


@pytest.mark.parametrize(("flags", "code", "trained"), [([], 0, "cuda:0 1.0\n"), (["--dry-run"], 2, "")])
def test_subprocess_sees_the_script_s_gpu_and_is_told_that_it_trains_here(flags, code, trained, tmp_path):
    (tmp_path / "site").mkdir()
    (tmp_path / "site" / "sitecustomize.py").write_text("IS_THE_USERS = True")
    (tmp_path / "trial.py").write_text(TRIAL)
    (tmp_path / "sweep.py").write_text(SWEEP)
    got = run(tmp_path, "-m", "idlemesh", *flags, "sweep.py")
    assert (got.returncode, got.stdout) == (code, "True True\n" + trained), got.stderr
    assert "trains on this machine, because a process that the script has started gets a device only" in got.stderr


CHILDREN = """
import subprocess, sys

for arguments in COMMANDS:
    is_for_shell = isinstance(arguments, str)
    command = f"{sys.executable} {arguments}" if is_for_shell else [sys.executable, *arguments]
    print(subprocess.run(command, shell=is_for_shell).returncode, flush=True)
"""


def test_child_that_ignores_its_environment_starts_as_in_python(project):
    program = "import sys; print(__name__, sys.argv, sys.path[:2], sys.flags, sys.warnoptions); sys.exit(3)"
    commands = [["-I", "link.py", "-I", ""], ["-E", "link.py"], ["-Em", "project.train", "x"], ["-I", "project.zip"]]
    commands += [["-W", "error", "-uI", "-c", program, "x"], ["-Ec" + program], ["-I", "-V"], "-E -m project 'a b'"]
    (project / "sweep.py").write_text(f"COMMANDS = {commands}\n{CHILDREN}")
    assert_as_in_python(project, "sweep.py")


@pytest.mark.campaign("scripts")
def test_child_that_ignores_its_environment_sees_the_script_s_gpu(tmp_path):
    (tmp_path / "trial.py").write_text("import torch; print(torch.cuda.is_available())")
    (tmp_path / "sweep.py").write_text(f"COMMANDS = {[['-I', 'trial.py'], '-E -m trial']}\n{CHILDREN}")
    got = run(tmp_path, "-m", "idlemesh", "sweep.py")
    assert got.stdout.split() == ["True", "0"] * 2, got.stderr
