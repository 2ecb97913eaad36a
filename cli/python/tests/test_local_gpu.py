"""Scripts that were written for a local GPU run under python -m idlemesh on a machine without one."""

import types

import idlemesh
import pytest
import torch
from idlemesh._frameworks import substitutes
from idlemesh._frameworks.attachment import Attachment
from idlemesh._frameworks.driver import Driver
from idlemesh._frameworks.lion import Lion
from launching import differences, run_locally, run_on_mesh


def run(tmp_path, source):
    outcome = run_on_mesh(tmp_path / "script", source, "--no-hub")
    assert outcome.code == 0, outcome.stderr
    return outcome


CUDA = """
import safetensors.torch, torch, transformers, warnings

warnings.simplefilter("error", UserWarning)
assert torch.cuda.is_available() and torch.cuda.device_count() == 1 and torch.cuda.is_bf16_supported()
assert transformers.utils.is_torch_cuda_available()
device = torch.accelerator.current_accelerator()
torch.cuda.set_device(0)
torch.cuda.manual_seed_all(0)
torch.backends.cudnn.benchmark = True
print(torch.cuda.get_device_name(0), torch.cuda.get_device_properties(0).total_memory, torch.cuda.mem_get_info())
generator = torch.Generator(device="cuda").manual_seed(1)
assert isinstance(generator, torch.Generator)
with torch.device("cuda"):
    model = torch.nn.Linear(4, 1)
model = torch.nn.DataParallel(torch.compile(model.to(device), mode="max-autotune"))
optimizer = torch.optim.AdamW(model.parameters(), fused=True)
scaler = torch.amp.GradScaler("cuda")
scaler.load_state_dict({})
start, end = torch.cuda.Event(enable_timing=True), torch.cuda.Event(enable_timing=True)
assert list(model.module.state_dict()) == ["_orig_mod.weight", "_orig_mod.bias"]
assert torch.compile(model.module) is model.module
start.record()
for x in torch.utils.data.DataLoader(torch.randn(8, 4, device="cuda", generator=generator), 4, pin_memory=True):
    with torch.autocast("cuda", torch.float16), torch.cuda.device(0), torch.cuda.stream(torch.cuda.Stream()):
        loss = model(x.cuda(non_blocking=True).type(torch.cuda.FloatTensor)).square().mean()
    scaler.scale(loss).backward()
    scaler.step(optimizer)
    scaler.update()
scaler.scale(model(x.type("torch.cuda.FloatTensor")).sum() * torch.nan).backward()
scaler.step(optimizer)
scaler.update()
assert model.module.bias.isfinite() and scaler.state_dict()["scale"] < 65536
end.record()
torch.cuda.synchronize()
torch.cuda.empty_cache()
event = torch.Stream(device).record_event(torch.Event(enable_timing=True))
assert start.elapsed_time(event) > 0 and not torch.cuda.is_current_stream_capturing()
assert torch.__version__ < (2, 10) or torch.accelerator.get_memory_info() == torch.cuda.mem_get_info()
assert torch.cuda.initial_seed() == 0
assert torch.cuda.memory_stats()["allocated_bytes.all.peak"] == torch.cuda.max_memory_allocated()
assert start.elapsed_time(end) > 0 and torch.cuda.max_memory_allocated() >= torch.cuda.memory_allocated() > 0
before = torch.cuda.memory_allocated()
large = model.module.bias.detach().repeat(1000)
assert torch.cuda.memory_allocated() == before + 4000
del large
torch.cuda.reset_peak_memory_stats()
assert torch.cuda.max_memory_allocated() == before

state = torch.cuda.get_rng_state()
first = torch.rand_like(model.module.weight)
torch.cuda.set_rng_state(state)
assert torch.equal(first, torch.rand_like(model.module.weight))
torch.save(model.state_dict(), "model.pt")
model.load_state_dict(torch.load("model.pt", map_location="cuda:0"))
safetensors.torch.save_file(model.state_dict(), "model.safetensors")
model.load_state_dict(safetensors.torch.load_file("model.safetensors", device="cuda"))

torch.save(model.module, "whole.pt")
loaded = [torch.load("whole.pt", where, weights_only=False).bias for where in (None, "cpu", "cuda")]
assert [(x.is_cuda, x.device.type) for x in loaded] == [(True, "cuda"), (False, "cpu"), (True, "cuda")]
lazy, table = torch.nn.LazyLinear(1).cuda(), torch.nn.Embedding(2, 1, sparse=True).cuda()
assert lazy(torch.ones(2).cuda()).is_cuda and lazy.bias.device.type == "cuda"
table.weight.grad = torch.ones(2, 1).to_sparse()
torch.optim.SparseAdam(table.parameters()).step()
legacy = torch.cuda.FloatTensor([1, 2])
assert isinstance(legacy, torch.cuda.FloatTensor) and legacy.type() == "torch.cuda.FloatTensor"
assert legacy.new(3).is_cuda and legacy.new_tensor([1]).is_cuda and not legacy.type(torch.LongTensor).is_cuda
"""


def test_functions_of_cuda(tmp_path):
    assert run(tmp_path, CUDA).summary["training_batches"] == 3


KEPT = """
import json, multiprocessing, threading, idlemesh, pytest, torch

model = torch.nn.Linear(3, 2).cuda()
x = torch.ones(4, 3, device="cuda:0")
for name in ("cuda:1", "cude", "mps", 1):
    for use in (x.to, x.cuda, model.to, model.cuda, torch.cuda.set_device, lambda d: torch.zeros(1, device=d)):
        pytest.raises(RuntimeError, use, name)
pytest.raises(idlemesh.Unsupported, torch.cuda.CUDAGraph)
with torch.inference_mode(), torch.inference_mode(False):
    assert model(x).requires_grad

def draw(results):
    results.put(torch.randn(2, device="cuda").tolist())

def in_two_forks():
    context = multiprocessing.get_context("fork")
    results = context.SimpleQueue()
    for _ in range(2):
        context.Process(target=draw, args=(results,)).start()
    return results.get(), results.get()

first, second = in_two_forks()
assert first != second
torch.manual_seed(0)
first, second = in_two_forks()
assert first == second

def numbers():
    torch.manual_seed(0)
    return [torch.rand(1).item() for _ in range(3000)]

def make_noise():
    while not done.is_set():
        torch.randn_like(torch.rand(20_000, device="cuda")).bernoulli_(torch.rand(1, device="cuda"))

alone, done = numbers(), threading.Event()
threading.Thread(target=make_noise).start()
beside = numbers()
done.set()
assert beside == alone

backend = type(model.bias).backend
timed = torch.cuda.Event(enable_timing=True)
for wait in (torch.cuda.synchronize, torch.cuda.current_stream().synchronize, timed.record):
    y = model(x)
    assert not backend.is_stored(y)
    wait()
    assert backend.is_stored(y)
"""


def test_rules_of_a_gpu_hold(tmp_path):
    run(tmp_path, KEPT)


PUBLIC_NAMES = """
import inspect, idlemesh, pytest, torch, transformers
from torch.utils._triton import has_triton

x = torch.ones(2, device="cuda")
samples = dict(device=0, peer_device=0, obj=x, seed=0, stream=torch.cuda.Stream(), device_type="cuda", fwd=len, bwd=len)
samples |= dict(new_state=torch.cuda.get_rng_state(), new_states=torch.cuda.get_rng_state_all(), callables=len)
refused = set()
for module in (torch.cuda, torch.accelerator, torch.amp):
    for name in module.__all__:
        member = getattr(module, name)
        if not callable(member):
            continue
        try:
            parameters = inspect.signature(member).parameters.values()
        except ValueError:  # A class that is written in C has no signature.
            parameters = []
        required = [p for p in parameters if p.default is p.empty and p.kind not in (p.VAR_POSITIONAL, p.VAR_KEYWORD)]
        named = {p.name: samples[p.name] for p in required if p.kind is p.KEYWORD_ONLY}
        try:
            result = member(*(samples.get(p.name) for p in required if p.name not in named), **named)
            if hasattr(result, "__enter__"):
                with result:
                    pass
        except idlemesh.Unsupported as error:
            assert "Idlemesh" in str(error)
            refused.add(name)
assert {"cudart", "ExternalStream", "graph", "temperature"} <= refused and "synchronize" not in refused
assert not has_triton() and not transformers.utils.is_triton_available() and not torch.distributed.is_nccl_available()
pytest.raises(idlemesh.Unsupported, torch.UntypedStorage, 1, device="cuda")
if torch.version.cuda:
    import triton
    pytest.raises(idlemesh.Unsupported, lambda: triton.runtime.driver.active.get_current_device())
"""


def test_each_public_name_of_cuda_works_or_is_refused(tmp_path):
    run(tmp_path, PUBLIC_NAMES)


IDIOMS = """
import copy, os, sys, idlemesh, pytest, torch, transformers
import torch.nn.functional as F
from torch.nn.attention import SDPBackend, flex_attention, sdpa_kernel
from torch.utils.checkpoint import checkpoint

os.mkdir("site-packages")
with open("site-packages/kit.py", "w") as file:
    file.write("import torch\\ndef see(x): return torch.cuda.is_available(), x.device, x.is_cuda, x.is_cpu\\n")
    file.write("def clear(x): x.untyped_storage().fill_(0)\\n")
sys.path.append(os.path.abspath("site-packages"))
import kit

class Picture(torch.Tensor):
    pass

model, x = torch.nn.Linear(3, 2).cuda(), torch.randn(4, 3).cuda()
for tensor in (x, model(x), torch.ones(1).as_subclass(Picture).cuda()):
    assert kit.see(tensor) == (True, torch.device("cuda:0"), True, False)
assert torch.Generator("cuda").device == x.device
cleared = model(x).detach()
kit.clear(cleared)
assert not (cleared + 0).any()
assert not torch.nn.utils.rnn.pack_sequence([x.cpu()]).cuda().cpu().data.is_cuda
assert torch.nn.EmbeddingBag(3, 2).cuda()(torch.ones(2, 2, dtype=torch.long).cuda()).is_cuda

twin = copy.deepcopy(model)
for layer, is_capturable in ((model, True), (twin, False)):
    optimizer = torch.optim.Adam(layer.parameters(), 0.1, capturable=is_capturable)
    layer(x).square().sum().backward()
    optimizer.step()
torch.testing.assert_close(model.weight, twin.weight)
assert torch.cond(model(x).square().sum() > 0, torch.neg, torch.abs, (x,)).equal(-x)
with sdpa_kernel(SDPBackend.EFFICIENT_ATTENTION):
    F.scaled_dot_product_attention(*[x[None, None]] * 3)
pytest.raises(idlemesh.Unsupported, flex_attention.flex_attention, *[x[None, None]] * 3)
with torch.profiler.profile(), torch.cuda.nvtx.range("step"):
    model(x)

state = torch.get_rng_state()
F.fractional_max_pool2d(torch.rand(1, 8, 8, device="cuda"), 2, 3)
assert state.equal(torch.get_rng_state())
model.zero_grad()
dropped = checkpoint(lambda rows: F.dropout(model(rows.cuda())), torch.ones(50, 3), use_reentrant=False)
dropped.sum().backward()
assert model.bias.grad.equal(2.0 * (dropped != 0).sum(0))

sizes = dict(hidden_size=8, intermediate_size=8, num_hidden_layers=1, num_attention_heads=2, num_key_value_heads=2)
experts = transformers.MixtralForCausalLM(transformers.MixtralConfig(vocab_size=9, num_local_experts=3, **sizes))
tokens = torch.randint(9, (2, 5))
logits = experts(tokens).logits.tolist()
torch.testing.assert_close(experts.cuda()(tokens.cuda()).logits.tolist(), logits, rtol=1e-3, atol=1e-5)
"""


def test_installed_code_and_idioms_of_a_gpu(tmp_path):
    run(tmp_path, IDIOMS)


ONE_RANK = """
import os, accelerate, torch

os.environ.update(LOCAL_RANK="0", RANK="0", WORLD_SIZE="1")
torch.distributed.init_process_group("nccl", store=torch.distributed.HashStore(), rank=0, world_size=1)
accelerator = accelerate.Accelerator()
outputs = accelerator.prepare(torch.nn.Linear(3, 2))(torch.ones(4, 3, device=accelerator.device))
assert outputs.is_cuda and accelerator.gather(outputs).equal(outputs)
"""


def test_accelerate_gathers_from_one_rank(tmp_path):
    run(tmp_path, ONE_RANK)


LLAMA = """
import json, peft, torch, transformers as T
from trainer_tasks import SIZES, arguments

T.set_seed(0)
T.LlamaForCausalLM(T.LlamaConfig(vocab_size=50, initializer_range=0.5, **SIZES)).save_pretrained("base")
texts = [{"input_ids": x, "labels": x} for x in torch.randint(50, (4, 6)).tolist()]
"""

QLORA = """
quantization = T.BitsAndBytesConfig(load_in_4bit=True, bnb_4bit_quant_type="nf4")
model = T.AutoModelForCausalLM.from_pretrained("base", quantization_config=quantization, device_map={"": 0})
model = peft.get_peft_model(peft.prepare_model_for_kbit_training(model), peft.LoraConfig(task_type="CAUSAL_LM"))
settings = dict(bf16=True, tf32=True, torch_compile=True, use_liger_kernel=True, optim="paged_adamw_8bit")
T.Trainer(model, arguments("out", use_cpu=False, **settings), train_dataset=texts).train()
"""


def test_quantized_base_and_special_kernels_get_one_notice_each(tmp_path):
    outcome = run(tmp_path, LLAMA + QLORA)
    for notice in ("runs in the mesh's int8", "paged_adamw_8bit runs as its plain equivalent", "Liger's kernels"):
        assert outcome.stderr.count(notice) == 1
    assert outcome.summary["training_batches"] == 2


PACKED = """
model = T.AutoModelForCausalLM.from_pretrained("base", attn_implementation="flash_attention_2").cuda()
separate = model(**T.default_data_collator(texts)).loss.item()
losses = []
for has_bounds in (False, True):
    batch = T.DataCollatorWithFlattening(return_flash_attn_kwargs=has_bounds)(texts)
    losses.append(model(**batch, use_cache=True).loss.item())
with open("result.json", "w") as file:
    json.dump([losses, [separate, separate]], file)
"""


def test_flash_attention_keeps_packed_texts_apart(tmp_path):
    assert not list(differences(*run(tmp_path, LLAMA + PACKED).result))


def test_deepspeed_is_refused(tmp_path):
    outcome = run_on_mesh(tmp_path / "script", LLAMA + 'arguments("out", deepspeed="zero.json")')
    assert outcome.code == 2 and "cannot honour deepspeed" in outcome.stderr


def test_optimizers_of_bitsandbytes_keep_their_arguments_and_defaults(capsys):
    class Adam8bit(torch.optim.Optimizer):
        def __init__(self, params, lr=0.5, betas=(0.9, 0.999), weight_decay=0, optim_bits=32):
            pass

    module = types.SimpleNamespace(Adam8bit=Adam8bit, LAMB=type("LAMB", (Adam8bit,), {}))
    substitutes.patch_bitsandbytes(Driver(Attachment({}), None), module)
    parameters = [torch.nn.Parameter(torch.ones(1))]
    optimizer = module.Adam8bit(parameters, betas=(0.8, 0.9), optim_bits=8)
    assert isinstance(optimizer, torch.optim.AdamW) and "Adam8bit runs as" in capsys.readouterr().err
    assert [optimizer.defaults[name] for name in ("lr", "betas", "weight_decay")] == [0.5, (0.8, 0.9), 0]
    with pytest.raises(idlemesh.Unsupported, match="LAMB"):
        module.LAMB(parameters)


def test_lion_follows_the_sign_of_momentum_and_gradient():
    weight = torch.nn.Parameter(torch.ones(2))
    optimizer = Lion([weight], lr=0.1, betas=(0.9, 0.5), weight_decay=1)
    for gradient in ([1.0, 1.0], [-1.0, -9.0]):
        weight.grad = torch.tensor(gradient)
        optimizer.step()
    assert weight.tolist() == pytest.approx([0.62, 0.82])


TOO_LARGE = """
import json, accelerate, torch

torch.manual_seed(0)
device = "cuda" if torch.cuda.is_available() else "cpu"
model = torch.nn.Linear(4, 4096).to(device)
optimizer = torch.optim.Adam(model.parameters(), 0.01, eps=1e-4)
losses, sizes = [], []

def train(rows, steps):
    for _ in range(steps):
        optimizer.zero_grad()
        outputs = model(torch.linspace(0, 1, 4 * rows).view(rows, 4).to(device))
        loss = (outputs.softmax(0) * outputs).sum()
        loss.backward()
        optimizer.step()
    losses.append(loss.item())

for rows in $sizes:
    with torch.no_grad():
        model.bias.mul_(0.5)
    try:
        if device == "cuda" or rows < 100:
            train(rows, 3)
            sizes.append(rows)
    except torch.OutOfMemoryError as error:
        assert accelerate.utils.memory.should_reduce_batch_size(error)
with open("result.json", "w") as file:
    json.dump([sizes, losses, model.bias[:9].tolist()], file)
"""


@pytest.mark.gateway_flags("--provider", "--device=cpu", "--cpu-memory=2GiB")
@pytest.mark.parametrize("sizes", [(8, 200_000, 16), (200_000, 16)])
def test_script_goes_on_after_running_out_of_memory(mesh, tmp_path, sizes):
    source = TOO_LARGE.replace("$sizes", str(sizes))
    assert not list(differences(run(tmp_path, source).result, run_locally(tmp_path / "local", source).result))
