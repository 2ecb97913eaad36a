"""Finds out how a pipeline tokenizes its prompts, so that an export can do the same without Python."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any, NamedTuple

import torch

from ..._base.errors import Unsupported
from .glue import Fill, GlueRecorder

# An export is traced with these *markers* in place of a request's prompts. Their capitals and spaces reveal code that
# changes a prompt.
PROMPT, NEGATIVE_PROMPT = "Any  Prompt Qzx7", "Any  Negative Prompt Qzx8"
_TRACE_OF_MARKER = "qzx"  # This part of the markers outlasts such changes.
CHANGED_PROMPT = (
    "this pipeline changes its prompt in Python, which an export cannot; use map, or an example that turns that off, "
    "such as {'clean_caption': False}"
)

# These are kinds of Fill. The last is that of a text that has no fixed length.
TOKENS, MASK, UNPADDED = "input_ids", "attention_mask", "unpadded"


class Text(NamedTuple):
    """One call of a tokenizer. See gpu/model/internal/imagegen/text.go for the fields."""

    tokenizer: str
    negative: bool
    prefix: str
    suffix: str
    lowercase: bool
    length: int
    padding: int
    pads_left: bool


class Texts:
    """The distinct calls of a pipeline's tokenizers."""

    def __init__(self, pipeline: Any) -> None:
        self.all: list[Text] = []
        self._tokenizers = {name: x for name, x in vars(pipeline).items() if "tokenizer" in name and callable(x)}

    def intercept(self, pipeline: Any, glue: GlueRecorder) -> None:
        """Makes the copy of a pipeline get placeholders for the tokens of PROMPT and NEGATIVE_PROMPT."""
        for name, tokenizer in self._tokenizers.items():
            vars(pipeline)[name] = _Tokenizer(tokenizer, name + ".json", self, glue)

    def index(self, text: Text) -> int:
        if text not in self.all:
            self.all.append(text)
        return self.all.index(text)

    def save(self, directory: Path) -> None:
        """Writes the tokenizers that have been called."""
        for file in {text.tokenizer for text in self.all}:
            tokenizer = self._tokenizers[file.removesuffix(".json")]
            added = tokenizer.get_added_vocab()
            if any(token + "_1" in added for token in added):
                raise Unsupported("an export cannot expand a textual inversion of several vectors; use map")
            (directory / file).write_text(_backend_of(tokenizer).to_str(), encoding="utf-8")


def _backend_of(tokenizer: Any) -> Any:
    """Returns a tokenizer's counterpart in the tokenizers library."""
    if hasattr(tokenizer, "backend_tokenizer"):
        return tokenizer.backend_tokenizer
    from transformers.convert_slow_tokenizer import convert_slow_tokenizer

    backend = convert_slow_tokenizer(tokenizer)
    backend.add_tokens([token for _, token in sorted(tokenizer.added_tokens_decoder.items())])
    return backend


def _markers_in(text: str) -> list[str]:
    """Returns the prompts that a text contains, as they are or in lower case."""
    return [own for marker in (PROMPT, NEGATIVE_PROMPT) for own in (marker, marker.lower()) if own in text]


class _Tokenizer:
    """Stands in for a tokenizer of transformers."""

    def __init__(self, original: Any, file: str, texts: Texts, glue: GlueRecorder) -> None:
        self._original, self._file, self._texts, self._glue = original, file, texts, glue

    def __getattr__(self, name: str) -> Any:
        return getattr(self._original, name)

    def __call__(self, text: str | list[str], **options: Any) -> Any:
        encoding = self._original(text, **options)
        rows = [text] if isinstance(text, str) else text
        if any(_TRACE_OF_MARKER in row.lower() and not _markers_in(row) for row in rows):
            raise Unsupported(CHANGED_PROMPT)
        if not any(map(_markers_in, rows)):
            return encoding
        for kind in {TOKENS, MASK} & encoding.keys():
            if options.get("padding") == "max_length":
                encoding[kind] = torch.stack([self._row(kind, *pair, options) for pair in zip(rows, encoding[kind])])
            else:  # Most pipelines only look at this length, to warn of a prompt that is cut.
                encoding[kind] = self._glue.add_fill(Fill(UNPADDED, 0, len(rows)), [len(rows), 1], torch.int64)
        return encoding

    def _row(self, kind: str, text: str, encoded: torch.Tensor, options: Mapping[str, Any]) -> torch.Tensor:
        """Returns a placeholder that each request fills with its tokens or its mask, or encoded for a fixed text."""
        markers = _markers_in(text)
        if not markers:
            return encoded
        prefix, marker, suffix = text.partition(markers[0])
        if _markers_in(prefix + suffix) or not options.get("add_special_tokens", True):
            raise Unsupported("an export cannot tokenize prompts as this pipeline does; use map")
        length = options.get("max_length") or self._original.model_max_length
        pads_left = (options.get("padding_side") or self._original.padding_side) == "left"
        is_negative, padding = marker.lower() == NEGATIVE_PROMPT.lower(), self._original.pad_token_id
        own = Text(self._file, is_negative, prefix, suffix, marker.islower(), length, padding, pads_left)
        return self._glue.add_fill(Fill(kind, self._texts.index(own), length), [length], torch.int64)
