"""Renders chat templates with transformers' Jinja2 environment, and prints inputs and outputs as JSON lines.

Usage: reference.py DIRECTORY…, each with *.jinja files
"""
import json
import sys
from datetime import UTC, datetime
from pathlib import Path

from jinja2 import TemplateError
from transformers.utils.chat_template_utils import _compile_jinja_template

WEATHER = {"type": "function", "function": {
    "name": "weather", "description": "Gives the <weather> & \"wind\" in Tromsø.\nIt's free.",
    "parameters": {"type": "object", "required": ["city"], "additionalProperties": False, "properties": {
        "city": {"type": "string", "description": "A city"},
        "unit": {"type": "string", "enum": ["°C", "°F"], "default": "°C", "description": "A unit"},
        "days": {"type": "array", "items": {"type": "number", "minimum": 0.5}, "description": "Days"},
        "area": {"type": "object", "properties": {"km": {"type": "integer"}}, "required": ["km"]},
    }},
}}
NULLABLE = {"type": "function", "function": {"name": "note", "description": "Notes.", "parameters": {
    "type": "object", "properties": {"text": {"type": ["string", "null"], "default": None, "description": "Text"}},
}}}


def turn(role, content, **fields):
    return {"role": role, "content": content, **fields}


def call(number, **arguments):
    return {"id": f"call0000{number}", "type": "function", "function": {"name": "weather", "arguments": arguments}}


SYSTEM, USER = turn("system", " Be brief.\n"), turn("user", "  Hé 😀 <b>\n\n")
FIRST, SECOND = call(1, city="O'slo", days=[1, 2.0, 1e-7], area={"km": 3}), call(2, city="Bø", exact=True, unit=None)
RESULTS = [turn("tool", '{"t": -3}', tool_call_id=c["id"], name="weather") for c in (FIRST, SECOND)]
CASES = [
    {"messages": [USER]},
    {"messages": [SYSTEM, USER], "variables": {"enable_thinking": False}},
    {"messages": [SYSTEM, USER], "variables": {"enable_thinking": True, "reasoning_effort": "high"}},
    {"messages": [USER, turn("assistant", "<think>\nHm.\n</think>\n\nYes. "), USER]},
    {"messages": [USER, turn("assistant", "Yes.", reasoning_content="Hm.")], "no_reply": True},
    {"messages": [USER, USER, SYSTEM, turn("user", "")]},
    {"messages": [SYSTEM, USER], "tools": [WEATHER]},
    {"messages": [USER], "tools": [WEATHER, NULLABLE]},
    {"messages": [USER, turn("assistant", "", tool_calls=[FIRST]), RESULTS[0]], "tools": [WEATHER]},
    {"messages": [SYSTEM, USER, turn("assistant", "Wait.", tool_calls=[FIRST, SECOND]), *RESULTS,
                  turn("assistant", "Cold."), USER], "tools": [WEATHER]},
]


def main():
    now = datetime(2025, 3, 4, 15, 6, 7, tzinfo=UTC)
    for path in sorted(p for directory in sys.argv[1:] for p in Path(directory).glob("*.jinja")):
        source, cases = path.read_text(encoding="utf-8"), []
        for case in CASES:
            try:
                text = _compile_jinja_template(source).render(
                    messages=case["messages"], tools=case.get("tools"), documents=None, bos_token="<s>",
                    eos_token="</s>", add_generation_prompt=not case.get("no_reply"), strftime_now=now.strftime,
                    **case.get("variables", {}))
                cases.append({**case, "text": text})
            except (TemplateError, TypeError) as e:
                cases.append({**case, "error": repr(e)})
        print(json.dumps({"name": path.name, "source": source, "cases": cases}))


main()
