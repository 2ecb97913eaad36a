"""Shows what meshctl reports while it moves a job's inputs."""

from collections.abc import Iterable
from contextlib import ExitStack

from .._base.errors import warn
from .._base.progress import progress_bar
from .._format.contract import CODE_HUB_FAILED, CODE_PROGRESS
from .messages import split

_DESCRIPTIONS = {
    "self-test": "testing the GPU", "read": "hashing", "fetch": "the gateway fetches weights", "upload": "uploading",
}


def show_progress(stderr: Iterable[bytes]) -> str:
    """Shows a bar for each phase that a command's standard error reports, and returns all its other lines."""
    others, shown = [], None
    with ExitStack() as bars:
        for line in (raw.decode(errors="replace") for raw in stderr):
            notices = {message["code"]: message["text"] for message in split(line)[1]}
            if CODE_HUB_FAILED in notices:
                warn(notices[CODE_HUB_FAILED])
            if CODE_PROGRESS not in notices:
                others.append(line)
                continue
            phase, done, total = notices[CODE_PROGRESS].split()
            if phase != shown:
                bars.close()
                shown, description = phase, _DESCRIPTIONS.get(phase, phase)
                bar = bars.enter_context(progress_bar(True, desc=description, unit="B", unit_scale=True, leave=False))
            bar.total = int(total)
            bar.update(int(done) - bar.n)
    return "".join(others)
