"""Generated training programs follow eager PyTorch, and give the same bytes and the same bill wherever they are cut."""

import pytest
from cuts import WAYS, Cut, draw_cuts, is_possible, judge
from programs import draw

pytestmark = pytest.mark.usefixtures("unquoted")

# Each further job costs a second, so these cuts need as few as possible.
CUTS_BY_SEED = {
    # train, with batch norm, dropout, and a loader that changes the rate
    23: {3: "fail-resume-file", 6: "fail-load-rest", 9: "resume-run"},
    # loralib's modes
    34: {5: "pick-up-file", 7: "fail-load-resume", 13: "fail-resume-run"},
    # Adam in float16
    57: {3: "wait", 7: "load", 14: "resume-file"},
    # a branch on a value that the package cannot see
    85: {2: "stream", 4: "stream-pause", 6: "stream-stop", 7: "stream-cancel", 9: "stream-repeat", 16: "pick-up"},
    # a shuffling DataLoader that freezes a layer
    128: {10: "resume-id", 14: "fail-resume-id"},
}


def test_fixed_programs_cover_every_way():
    assert {way for cuts in CUTS_BY_SEED.values() for way in cuts.values()} == set(WAYS)


@pytest.mark.parametrize("seed", CUTS_BY_SEED)
def test_program_is_right_wherever_it_is_cut(seed):
    program, cuts = draw(seed), [Cut(*item) for item in CUTS_BY_SEED[seed].items()]
    assert all(is_possible(program, cut) for cut in cuts)
    outcome = judge(program, cuts)
    assert outcome.verdict == "right", f"{program}\n{cuts}\n{outcome.traceback or outcome.reason}"


@pytest.mark.campaign("pytorch")
def test_no_program_is_wrong_and_few_are_refused():
    seeds = range(1000, 1100)
    reasons = {"right": {}, "refused": {}, "wrong": {}}
    for program in map(draw, seeds):
        outcome = judge(program, draw_cuts(program))
        reasons[outcome.verdict][program.seed] = outcome.reason
    assert not reasons["wrong"], "repeat one with python tests/cuts.py --seeds SEED --traceback"
    assert len(reasons["refused"]) <= len(seeds) / 10, reasons["refused"]
