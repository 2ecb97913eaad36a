"""The queue becomes few graphs and few round trips, and its errors name their lines."""

import signal
from contextlib import suppress

import idlemesh
import pytest
import torch
import torch.nn.functional as F
import transformers as T
from devices import SharedLink, on_mesh, run_both
from idlemesh._device import executor
from idlemesh._device.tensor import DeviceTensor
from idlemesh._lower import decompositions
from idlemesh._remote.link import Link
from torch import nn


@pytest.fixture(scope="module")
def link():
    link = SharedLink()
    yield link
    link.end()


def language_model():
    sizes = {"hidden_size": 16, "intermediate_size": 32, "num_hidden_layers": 1, "num_attention_heads": 2}
    return T.LlamaForCausalLM(T.LlamaConfig(vocab_size=50, use_cache=False, **sizes))


def steps(model, batches, loss_of):
    optimizer = torch.optim.SGD(model.parameters(), 0.1)
    losses = []
    for batch in batches:
        loss = loss_of(batch)
        loss.backward()
        optimizer.step()
        optimizer.zero_grad()
        losses.append(loss.detach())
    return losses


def classify(labels_by_step, place=lambda model, labels: labels):
    model = nn.Linear(4, 3)
    batches = (place(model, torch.tensor(labels)) for labels in labels_by_step)
    return steps(model, batches, lambda labels: F.cross_entropy(model(torch.randn(2, 4)), labels))


@pytest.mark.campaign("scripts")
def test_batches_of_a_hundred_lengths_need_few_graphs(link):
    def train():
        model = language_model()

        def loss_of(length):
            ids = torch.randint(50, (2, length))
            mask = torch.arange(length) < torch.tensor([[length], [length - 2]])
            return model(ids, mask.long(), labels=ids.masked_fill(~mask, -100)).loss

        return steps(model, (torch.randperm(100) + 5).tolist(), loss_of)

    assert run_both(train, link).graphs <= 10


def test_two_lengths_share_a_graph_and_a_length_beyond_a_table_does_no_harm(link):
    def train():
        model, table = nn.Linear(4, 4), nn.Embedding(24, 4)

        def loss_of(sizes):
            x = model(torch.randn(*sizes, 4)) + table.weight[: sizes[1]]
            return (x @ x.mT).softmax(-1).square().mean()

        return steps(nn.ModuleList([model, table]), torch.randint(3, 25, (40, 2)).tolist(), loss_of)

    assert run_both(train, link).graphs <= 16


def test_reads_in_a_row_share_a_round_trip(link):
    with on_mesh(link) as session:
        losses = classify([[0, 1]] * 5)
        assert not session.statistics.waits
        values = [loss.item() for loss in losses]
        assert (sum(losses) / 5).item() == pytest.approx(sum(values) / 5)
        # One round trip fetches the four losses that were sent, and another runs the step that is still queued.
        assert session.statistics.waits.total() == 2
        assert session.statistics.graphs <= 2


def test_saving_a_model_reads_ahead(link):
    with on_mesh(link) as session:
        model = nn.Sequential(*(nn.Linear(3, 3) for _ in range(30)))
        steps(model, [torch.ones(3)], lambda x: model(x).sum())
        assert len([p.tolist() for p in model.parameters()]) == 60
        assert session.statistics.waits.total() <= 2


def test_saving_a_model_leaves_the_optimizers_state_on_the_device(link):
    with on_mesh(link):
        model = nn.Sequential(*(nn.Linear(80, 80) for _ in range(4)))
        optimizer = torch.optim.AdamW(model.parameters())
        model(torch.ones(80)).sum().backward()
        optimizer.step()
        for p in model.parameters():
            p.tolist()
        assert all(optimizer.state[layer.weight]["exp_avg"]._value.buffer.mirror is None for layer in model)


def test_wait_before_backward_keeps_a_large_step_whole(link, monkeypatch):
    def train():
        model, seen = language_model(), []

        def loss_of(ids):
            output = model(ids, labels=ids)
            seen.extend([output.loss.item(), output.logits.max().item()])
            return output.loss

        return steps(model, torch.randint(50, (3, 2, 6)), loss_of), seen, model.state_dict()

    monkeypatch.setattr(executor, "_MAX_KEPT_ACTIVATIONS", 0)
    stored = []
    run = executor.Executor._run
    monkeypatch.setattr(executor.Executor, "_run", lambda self, x: stored.append(len(x.outputs)) or run(self, x))
    run_both(train, link)
    assert max(stored) <= len(list(language_model().parameters())) + 5


def test_device_holds_no_more_after_many_steps(link):
    with on_mesh(link) as session:
        model, counts = nn.Linear(4, 3), []
        optimizer = torch.optim.AdamW(model.parameters())
        for _ in range(30):
            model(torch.randn(2, 4)).square().sum().backward()
            optimizer.step()
            optimizer.zero_grad()
            counts.append(len(session._executor._stored))
    assert counts[5:] == [counts[5]] * 25


def test_operator_that_the_mesh_lacks_gets_one_notice(link, capsys):
    def train():
        model = nn.Linear(4, 4)
        return steps(model, torch.randn(3, 4, 4), lambda x: torch.linalg.svdvals(model(x)).sum())

    assert run_both(train, link).client_operators == {"aten._linalg_svd": 3}
    notices = capsys.readouterr().err
    assert notices.count("aten._linalg_svd runs on this machine") == 1 and "torch.linalg.svdvals(model(x))" in notices


def test_wrong_shape_raises_pytorchs_error_at_once(link):
    with on_mesh(link):
        model = nn.Linear(4, 3)
        y = model(torch.randn(2, 4))
        with pytest.raises(RuntimeError, match="mat1 and mat2 shapes cannot be multiplied"):
            model(y)
        assert y.shape == (2, 3) and y.isfinite().all()


@pytest.mark.parametrize("labels", [[[0, -1]], [[0, 1], [0, 1], [3, 1], [0, 1]]], ids=["first", "later"])
def test_label_out_of_range_names_its_line(labels):
    with pytest.raises(idlemesh.JobFailed, match=r"(?s)(-1|3).*F\.cross_entropy\(model"), on_mesh() as session:
        classify(labels, lambda model, labels: labels + 0 * model(torch.ones(4)).argmax())
    assert session.is_refused  # The launcher then does not advise --resume.


def test_label_or_token_of_a_batch_raises_pytorchs_error_at_once(link):
    with on_mesh(link):
        with pytest.raises(IndexError, match="Target -1 is out of bounds"):
            classify([[0, -100], [0, -1]])
        with pytest.raises(IndexError, match="index out of range"):
            nn.Embedding(3, 2)(torch.tensor([0, 3]))
        assert classify([[0, 1]])[0] > 0


def test_wrong_lowering_is_refused_before_anything_is_sent(monkeypatch, empty_cache):
    find = decompositions.find
    wrong = [lambda x: x * 0.5]
    monkeypatch.setattr(decompositions, "find", lambda op: wrong if op is torch.ops.aten.tanh.default else find(op))
    link = SharedLink()
    with pytest.raises(idlemesh.Unsupported, match="differs from eager PyTorch"), on_mesh(link):
        model = nn.Linear(4, 3)
        steps(model, [torch.randn(2, 4)], lambda x: model(x).tanh().sum())
    assert not link.usage.jobs


def test_script_can_call_map_on_a_model_that_it_has_trained(link):
    def train():
        model = nn.Linear(4, 3)
        steps(model, before, lambda x: model(x).square().sum())
        mapped = list(idlemesh.map(model, [x], audit="none")) if is_on_mesh else [model(x).detach()]
        return mapped, steps(model, after, lambda x: model(x).square().sum())

    before, after, x = torch.randn(2, 2, 4), torch.randn(2, 2, 4), torch.randn(2, 4)
    is_on_mesh = False
    torch.manual_seed(0)
    want = train()
    is_on_mesh = True
    torch.manual_seed(0)
    with on_mesh(link):
        got = train()
    torch.testing.assert_close(got, want, rtol=1e-3, atol=1e-5)


def noisy_training(interrupt, saved):
    """Trains with dropout, and saves the model if it is interrupted, as many scripts do."""
    torch.manual_seed(0)
    model = nn.Sequential(nn.Linear(4, 8), nn.Dropout(0.3), nn.Linear(8, 3))
    optimizer = torch.optim.AdamW(model.parameters(), 0.05)
    total = 0
    try:
        for step in range(6):
            loss = model(torch.randn(5, 4)).square().mean()
            interrupt(step, "forward")
            loss.backward()
            interrupt(step, "backward")
            optimizer.step()
            total = total + loss.detach() * torch.rand(())
            interrupt(step, "step")
            optimizer.zero_grad()
    except KeyboardInterrupt:
        saved.append((loss.item(), total.item(), [p.tolist() for p in model.parameters()]))
        raise
    return total.item(), [p.tolist() for p in model.parameters()]


def test_what_a_script_reads_after_an_interrupt_does_not_keep_it_from_continuing(link):
    with on_mesh(link):
        want = noisy_training(lambda *_: None, [])
    resume, saved = None, []
    for place in [(1, "step"), (3, "forward"), (4, "backward"), None]:

        def interrupt(*here, place=place):
            if here == place:
                raise KeyboardInterrupt

        own = Link({"audit": "none"}, "float32", resume)
        resume = own.usage.id
        with suppress(KeyboardInterrupt), on_mesh(own):
            got = noisy_training(interrupt, saved)
    assert got == want and len(saved) == 3


def test_training_within_an_except_block_frees_its_tensors(link):
    held = []
    with on_mesh(link) as session:
        model = nn.Linear(4, 3)
        optimizer = torch.optim.SGD(model.parameters(), 0.1)
        try:
            torch.load("no checkpoint.pt")
        except FileNotFoundError:
            for _ in range(20):
                optimizer.zero_grad()
                loss = model(torch.randn(5, 4)).square().mean()
                loss.backward()
                optimizer.step()
                loss.item()
                held.append(len(session._executor._stored))
    assert held[-1] == held[2]


def test_interrupt_waits_for_the_request_in_progress(link, monkeypatch, request):
    earlier = signal.signal(signal.SIGINT, signal.default_int_handler)  # A shell's background job ignores the signal.
    request.addfinalizer(lambda: signal.signal(signal.SIGINT, earlier))

    def interrupted_send(*args):
        monkeypatch.undo()
        signal.raise_signal(signal.SIGINT)
        return link.send(*args)

    with on_mesh(link):
        model = nn.Linear(4, 3)
        y = model(torch.ones(4))
        monkeypatch.setattr(link, "send", interrupted_send)
        with pytest.raises(KeyboardInterrupt):
            y.tolist()
        torch.testing.assert_close(y.detach().cpu(), (model.weight.sum(1) + model.bias).detach().cpu())


def test_data_on_the_gpu_is_uploaded_once_until_it_changes(link):
    def train(device):
        torch.manual_seed(0)
        model, features = nn.Linear(256, 2).to(device), torch.randn(2, 512, 256).to(device)
        losses = steps(model, range(6), lambda _: model(features).square().mean())
        features.mul_(0.5)
        losses += steps(model, range(2), lambda _: model(features.transpose(0, 1)[:]).square().mean())
        return [loss.item() for loss in losses]

    want = train("cpu")
    before = link.usage.sent_bytes
    with on_mesh(link):
        assert train("cuda") == pytest.approx(want, rel=1e-3)
    assert link.usage.sent_bytes - before < 4.5 * 2**20


def test_large_product_on_the_gpu_needs_no_model_and_the_cpus_tensors_stay(link):
    bank, blur = torch.randn(1024, 256), nn.Conv2d(1, 1, 3)
    with on_mesh(link) as session:
        on_gpu = bank.cuda()
        assert on_gpu.sum() != 0 and not session.statistics.waits
        scores = on_gpu @ on_gpu.T
        assert type(scores) is DeviceTensor and scores.is_cuda
        kept = torch.zeros(1024).copy_(scores[0])
        assert type(kept) is type(blur(torch.ones(1, 4, 4))) is torch.Tensor
    torch.testing.assert_close(kept, bank @ bank[0], rtol=1e-3, atol=1e-3)
    assert (session.statistics.mesh_work, session.statistics.client_work) == (2**28, 0)
