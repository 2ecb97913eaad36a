"""The inputs that record.py and client.py share."""

import zipfile
from pathlib import Path

EXPECTED = Path(__file__).with_name("expected.json")
QUESTION = "Describe this image in one sentence."
MAX_TOKENS = 20
NAMES = [
    "chelsea.png", "coffee.png", "rocket.jpg", "china.jpg", "flower.jpg", "motorcycle_left.png", "page.png",
    "text.png", "clock_motion.png", "astronaut.png",
]


def read(directory):
    """Returns image files by name, from a directory with the wheels of scikit-image and scikit-learn."""
    wheels = [zipfile.ZipFile(path) for path in Path(directory).glob("*.whl")]
    files = {Path(path).name: w.read(path) for w in wheels for path in w.namelist() if Path(path).name in NAMES}
    return {name: files[name] for name in NAMES}
