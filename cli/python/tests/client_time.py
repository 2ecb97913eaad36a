"""Measures the client's CPU time for a step of a script and of loop: python client_time.py [--profile] CASE...

The cases are bert, for BERT-base, and lora, for 32 narrow layers of Llama. Each step has clipping and AdamW. The script
runs on the null GPU, and loop records every step because of a counter. Each result is the median CPU time of the
calling thread, so the time for which it waits for the provider does not count.
"""

import cProfile
import pstats
import statistics
import sys
import time

import idlemesh
import large_models
import peft
import torch
import transformers as T
from idlemesh._device.session import Session
from idlemesh._remote.link import Link
from large_script import null_mesh

WARM_UP, STEPS = 3, 20


def bert():
    return large_models.bert_base(), large_models.batch_for(large_models.bert_base)


def lora():
    sizes = {"hidden_size": 64, "intermediate_size": 128, "num_hidden_layers": 32, "vocab_size": 1000}
    model = T.LlamaForCausalLM(T.LlamaConfig(**sizes, num_attention_heads=8, num_key_value_heads=2, use_cache=False))
    ids = torch.randint(1000, (1, 256))
    model = peft.get_peft_model(model, peft.LoraConfig(r=16, target_modules="all-linear"))
    return model, {"input_ids": ids, "labels": ids}


def trainer(case):
    """Returns the objects of a case, its step and its batch."""
    model, batch = case()
    parameters = [p for p in model.train().parameters() if p.requires_grad]
    optimizer = torch.optim.AdamW(parameters, 1e-4, foreach=True)
    progress = {"steps": 0}

    def step(batch):
        model(**batch).loss.backward()
        torch.nn.utils.clip_grad_norm_(parameters, 1.0, foreach=True)
        optimizer.step()
        optimizer.zero_grad()
        progress["steps"] += 1

    return [model, optimizer, progress], step, batch


def timed(batch, seconds, profile):
    """Yields a batch for each step, and notes the time until the next one is requested."""
    for step in range(WARM_UP + STEPS):
        if profile and step == WARM_UP:
            profile.enable()
        start = time.thread_time()
        yield batch
        seconds.append(time.thread_time() - start)
    if profile:
        profile.disable()
        pstats.Stats(profile).sort_stats("tottime").print_stats(45)


def in_script(case, profile):
    session, seconds = Session(Link({"audit": "none"}, "float32", None), compare=False), []
    session.open()
    _, step, batch = trainer(case)
    for own in timed(batch, seconds, profile):
        step(own)
    session.close(has_succeeded=True, keeps_tensors=False)
    return statistics.median(seconds[WARM_UP:])


def in_loop(case, profile):
    (state, step, batch), seconds = trainer(case), []
    idlemesh.loop(step, timed(batch, seconds, profile), state=state, compare=False, dry_run=True)
    return statistics.median(seconds[WARM_UP:])


def main(*arguments):
    torch.set_num_threads(1)
    profiler = cProfile.Profile if "--profile" in arguments else lambda: None
    with null_mesh():
        for name in (name for name in arguments if name != "--profile"):
            script, loop = (measure(globals()[name], profiler()) for measure in (in_script, in_loop))
            print(f"{name}: {script * 1e3:.0f} ms in a script, {loop * 1e3:.0f} ms in loop, {loop / script:.2f} times")


if __name__ == "__main__":
    main(*sys.argv[1:])
