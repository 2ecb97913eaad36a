import pytest
import torch
from idlemesh._capture.placeholder import Layout
from torch._subclasses.fake_tensor import FakeTensorMode


@pytest.mark.parametrize("tensor", [torch.tensor(1), torch.ones(0, 3), torch.ones(4, 6).T[1::2].expand(2, 3, 4)])
def test_a_fake_tensor_has_its_layout(tensor):
    layout = Layout.of(tensor)
    with FakeTensorMode() as mode:
        fake = layout.fake(mode)
        assert Layout.of(fake) == Layout.of(fake.detach()) == layout and fake.device == tensor.device
