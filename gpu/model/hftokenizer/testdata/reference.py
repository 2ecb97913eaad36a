"""Records what the tokenizers library returns, for the tests of package hftokenizer.

reference.py small OUT.jsonl       trains tiny tokenizers that cover every supported step
reference.py hub OUT.jsonl REPO…   runs published tokenizers on 10,000 lines; needs Django for its translations

Each line of the output is one tokenizer with its cases.
"""

import gettext
import json
import random
import struct
import sys
from pathlib import Path

from tokenizers import AddedToken, Regex, Tokenizer, models, processors, trainers
from tokenizers import decoders as d
from tokenizers import normalizers as n
from tokenizers import pre_tokenizers as p

AWKWARD = [
    "",
    "  The tenant's job isn't done, is it?  ",
    "pays 12345.60 $ or ٣٤½\n\n\tfor--it\r\n",
    "İstanbul ΟΔΟΣ Café cafe\u0301 ﬁn Ａ\u0301Ａ",
    "中文かな 한국어\u3000नमस्ते\u00a0👩‍👩‍👧\u200b\x00\x85",
    "<s>the <mask> job</s> [SEP]mesh meshes MESH <|endoftext|>",
    "the" * 40,
]


def record(name, tokenizer, texts):
    """Returns the results for each text alone, and paired with the previous text under a length limit."""
    source, cases = json.loads(tokenizer.to_str()), []
    tokenizer.no_padding()
    for i, text in enumerate(texts):
        tokenizer.no_truncation()
        ids, limit = tokenizer.encode(text).ids, 8 + i * 7 % 50
        tokenizer.enable_truncation(limit)
        pair = tokenizer.encode(text, texts[i - 1])
        cases.append({
            "text": text, "ids": ids, "decoded": tokenizer.decode(ids), "second": texts[i - 1], "limit": limit,
            "pair": {"ids": pair.ids, "typeids": pair.type_ids}, "pairdecoded": tokenizer.decode(pair.ids, False),
        })
    return {"name": name, "tokenizer": source, "cases": cases}


def chars_map():
    """Returns a double-array trie with the one rule Ａ → A, with a block of 256 units for each byte of the key."""
    units, key = [0] * 1280, "Ａ".encode()
    units[0] = 256 << 10
    for depth, byte in enumerate(key, 1):
        node = 256 * depth ^ byte
        units[node] = (node ^ 256 * (depth + 1)) << 10 | (depth == len(key)) << 8 | byte
    units[1024] = 1 << 31
    return struct.pack(f"<{len(units) + 1}I", 4 * len(units), *units) + b"A\0"


def small_designs():
    """Returns the model, trainer options, normalisers, pre-tokenizers, post-processor and decoders of each design."""
    template = processors.TemplateProcessing("<s> $A", "<s> $A </s> $B:1 </s>:1", [("<s>", 1), ("</s>", 2)])
    bert, roberta = (f(("</s>", 2), ("<s>", 1)) for f in (processors.BertProcessing, processors.RobertaProcessing))
    fallback = [d.Replace("▁", " "), d.ByteFallback(), d.Fuse(), d.Strip(" ", 1, 0)]
    words = Regex(r"(?i:'s|'t)|[^\r\n\p{L}\p{N}]?\p{L}+|\p{N}{1,3}|\s*[\r\n]+|\s+(?!\S)|\s+")
    return {
        "roberta": (models.BPE(), {}, [], [p.Digits(True), p.ByteLevel()], roberta, [d.ByteLevel()]),
        "llama3": (
            models.BPE(ignore_merges=True), {}, [n.NFC()],
            [p.Split(words, "isolated"), p.ByteLevel(False, use_regex=False)],
            processors.Sequence([processors.ByteLevel(), template]), [d.ByteLevel()],
        ),
        "llama2": (
            models.BPE(unk_token="<unk>", byte_fallback=True), {}, [n.Prepend("▁"), n.Replace(" ", "▁")], [],
            template, fallback,
        ),
        "clip": (
            models.BPE(unk_token="<unk>", fuse_unk=True), {"end_of_word_suffix": "</w>"},
            [n.NFKD(), n.StripAccents(), n.Lowercase(), n.Strip()], [p.Whitespace()], None, [d.BPEDecoder()],
        ),
        "delimiters": (
            models.BPE(unk_token="<unk>"), {"continuing_subword_prefix": "##"}, [n.NFKC()],
            [p.CharDelimiterSplit("\n"), p.Punctuation("merged_with_previous"), p.Digits(False)], None, [],
        ),
        "bert": (
            models.WordPiece(unk_token="<unk>"), {}, [n.BertNormalizer()], [p.BertPreTokenizer()], bert,
            [d.WordPiece()],
        ),
        "t5": (
            models.Unigram(), {"unk_token": "<unk>"}, [n.Precompiled(chars_map()), n.Replace(Regex(" {2,}"), " ")],
            [p.WhitespaceSplit(), p.Metaspace()], template, [d.Metaspace()],
        ),
        "unigram-bytes": (
            models.Unigram(), {"unk_token": "<unk>"}, [], [p.Metaspace(prepend_scheme="first", split=False)],
            None, fallback,
        ),
    }


def small():
    kinds = {"BPE": trainers.BpeTrainer, "WordPiece": trainers.WordPieceTrainer, "Unigram": trainers.UnigramTrainer}
    for name, (model, options, normalizers, splits, post, decoders) in small_designs().items():
        t = Tokenizer(model)
        t.normalizer, t.pre_tokenizer = n.Sequence(normalizers), p.Sequence(splits)
        if post:
            t.post_processor = post
        if decoders:
            t.decoder = d.Sequence(decoders)
        trainer = kinds[type(model).__name__](vocab_size=110, special_tokens=["<unk>", "<s>", "</s>"], **options)
        t.train_from_iterator(AWKWARD[:4] + ["the mesh pays the provider for the job 中"] * 3, trainer)
        source = json.loads(t.to_str())
        vocab, spelled = source["model"]["vocab"], [f"<0x{b:02X}>" for b in sorted(set("".join(AWKWARD).encode()))]
        if name == "llama2":
            vocab.update({token: i for i, token in enumerate(spelled, len(vocab))})
        if name == "unigram-bytes":
            vocab.extend([token, -99.0] for token in spelled)
            source["model"]["byte_fallback"] = True
        t = Tokenizer.from_str(json.dumps(source))
        t.add_special_tokens([AddedToken("<mask>", lstrip=True, rstrip=True)])
        t.add_tokens([AddedToken("mesh", single_word=True)])
        yield record(name, t, AWKWARD)


def corpus():
    """Returns translated messages in about 100 languages, and random splices of awkward text."""
    import django

    lines, rng = set(), random.Random(1)
    for path in Path(django.__file__).parent.rglob("*.mo"):
        with path.open("rb") as f:
            lines.update(m for key, m in gettext.GNUTranslations(f)._catalog.items() if key and len(m) > 20)
    pieces = [text[i : i + size] for text in AWKWARD for i in range(len(text)) for size in (1, 3, 8)]
    return rng.sample(sorted(lines), 9000) + ["".join(rng.choices(pieces, k=8)) for _ in range(1000)]


def hub(repositories):
    from huggingface_hub import hf_hub_download

    texts = corpus()
    for name in repositories:
        path = Path(hf_hub_download(name, "tokenizer.json"))
        # The published file is recorded, because the library would rewrite its older field formats.
        yield record(name, Tokenizer.from_file(str(path)), texts) | {"tokenizer": json.loads(path.read_bytes())}


if __name__ == "__main__":
    with open(sys.argv[2], "w", encoding="utf-8") as out:
        for result in small() if sys.argv[1] == "small" else hub(sys.argv[3:]):
            print(json.dumps(result, ensure_ascii=False, separators=(",", ":")), file=out)
