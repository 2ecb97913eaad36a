"""Ends a notebook's jobs when its process has ended, which Jupyter often kills before an exit handler has finished.

This file also runs as the program that does so, and therefore imports nothing of the package.
"""

import subprocess
import sys
from contextlib import suppress


class Guardian:
    """A process outside this one's group, which cancels and erases the jobs that it was told of once its input ends."""

    def __init__(self, meshctl: str) -> None:
        self._process = subprocess.Popen(
            [sys.executable, "-S", "-P", __file__, meshctl],
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
            bufsize=0,
        )

    def add(self, job: str) -> None:
        assert self._process.stdin is not None
        with suppress(OSError):  # Without its guardian, a notebook still ends its job when it exits in order.
            self._process.stdin.write(f"{job}\n".encode())

    def close(self) -> None:
        """Waits until the jobs are erased."""
        assert self._process.stdin is not None
        with suppress(OSError):
            self._process.stdin.write(b"\n")  # A forked child may hold the pipe open.
        self._process.communicate()


def _main(meshctl: str) -> None:
    jobs = list(iter(lambda: sys.stdin.readline().strip(), ""))
    for job in reversed(jobs):
        subprocess.run([meshctl, "job", "cancel", "--now", "--", job], check=False)
        subprocess.run([meshctl, "job", "erase", "--", job], check=False)


if __name__ == "__main__":
    _main(sys.argv[1])
