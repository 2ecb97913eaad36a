"""Runs meshctl serve in the home of the package."""

import base64
import io
import subprocess
from contextlib import contextmanager

import openai
from idlemesh._client import meshctl
from PIL import Image


@contextmanager
def serving(*flags):
    """Yields the official client for a server."""
    command = [meshctl.executable(), "serve", "--http=0", "--output=name", *flags]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as server:
        try:
            yield openai.OpenAI(base_url=server.stdout.readline().strip(), api_key="none", max_retries=0)
        finally:
            server.terminate()


def add(directory, *flags):
    """Adds an export to the catalogue, and returns its name."""
    meshctl.run("models", "add", str(directory), *flags)
    return directory.name


def served(client, model, prompt, size="auto", **settings):
    answer = client.images.generate(model=model, prompt=prompt, size=size, extra_body=settings)
    return Image.open(io.BytesIO(base64.b64decode(answer.data[0].b64_json)))
