"""Runs a mesh of meshctl processes on loopback."""

import json
import os
import secrets
import shutil
import subprocess
import time

from idlemesh import _meshctl


def until(condition):
    """Polls until the condition returns a true value. PoCL may need minutes to compile its kernels."""
    deadline = time.monotonic() + 900
    while not (value := condition()):
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.2)
    return value


class Mesh:
    """A gateway, a tenant with credits, and providers. Each has a home and a log in the directory."""

    def __init__(self, directory):
        self.directory, self.nodes = directory, {}

    def on(self, home, *args):
        return _meshctl.run(f"--home={self.directory / home}", *args)[0].strip()

    def create(self, *gateway_flags):
        # Tests of the providers' speed would only compete with the jobs for this machine's cores.
        self.on(
            "gateway",
            "mesh",
            "init",
            f"--addr=127.0.0.1:{20000 + secrets.randbelow(10000)}",
            "--parameter=test_claims=false",
            "--simulated",  # PoCL counts as a simulated GPU.
        )
        self.join = json.loads(self.on("gateway", "mesh", "show", "--output=json"))["join"]
        self.start("gateway", "started", "--gateway", "--keeper", *gateway_flags)
        self.on("tenant", "mesh", "join", self.join)
        self.on(
            "gateway", "account", "deposit", self.on("tenant", "key", "show", "--output=name"), "100", "--external=x"
        )

    def start(self, home, ready, *flags, program=None, one_core=False, **env):
        path = self.directory / f"{home}.log"
        command = [program or _meshctl.executable(), f"--home={self.directory / home}", "node", "run", *flags]
        if one_core:  # A job then outlasts a few snapshots on any machine.
            command = ["taskset", "--cpu-list", str(max(os.sched_getaffinity(0))), *command]
        with path.open("w") as log:
            node = self.nodes[home] = subprocess.Popen(command, stdout=log, stderr=log, env=os.environ | env)
        until(lambda: ready in path.read_text() or node.poll() is not None)
        assert node.poll() is None, path.read_text()

    def provider(self, home, device="cpu", snapshot_every="1s", **options):
        """Starts a provider with one slot, and returns its ID."""
        self.start(
            home,
            "for sale",
            f"--join={self.join}",
            f"--device={device}",
            "--slots=1",
            f"--snapshot-every={snapshot_every}",
            one_core=device == "cpu",  # PoCL may have to compile its kernels.
            **options,
        )
        return self.on(home, "key", "show", "--node", "--output=name")

    def await_providers(self, count):
        until(lambda: len(_meshctl.query("market", "offers")) == count)

    def stop(self, home):
        self.nodes[home].terminate()
        self.nodes[home].wait()

    def close(self):
        for home in reversed(self.nodes):
            self.stop(home)
            shutil.rmtree(self.directory / home)  # Snapshots take gigabytes.
