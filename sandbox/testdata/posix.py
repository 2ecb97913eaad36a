"""Exercises the system calls that ordinary Python programs use."""
import os
import select
import shutil
import subprocess
import tempfile
import time

os.set_blocking(0, False)
print("blocking", os.get_blocking(0), os.get_blocking(1))
print("select", select.select([0], [1], []), select.select([], [2], [], 3600), select.select([1], [], [], 0.01))

began = time.monotonic()  # the guest's clock advances with fuel and sleeps
time.sleep(0.2)
print("slept", round(time.monotonic() - began, 1))

try:
    subprocess.run(["ls"], check=False)
except OSError as e:
    print("subprocess", e)

with tempfile.TemporaryFile() as f:
    f.write(b"kept")
    f.seek(0)
    print("tempfile", f.read())

with tempfile.TemporaryDirectory() as d:
    os.makedirs(d + "/a/b")
    with open(d + "/a/b/c", "w") as f:
        f.write("moved")
    shutil.move(d + "/a", "/out/a")
with open("/out/a/b/c") as f:
    print("move", f.read(), os.listdir("/tmp"))
