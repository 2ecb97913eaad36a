"""Generated training programs follow eager PyTorch, and give the same bytes and the same bill wherever they are cut."""

import pytest
from cuts import WAYS, draw_cuts, judge
from programs import draw

pytestmark = pytest.mark.usefixtures("unquoted")

WAYS_BY_SEED = {
    23: ("resume-run", "fail-load-rest", "fail-resume-file"),  # train, with batch norm, dropout and a new rate
    27: ("load", "fail-resume-run", "stream"),  # accumulation, an average, and a setting in the script's own module
    34: ("pick-up-file", "fail-load-resume"),  # loralib's modes
    57: ("wait", "stream-stop", "stream-cancel"),  # Adam in float16
    85: ("resume-file", "stream-pause", "stream-repeat"),  # a branch on a value that the package cannot see
    128: ("resume-id", "fail-resume-id"),  # a shuffling DataLoader that freezes a layer
    116: ("pick-up",),  # bfloat16, with a scheduler that counts epochs
}


def test_fixed_programs_cover_every_way():
    drawn = {cut.way for seed, ways in WAYS_BY_SEED.items() for cut in draw_cuts(draw(seed), ways, len(ways))}
    assert drawn == set(WAYS)


@pytest.mark.parametrize("seed", WAYS_BY_SEED)
def test_program_is_right_wherever_it_is_cut(seed):
    program, ways = draw(seed), WAYS_BY_SEED[seed]
    cuts = draw_cuts(program, ways, len(ways))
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
