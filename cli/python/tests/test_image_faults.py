"""Providers that crash, cheat or refuse while they generate images."""

import json
import re
import subprocess
from concurrent.futures import ThreadPoolExecutor

import idlemesh
import pytest
from eager import billed_flop
from idlemesh._client import meshctl
from pipelines import SIZE, seeded, stable_diffusion
from processes import until
from serving import add
from test_faults import paid_receipts

pytestmark = pytest.mark.campaign("pytorch-faults")


def batch(model, prompts, folder):
    """Starts meshctl batch."""
    arguments = ["batch", model, prompts, folder, "--max-replicas=3", "--audit=none", "--output=json"]
    return subprocess.Popen([meshctl.executable(), *map(str, arguments)], stdout=subprocess.PIPE)


def files(folder):
    return {path.name: path.read_bytes() for path in folder.iterdir()}


def test_batch_with_a_killed_provider_gives_the_same_files(mesh, tmp_path):
    arguments = SIZE | {"num_inference_steps": 6}
    model = add(idlemesh.export(stable_diffusion(), tmp_path / "model", arguments, steps=[6], compare=False))
    prompts = tmp_path / "prompts.txt"
    prompts.write_text("".join(f"picture {i % 38}\n" for i in range(40)))
    homes = {mesh.provider(home): home for home in "abc"}
    mesh.await_providers(3)

    def finish(process):
        summary = json.loads(process.communicate()[0])
        assert (process.returncode, summary["sent"], summary["failed"]) == (0, 40, 0)
        return summary["cost"]

    def running():
        tasks = (task for job in idlemesh.jobs() for task in job.status()["tasks"] or [])
        return [task["provider"] for task in tasks if task["state"] == "running"]

    calm_cost = finish(batch(model, prompts, tmp_path / "calm"))
    calm_jobs = idlemesh.jobs()
    process = batch(model, prompts, tmp_path / "disturbed")
    until(lambda: len(list(tmp_path.glob("disturbed/*.png"))) >= 8)
    mesh.nodes[homes[running()[-1]]].kill()
    assert process.poll() is None
    cost = finish(process)
    other_jobs = idlemesh.jobs()[: -len(calm_jobs)]

    print(f"the batch cost {cost} credits, and {calm_cost} without the kill")
    calm = files(tmp_path / "calm")
    assert files(tmp_path / "disturbed") == calm and len(set(calm.values())) == 40 + 1
    # The work is counted, since these prices are too small to compare. A lost replica may have begun one image.
    flop = [sum(r["usage"]["flop"] for job in own for r in paid_receipts(job)) for own in (calm_jobs, other_jobs)]
    assert flop[1] <= flop[0] * 41.5 / 40


def test_preempted_image_resumes_at_its_step(mesh):
    pipeline, item = stable_diffusion(), {"prompt": "a fox", "height": 64, "width": 64, "num_inference_steps": 200}
    mesh.provider("first")
    mesh.await_providers(1)
    results = idlemesh.map(pipeline, [seeded(item)], compare=False, audit="none")
    flop = results.quote.kernel_flop
    with ThreadPoolExecutor() as pool:
        images = pool.submit(list, results)
        (job,) = until(lambda: results.jobs or images.done() and images.result())
        until(lambda: re.search(r"step \d{3} of", job.status()["tasks"][0]["text"]))
        mesh.stop("first")
        mesh.provider("second")
    first, second = (receipt["usage"]["flop"] for receipt in paid_receipts(job))
    print(f"the leases computed {first / flop:.1%} and {second / flop:.1%} of the image")
    assert 0 < second < 0.8 * flop and first + second == flop

    again = idlemesh.map(pipeline, [seeded(item)], compare=False, audit="none")
    assert list(again) == images.result() and billed_flop(again.jobs[0].status()) == flop


def test_provider_that_skips_denoising_steps_is_refunded(mesh, cheating_meshctl):
    cheat, before = mesh.provider("cheat", program=cheating_meshctl("skipped-steps")), idlemesh.balance()
    mesh.await_providers(1)
    pipeline, item = stable_diffusion(), SIZE | {"prompt": "a fox", "num_inference_steps": 12}
    results = idlemesh.map(pipeline, [seeded(item)], compare=False, verify=True)
    with ThreadPoolExecutor() as pool:
        images = pool.submit(list, results)
        (job,) = until(lambda: results.jobs or images.done() and images.result())
        (verdict,) = until(lambda: job.status()["tasks"][0].get("rejected") or job.status()["ended"])
        (payment,) = idlemesh.ledger(job=job.id, type="settle")
        mesh.provider("honest")
    assert verdict["result"] == "failed" and payment["provider"] == cheat
    assert verdict["refunded_ucr"] == payment["amount_ucr"] > 0
    assert round((before - idlemesh.balance()) * 1e6) == job.status()["tasks"][0]["price_ucr"] - payment["amount_ucr"]
    assert images.result() == list(idlemesh.map(pipeline, [seeded(item)], compare=False, audit="none"))


def test_policy_refuses_images_but_no_other_job(mesh, tmp_path):
    (tmp_path / "provider").mkdir(mode=0o700)
    (tmp_path / "provider" / "policy.yaml").write_text("workloads: {deny: {kinds: [images]}}\n")
    mesh.provider("provider")
    mesh.await_providers(1)
    pipeline = stable_diffusion()
    assert len(list(idlemesh.map(pipeline.text_encoder, [pipeline.tokenizer("a", return_tensors="pt")]))) == 1
    with pytest.raises(idlemesh.NoProvider, match="1 declines this job"):
        next(idlemesh.map(pipeline, [SIZE | {"prompt": "a fox", "num_inference_steps": 1}], compare=False))
