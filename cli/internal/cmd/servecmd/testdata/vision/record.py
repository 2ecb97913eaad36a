"""Records the greedy answers of transformers 5, in float32 and with its default processor, in expected.json.

Usage: record.py HuggingFaceTB/SmolVLM-256M-Instruct WHEELS
"""

import io
import json
import sys

import photographs
import torch
from PIL import Image
from transformers import AutoModelForImageTextToText, AutoProcessor

processor = AutoProcessor.from_pretrained(sys.argv[1])
model = AutoModelForImageTextToText.from_pretrained(sys.argv[1], dtype=torch.float32)
content = [{"type": "image"}, {"type": "text", "text": photographs.QUESTION}]
prompt = processor.apply_chat_template([{"role": "user", "content": content}], add_generation_prompt=True)
lines = []
for name, data in photographs.read(sys.argv[2]).items():
    inputs = processor(text=prompt, images=[Image.open(io.BytesIO(data))], return_tensors="pt")
    out = model.generate(
        **inputs, do_sample=False, max_new_tokens=photographs.MAX_TOKENS, output_logits=True,
        return_dict_in_generate=True,
    )
    length = inputs.input_ids.shape[1]
    answer = {
        "prompt_tokens": length, "text": processor.decode(out.sequences[0, length:], skip_special_tokens=True),
        "logprobs": [round(row.log_softmax(-1).max().item(), 4) for row in out.logits],
    }
    lines.append(f'"{name}": {json.dumps(answer)}')
    print(lines[-1], flush=True)
photographs.EXPECTED.write_text("{\n" + ",\n".join(lines) + "\n}\n")
