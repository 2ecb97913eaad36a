"""An eager second device, which is the reference for scripts that name a GPU: python second_device.py SCRIPT [ARG...]

Its tensors keep their elements in CPU tensors, but have a device type of their own, so PyTorch itself decides when a
move copies. A script reaches it under the name cuda. It cannot be removed from a process, and shares no code with the
package.
"""

import functools
import os
import runpy
import sys
import tempfile
from contextlib import contextmanager, nullcontext
from pathlib import Path

import torch
import torch._dynamo  # It inspects torch.cuda when it is imported.
from torch.overrides import TorchFunctionMode
from torch.utils import _pytree as pytree
from torch.utils import backend_registration
from torch.utils._python_dispatch import TorchDispatchMode

CPU = torch.device("cpu")
NAME = "seconddevice"

aten = torch.ops.aten
_GENERATOR = torch.Generator()
_set_data = torch.Tensor.data.__set__


class OnSecond(torch.Tensor):
    __torch_function__ = torch._C._disabled_torch_function_impl

    def __new__(cls, elements):
        layout = elements.shape, elements.stride(), elements.storage_offset()
        with torch.inference_mode(elements.is_inference()):
            tensor = torch.Tensor._make_wrapper_subclass(cls, *layout, dtype=elements.dtype, device=f"{NAME}:0")
        torch._C._set_conj(tensor, elements.is_conj())
        tensor.elements = elements
        return tensor

    @classmethod
    def __torch_dispatch__(cls, op, types, args=(), kwargs=None):
        return _run(op, args, kwargs or {})

    def __repr__(self):
        return repr(self.elements)

    def __format__(self, spec):
        return format(self.elements, spec)

    def __reduce_ex__(self, protocol):
        return rebuild, (self.elements, isinstance(self, torch.nn.Parameter), self.requires_grad)

    def __deepcopy__(self, memo):
        copy = self.detach().clone()
        return torch.nn.Parameter(copy, self.requires_grad) if isinstance(self, torch.nn.Parameter) else copy

    def tolist(self):
        return self.elements.tolist()

    def untyped_storage(self):
        return self.elements.untyped_storage()

    def data_ptr(self):
        return self.elements.data_ptr()


def rebuild(elements, is_parameter, requires_grad):
    tensor = OnSecond(elements)
    return torch.nn.Parameter(tensor, requires_grad) if is_parameter else tensor.requires_grad_(requires_grad)


def _run(op, args, kwargs):
    if op is aten._efficientzerotensor.default:  # Its result would have no memory.
        op = aten.zeros.default
    target = kwargs.get("device")
    inner_args, inner_kwargs = pytree.tree_map_only(OnSecond, lambda x: x.elements, (args, kwargs))
    if target is not None and target.type == NAME:
        inner_kwargs["device"] = CPU
    with _own_generator(op):
        result = op(*inner_args, **inner_kwargs)
    if torch.Tag.inplace_view in op.tags:
        _set_data(args[0], OnSecond(args[0].elements))
    if op._schema.is_mutable and isinstance(result, torch.Tensor):
        return kwargs["out"] if "out" in kwargs else args[0]
    if target is not None and target.type != NAME:
        return result
    if op is aten._pack_padded_sequence.default:
        return OnSecond(result[0]), result[1]
    return pytree.tree_map_only(torch.Tensor, lambda x: OnSecond(x.detach()), result)


@contextmanager
def _own_generator(op):
    if torch.Tag.nondeterministic_seeded not in op.tags:
        yield
        return
    state = torch.get_rng_state()
    torch.set_rng_state(_GENERATOR.get_state())
    try:
        yield
    finally:
        _GENERATOR.set_state(torch.get_rng_state())
        torch.set_rng_state(state)


class _Factories(TorchDispatchMode):
    """Receives the calls that name the device but have no tensor on it."""

    def __torch_dispatch__(self, op, types, args=(), kwargs=None):
        kwargs = kwargs or {}
        target = kwargs.get("device")
        return _run(op, args, kwargs) if target is not None and target.type == NAME else op(*args, **kwargs)


def _renamed(x):
    is_cuda = isinstance(x, (str, torch.device)) and str(x).startswith("cuda")
    return torch.device(NAME, 0) if is_cuda else x


def _assign(tensor, data):
    """Runs tensor.data = data, which PyTorch cannot do between a subclass and an ordinary tensor."""
    if isinstance(tensor, OnSecond) == isinstance(data, OnSecond):
        _set_data(tensor, data)
    else:
        is_parameter = isinstance(tensor, torch.nn.Parameter)
        new = torch.nn.Parameter(data, tensor.requires_grad) if is_parameter else data.detach()
        gradient = tensor.grad
        hooks = {name: getattr(tensor, name) for name in ("_backward_hooks", "_post_accumulate_grad_hooks")}
        tensor.__class__, new.__class__ = new.__class__, tensor.__class__
        vars(tensor).update(vars(new))
        torch._C._swap_tensor_impl(tensor, new)
        if gradient is not None:
            _assign(gradient, gradient.to(data.device))
            tensor.grad = gradient
        for name, registered in hooks.items():
            if registered:
                setattr(tensor, name, registered)
    if isinstance(data, OnSecond):
        tensor.elements = data.elements.detach()
    else:
        vars(tensor).pop("elements", None)


class _Functions(TorchFunctionMode):
    def __torch_function__(self, func, types, args=(), kwargs=None):
        kwargs = {name: _renamed(x) for name, x in (kwargs or {}).items()}
        if func is torch.Tensor.cuda:
            return args[0].to(NAME)
        if func is torch.Tensor.pin_memory:
            return args[0].clone()
        if func is torch._has_compatible_shallow_copy_type:
            return True
        if func == _set_data:
            return _assign(*args)
        if func in (torch.Tensor.to, torch._C._nn._parse_to):
            args = map(_renamed, args)
        return func(*args, **kwargs)


class _Module(backend_registration._DummyBackendModule):
    """The functions that PyTorch expects of a device's module."""

    _initialized = True

    def manual_seed_all(self, seed):
        _GENERATOR.manual_seed(seed ^ 0x5EED5EED)  # The mesh's GPU derives its seed so too.

    def device(self, index):
        return nullcontext()

    def get_rng_state(self, device=None):
        return _GENERATOR.get_state()

    def set_rng_state(self, new_state, device=None):
        _GENERATOR.set_state(new_state)

    def get_amp_supported_dtype(self):
        return [torch.float16, torch.bfloat16]


def _lstm_cell(input_gates, hidden_gates, c, input_bias=None, hidden_bias=None):
    gates = input_gates + hidden_gates + (0 if input_bias is None else input_bias + hidden_bias)
    input_gate, forget_gate, candidate, output_gate = gates.chunk(4, 1)
    c = forget_gate.sigmoid() * c + input_gate.sigmoid() * candidate.tanh()
    return output_gate.sigmoid() * c.tanh(), c, gates


def _gru_cell(input_gates, hidden_gates, h, input_bias=None, hidden_bias=None):
    if input_bias is not None:
        input_gates, hidden_gates = input_gates + input_bias, hidden_gates + hidden_bias
    (input_r, input_z, input_n), (hidden_r, hidden_z, hidden_n) = input_gates.chunk(3, 1), hidden_gates.chunk(3, 1)
    candidate = (input_n + (input_r + hidden_r).sigmoid() * hidden_n).tanh()
    return candidate + (input_z + hidden_z).sigmoid() * (h - candidate), input_gates


def _empty_strided(size, stride, dtype=None, **_):
    return OnSecond(torch.empty_strided(size, stride, dtype=dtype))


def _copy_from(source, target, non_blocking=False):
    getattr(target, "elements", target).copy_(getattr(source, "elements", source))
    return target


@functools.cache
def _kernels():
    """Registers the kernels that PyTorch calls without a mode, or only on a device. They live as long as the result."""
    library = torch.library.Library("aten", "IMPL")
    library.impl("empty_strided", _empty_strided, "PrivateUse1")
    library.impl("_copy_from", _copy_from, "PrivateUse1")
    library.impl("_thnn_fused_lstm_cell", _lstm_cell, "AutogradPrivateUse1")
    library.impl("_thnn_fused_gru_cell", _gru_cell, "AutogradPrivateUse1")
    return library


def _is_called_by_script():
    return "site-packages" not in sys._getframe(2).f_code.co_filename


def _replace_cuda(module):
    """Shows the device to the script's own files as CUDA's. Libraries would load a driver."""
    torch.cuda.is_available = lambda: _is_called_by_script()
    torch.cuda.device_count = lambda: int(_is_called_by_script())
    torch.accelerator.is_available = lambda: _is_called_by_script()
    torch.accelerator.current_accelerator = lambda *_, **__: torch.device("cuda") if _is_called_by_script() else None
    torch.cuda.manual_seed = torch.cuda.manual_seed_all = module.manual_seed_all
    torch.cuda.get_rng_state = module.get_rng_state
    torch.cuda.set_rng_state = module.set_rng_state
    torch.cuda.synchronize = torch.cuda.empty_cache = lambda *_: None


def _override(kind, **settings):
    initialize = kind.__init__
    kind.__init__ = functools.wraps(initialize)(lambda *args, **kwargs: initialize(*args, **kwargs | settings))


def _replace_frameworks():
    """Gives the device to those frameworks that were imported. Mixed precision is off, as it is on the mesh."""
    second = torch.device(NAME, 0)
    if "accelerate" in sys.modules:
        accelerate = sys.modules["accelerate"]
        accelerate.PartialState.default_device = second
        _override(accelerate.Accelerator, mixed_precision="no")
    if "transformers" in sys.modules:
        arguments = sys.modules["transformers"].TrainingArguments
        set_up = arguments.device.fget

        def device(self):
            set_up(self)
            return CPU if self.use_cpu else second

        arguments.device = property(device)
        _override(arguments, bf16=False, fp16=False)
    if "lightning" in sys.modules:
        pytorch = sys.modules["lightning"].pytorch
        initialize = pytorch.Trainer.__init__

        def on_second(trainer, **kwargs):
            if kwargs.get("accelerator") != "cpu":
                kwargs |= {"accelerator": "cpu", "strategy": pytorch.strategies.SingleDeviceStrategy(second)}
            initialize(trainer, **kwargs | {"precision": 32})

        pytorch.Trainer.__init__ = on_second
        pytorch.accelerators.CPUAccelerator.setup_device = lambda *_: None


def install():
    """Adds the device to this process."""
    module = _Module()
    backend_registration._setup_privateuseone_for_python_backend(NAME, module)
    _kernels()
    torch.autograd.set_multithreading_enabled(False)  # Otherwise hooks would run on the device's own thread.
    _replace_cuda(module)
    _replace_frameworks()
    _override(torch.amp.GradScaler, device="cpu")
    initialize = torch.autocast.__init__
    torch.autocast.__init__ = lambda context, *_, **__: initialize(context, "cpu", None, False)
    load = torch.load

    def load_to_second(file, map_location=None, **options):
        loaded = load(file, "cpu", **options)
        if not isinstance(map_location, (str, torch.device)):
            return loaded
        return pytree.tree_map_only(torch.Tensor, lambda x: x.to(_renamed(map_location)), loaded)

    torch.serialization.add_safe_globals([rebuild])
    torch.load = load_to_second
    _Functions().__enter__()
    _Factories().__enter__()


def run(path, arguments):
    """Runs a script with the device, which its Python children get too."""
    install()
    with tempfile.TemporaryDirectory() as directory:
        Path(directory, "sitecustomize.py").write_text("import second_device\nsecond_device.install()\n")
        os.environ["PYTHONPATH"] = os.pathsep.join([directory, os.path.dirname(os.path.abspath(__file__))])
        sys.argv = [path, *arguments]
        sys.path.insert(0, os.path.dirname(os.path.abspath(path)))
        runpy.run_path(path, run_name="__main__")


if __name__ == "__main__":
    import second_device  # Pickled tensors and child processes refer to the module by this name.

    second_device.run(sys.argv[1], sys.argv[2:])
