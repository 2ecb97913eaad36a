"""What the callbacks of generated scripts do, as source text.

An action sees model, optimizer and one parameter p. $name is a name that no other action has.
"""

READS = (
    'record("$name", p.norm().item())',
    'record("$name", p.detach().cpu().numpy())',
    'record("$name", p.flatten()[:3].tolist())',
    'record("$name", float(f"{p.abs().max():.6f}"))',
    'record("$name", sum(float(q.detach().square().sum()) for q in model.parameters()))',
    'record("$name", list(model.buffers()))',
    'record("$name", p.grad)',
    'record("$name", [q.grad.norm().item() for q in model.parameters() if q.grad is not None])',
    'record("$name", optimizer.state.get(p))',
    'record("$name", optimizer.state_dict()["state"].get(0))',
    'record("$name", [group["lr"] for group in optimizer.param_groups])',
    'record("$name", "positive" if p.flatten()[0] > 0.001 else "negative")',
    'record("$name", bool(torch.isfinite(p).all()))',
    'record("$name", p[p > 0.05].sum())',
    # The script records these values at its end, when an alias must show the last values and a copy the earlier ones.
    "kept.append(model.state_dict())",
    "kept.append(p.detach())",
    "kept.append(p.data.view(-1)[:2])",
    "kept.append(p.detach().clone())",
    "kept.append(copy.deepcopy(model.state_dict()))",
    'kept.append(copy.deepcopy(optimizer.state_dict()["state"]))',
    "kept.append(None if p.grad is None else p.grad.clone())",
    """
    average = memory.setdefault("$name", p.detach().clone())
    average.lerp_(p.detach(), 0.3)
    kept.append(average)
    """,
    """
    torch.save({"model": model.state_dict(), "optimizer": optimizer.state_dict()}, "$name.pt")
    record("$name", torch.load("$name.pt", map_location=device)["model"]["head.weight"])
    """,
    """
    safetensors.torch.save_file({"p": p.detach()}, "$name.safetensors")
    record("$name", safetensors.torch.load_file("$name.safetensors"))
    """,
    """
    with open("$name.txt", "a") as file:
        print(p.mean().item(), file=file)
    record("$name", np.loadtxt("$name.txt"))
    """,
)

# These leave alone what a pending backward pass needs, so they suit every event.
CHANGES = (
    """
    if p.grad is not None:
        p.grad.mul_(0.5)
    """,
    """
    if p.grad is not None:
        p.grad = p.grad + 0.1 * p.detach()
    """,
    """
    if p.grad is not None:
        p.grad[0] = 0
    """,
    "p.grad = None",
    """
    if any(q.grad is not None for q in model.parameters()):
        nn.utils.clip_grad_value_(model.parameters(), 0.05)
    """,
    """
    for name, x in optimizer.state.get(p, {}).items():
        if name in ("exp_avg", "momentum_buffer"):
            x.mul_(0.5)
    """,
    """
    state = optimizer.state.get(p, {})
    for name in {"exp_avg", "momentum_buffer"} & set(state):
        state[name] = torch.zeros_like(state[name])
    """,
    "optimizer.load_state_dict(copy.deepcopy(optimizer.state_dict()))",
    'optimizer.param_groups[0]["lr"] *= 0.8',
    'optimizer.param_groups[-1]["lr"] = 0.01 / (1 + p.norm().item())',
    'optimizer.param_groups[0]["weight_decay"] = 0.01 * counts[event]',
    "model.temperature = 1 + counts[event] / 10",
    """
    with open("$name.json", "w") as file:
        json.dump(1 + p.abs().mean().item(), file)
    with open("$name.json") as file:
        model.temperature = json.load(file)
    """,
    "stops.append(event) if counts[event] > 2 else None",
)

WRITES = (
    "p.data.mul_(0.9)",
    "p.data = p.data * 0.9 + 0.01",
    "p.data[0] += 0.05",
    "p.data.copy_(torch.from_numpy(np.tanh(p.detach().cpu().numpy())))",
    """
    with torch.no_grad():
        p.clamp_(-0.3, 0.3)
    """,
    """
    with torch.no_grad():
        p.mul_(p.abs() > 0.03)
    """,
    "nn.init.constant_(model.head.bias, 0.1)",
    "model.body.requires_grad_(counts[event] % 2 == 0)",
    'model.load_state_dict(memory.setdefault("$name", copy.deepcopy(model.state_dict())))',
    """
    if not os.path.exists("$name.pt"):
        torch.save(model.state_dict(), "$name.pt")
    model.load_state_dict(torch.load("$name.pt"))
    """,
    """
    for buffer in model.buffers():
        if buffer.is_floating_point():
            buffer.mul_(0.9)
    """,
    """
    was_training = model.training
    with torch.no_grad():
        batch = {name: x.to(p.device) for name, x in collate(validation_rows).items()}
        record("$name", model.eval()(**batch)["loss"])
    model.train(was_training)
    """,
    """
    with torch.no_grad():
        record("$name", copy.deepcopy(model.head)(torch.ones(12, device=p.device)))
    """,
)

# These run once, before the training.
HOOKS = (
    'model.body.register_forward_hook(lambda _, inputs, output: record("$name", output.mean().item()))',
    "model.body.register_forward_hook(lambda _, inputs, output: kept.append(output.detach()[0]))",
    "model.body.register_forward_hook(lambda _, inputs, output: output * (1 + len(result) % 3 / 10))",
    "model.head.register_forward_pre_hook(lambda _, inputs: inputs[0] - inputs[0].mean().item())",
    'model.head.register_full_backward_hook(lambda _, inputs, outputs: record("$name", outputs[0].norm()))',
    "p.register_hook(lambda gradient: gradient.clamp(-0.05, 0.05))",
    'p.register_hook(lambda gradient: record("$name", gradient.sum().item()))',
    "p.register_post_accumulate_grad_hook(lambda q: kept.append(q.grad.norm()))",
    "kept.append(model.state_dict())",
)
