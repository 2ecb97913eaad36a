"""A script gets what PyTorch gives on the devices that it names, wherever the elements are."""

import pytest
from launching import differences, run_on_mesh, run_on_second_device
from named_devices import CASES, DEVICES

pytestmark = pytest.mark.since_pytorch(2, 10)

SOURCE = "import named_devices\nnamed_devices.main()\n"


@pytest.fixture(scope="module")
def results(tmp_path_factory):
    directory = tmp_path_factory.mktemp("named")
    outcomes = run_on_mesh(directory / "mesh", SOURCE, "--no-hub"), run_on_second_device(directory / "eager", SOURCE)
    for outcome in outcomes:
        assert outcome.code == 0, outcome.stderr
    return [outcome.result for outcome in outcomes]


@pytest.mark.parametrize("device", DEVICES)
@pytest.mark.parametrize("name", CASES)
def test_case_follows_an_eager_second_device(results, name, device):
    got, want = (result[f"{name} {device}"] for result in results)
    for result in (want, got):
        assert not isinstance(result, str), result
    assert not list(differences(got, want))
