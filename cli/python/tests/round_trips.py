"""Measures what a round trip of 50 ms adds to a step of DistilBERT: python round_trips.py [ROUNDS]

It needs root on Linux. The mesh and the tenant get network namespaces of their own, between which a process delays the
packets. Each round has 20 steps without a delay and 20 with one. The Trainer logs at the end of each such stretch.
The device is the null GPU, so that no computing hides a wait, or drowns it in its noise.
"""

import collections
import ctypes
import fcntl
import itertools
import multiprocessing
import os
import select
import statistics
import struct
import subprocess
import sys
import tempfile
import time

import speed
import torch
import transformers as T
from devices import on_mesh
from idlemesh._client import meshctl
from large_script import null_mesh

ROUND_TRIP, STRETCH = 0.05, 20
NEW_NETWORK, TUNSETIFF, TUN_WITHOUT_HEADER = 0x40000000, 0x400454CA, 0x1001


def enter_namespace(address):
    """Moves this thread to a new network, and returns the file of its only link."""
    if ctypes.CDLL(None).unshare(NEW_NETWORK):
        sys.exit("a network namespace needs root")
    link = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(link, TUNSETIFF, struct.pack("16sH22x", b"link", TUN_WITHOUT_HEADER))
    for command in ("link set lo up", f"address add {address}/24 dev link", "link set dev link up txqueuelen 10000"):
        subprocess.run(["ip", *command.split()], check=True)
    return link


def relay(links, round_trip):
    queue = collections.deque()
    while True:
        timeout = max(0, queue[0][0] - time.monotonic()) if queue else None
        for link in select.select(links, [], [], timeout)[0]:
            queue.append((time.monotonic() + round_trip.value / 2, sum(links) - link, os.read(link, 1 << 16)))
        while queue and queue[0][0] <= time.monotonic():
            os.write(*queue.popleft()[1:])


class Stretches(T.TrainerCallback):
    """Switches the delay after each stretch. The first stretch compiles and uploads, and does not count."""

    def __init__(self, round_trip):
        self.round_trip, self.ends = round_trip, []

    def on_log(self, *_, **__):
        self.ends.append(time.perf_counter())
        self.round_trip.value = ROUND_TRIP if len(self.ends) % 2 == 0 else 0

    def report(self, name, rounds):
        seconds = [end - start for start, end in itertools.pairwise(self.ends)][: 2 * rounds]
        near, far = (statistics.median(seconds[first::2]) / STRETCH * 1e3 for first in (0, 1))
        print(f"{name}: {near:.0f} ms a step, and {far:.0f} ms with the delay, which adds {far - near:.0f} ms")


def plain_loop(stretches, steps):
    model, optimizer, batch = speed.distilbert()
    for step in range(1, steps + 1):
        loss = model(**batch).loss
        loss.backward()
        optimizer.step()
        optimizer.zero_grad()
        loss.item()
        if step % STRETCH == 0:
            stretches.on_log()


def trainer(stretches, steps):
    model, _, batch = speed.distilbert()
    rows = [dict(zip(batch, row)) for row in zip(*batch.values())]
    settings = {"logging_steps": STRETCH, "logging_nan_inf_filter": False, "save_strategy": "no", "disable_tqdm": True}
    arguments = T.TrainingArguments(tempfile.gettempdir(), max_steps=steps, use_cpu=True, **settings)
    T.Trainer(model, arguments, train_dataset=rows * STRETCH, callbacks=[stretches]).train()


def main(rounds="10"):
    torch.set_num_threads(1)
    round_trip = multiprocessing.RawValue("d", 0)
    links = [enter_namespace("10.0.0.1")]
    with null_mesh("10.0.0.1"):
        links.append(enter_namespace("10.0.0.2"))
        multiprocessing.get_context("fork").Process(target=relay, args=(links, round_trip), daemon=True).start()
        meshctl.query("market", "offers")
        for loop in (plain_loop, trainer):
            stretches = Stretches(round_trip)
            with on_mesh(compare=False):
                loop(stretches, (2 * int(rounds) + 1) * STRETCH)
                round_trip.value = 0
            stretches.report(loop.__name__, int(rounds))


if __name__ == "__main__":
    main(*sys.argv[1:])
