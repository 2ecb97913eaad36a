"""Measures the time from a run's last step until its state is loaded: state_download.py [ROUNDS]

The state is that of BERT-base with AdamW. It goes from a provider through a gateway to the tenant, all on this machine.
The yardstick is one hop for as many bytes: through a Unix socket, as between these nodes, into a file that is synced.
A new provider's result is always checked, for which its job stays open for up to 10 s. Most results are not.
BenchmarkStateOverDistance in mesh/blob covers a link with latency.
"""

import os
import socket
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import idlemesh
import torch
import transformers
from cases import own_loss
from processes import Mesh, tenant_of

CHUNK = 1 << 20


def time_plain_transfer(size):
    sender, receiver = socket.socketpair()

    def send():
        with sender:
            chunk = os.urandom(CHUNK)
            for _ in range(size // CHUNK):
                sender.sendall(chunk)

    with receiver, tempfile.TemporaryFile(buffering=0) as file, ThreadPoolExecutor() as threads:
        start, buffer = time.perf_counter(), memoryview(bytearray(CHUNK))
        threads.submit(send)
        while count := receiver.recv_into(buffer):
            file.write(buffer[:count])
        os.fsync(file.fileno())
        return time.perf_counter() - start


def time_return(**options):
    """Returns the state's bytes, and the seconds from the last step until the job has ended and until it is loaded."""
    model = transformers.BertForSequenceClassification(transformers.BertConfig())
    batch = {"input_ids": torch.randint(1000, (1, 8)), "labels": torch.tensor([1])}
    run = idlemesh.train(model, own_loss, torch.optim.AdamW(model.parameters()), [batch], compare=False, **options)
    next(run.follow())
    start = time.perf_counter()
    idlemesh.Job(run.id).wait(progress=False)
    ended = time.perf_counter() - start
    run.wait(progress=False)
    return 3 * sum(p.nbytes for p in model.parameters()), ended, time.perf_counter() - start


def report(name, **options):
    with tempfile.TemporaryDirectory() as directory, tenant_of(Mesh(Path(directory))) as mesh:
        mesh.create()
        mesh.on("provider", "mesh", "join", mesh.join)
        mesh.benchmark("provider")
        mesh.start("provider", "for sale", "--device=cpu", "--cpu-memory=4GiB")
        size, ended, loaded = time_return(**options)
    plain = time_plain_transfer(size)
    print(
        f"{size / 1e9:.2f} GB, {name}: ended after {ended:.1f} s, loaded after {loaded:.1f} s, "
        f"which is {loaded / plain:.1f} plain transfers of {plain:.1f} s",
        flush=True,
    )


def main(rounds="3"):
    for _ in range(int(rounds)):
        report("not checked", audit="none")
        report("checked")


if __name__ == "__main__":
    main(*sys.argv[1:])
