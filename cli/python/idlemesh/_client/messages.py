"""Turns the errors and the notices of meshctl into exceptions, by their codes."""

import json
import re

from .._base.errors import BY_EXIT_CODE, Error, NotFinite, warn
from .._format.contract import CODE_NOT_FINITE, CODE_REJECTED, CODE_ROUTINE, RECORD_SEPARATOR, Message

_BY_CODE: dict[str | None, type[Error]] = {CODE_NOT_FINITE: NotFinite}

# The market advises flags with values, and then flags to leave out. A value in quotes is a Go string.
_CHANGE = re.compile(r'without --([a-z-]+)|--([a-z-]+) ("(?:[^"\\]|\\.)*"|\S+)')
_ONLY_CHANGES = re.compile(f"(?:(?:{_CHANGE.pattern})(?: |$))+")
_NUMBERS = ("max-price", "max-total", "min-reliability", "gpus", "pool")


def advice(hint: str) -> str:
    """Returns a hint of meshctl. If it consists of submit's flags, the same change to a call's options comes first."""
    if not _ONLY_CHANGES.fullmatch(hint):
        return hint
    options = []
    for omitted, flag, value in _CHANGE.findall(hint):
        is_literal = flag in _NUMBERS or value.startswith('"')
        literal = value if is_literal else f'"{value}"'
        options.append(f"without {omitted.replace('-', '_')}" if omitted else f"{flag.replace('-', '_')}={literal}")
    return f"{', '.join(options)} (as flags: {hint})"


def split(stderr: str) -> tuple[str, list[Message]]:
    """Returns the plain text of a command's standard error, such as a module's own, and the messages in it."""
    first, *parts = stderr.split(RECORD_SEPARATOR)
    plain, messages = [first], []
    for part in parts:
        line, _, rest = part.partition("\n")
        message = _decode(line)
        if message is None:
            plain.append(RECORD_SEPARATOR + part)
        else:
            plain.append(rest)
            messages.append(message)
    return "".join(plain), messages


def warn_of_rejections(stderr: str) -> None:
    """Passes on the results of earlier jobs that a check has rejected, which meshctl announces only once."""
    for message in split(stderr)[1]:
        if message["code"] == CODE_REJECTED:
            warn(message["text"])


def exception(exit_code: int, code: str | None, text: str, failure: type[Error] = Error) -> Error:
    """Returns the exception for a code, or else for an exit code, or else failure."""
    kind = _BY_CODE.get(code) or BY_EXIT_CODE.get(exit_code, failure)
    return kind(text, code=code or None)


def error_of(exit_code: int, stderr: str, failure: type[Error]) -> Error:
    """Returns a command's error, followed by the details that were printed before it. Routine notices are left out."""
    plain, messages = split(stderr)
    unknown = Message(is_error=True, code="", text="", hint="")
    error = next((x for x in reversed(messages) if x["is_error"]), unknown)
    notices = [x["text"] for x in messages if not x["is_error"] and x["code"] not in (CODE_ROUTINE, CODE_REJECTED)]
    hint = f"  try: {advice(error['hint'])}" if error["hint"] else ""
    text = "\n".join(filter(None, [error["text"], *plain.splitlines(), *notices, hint]))
    return exception(exit_code, error["code"], text or f"meshctl exited with {exit_code}", failure)


def _decode(line: str) -> Message | None:
    """Returns None unless the line is a message. A module can print anything."""
    try:
        x = json.loads(line)
        return Message(is_error=bool(x["is_error"]), code=str(x["code"]), text=str(x["text"]), hint=str(x["hint"]))
    except (ValueError, TypeError, KeyError, RecursionError):
        return None
