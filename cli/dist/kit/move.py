"""Moves a training script from a device to the CPU: move.py DIRECTORY DEVICE POLICY PYTHON-ARGUMENT...

The script prints a line and reads one when it is halfway. Its first provider then shuts down. This program prints the
script's JSON, with the receipts of the first and the second provider.
"""

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import idlemesh

from cli.python.tests.processes import Mesh, tenant_of


def main(directory: str, device: str, policy: str, *arguments: str) -> None:
    Path(directory, "first").mkdir(parents=True)
    shutil.copy(policy, Path(directory, "first", "policy.yaml"))
    with tenant_of(Mesh(Path(directory))) as mesh:
        mesh.create()
        providers = {"first": mesh.provider("first", device)}
        mesh.await_providers(1)
        environment = os.environ | {"CUDA_VISIBLE_DEVICES": ""}
        pipe = subprocess.PIPE
        with subprocess.Popen([sys.executable, *arguments], stdin=pipe, stdout=pipe, env=environment) as script:
            assert script.stdout is not None
            if script.stdout.readline():
                providers["second"] = mesh.provider("second")
                mesh.stop("first")
            printed, _ = script.communicate(b"\n")
        if script.returncode:
            sys.exit(script.returncode)
        entries = idlemesh.ledger(type="settle")
    receipts = {home: [e["receipt"] for e in entries if e["provider"] == node] for home, node in providers.items()}
    print(json.dumps(json.loads(printed) | receipts))


if __name__ == "__main__":
    main(*sys.argv[1:])
