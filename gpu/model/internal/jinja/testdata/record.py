"""Rewrites the outputs in cases.jsonl with Jinja2, as transformers configures it. An error is recorded as null."""
import json
from pathlib import Path

from jinja2 import TemplateError
from transformers.utils.chat_template_utils import _compile_jinja_template


def render(source):
    try:
        return _compile_jinja_template(source).render()
    except (TemplateError, SyntaxError, TypeError, ZeroDivisionError):
        return None


path = Path(__file__).with_name("cases.jsonl")
sources = [json.loads(line)[0] for line in path.read_text().splitlines()]
path.write_text("".join(json.dumps([source, render(source)]) + "\n" for source in sources))
