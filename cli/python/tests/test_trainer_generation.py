"""A Seq2SeqTrainer with predict_with_generate gets the tokens that it gets locally."""

from unittest import mock

import idlemesh
import numpy as np
import peft
import pytest
import torch
import transformers as T
from idlemesh._frameworks import trainer_generation
from language_models import bart, prompts, whisper
from trainer_tasks import arguments
from trainers import assert_same, train_both

pytestmark = [pytest.mark.usefixtures("unquoted")]


def fingerprint(prediction):
    return {"tokens": hash(tuple(prediction.predictions.flatten().tolist())) % 499, "labels": prediction.label_ids.size}


def seq2seq(directory, build=bart, **changes):
    model = build()
    columns = prompts(model, rows=16) | {"labels": torch.randint(3, 30, (16, 5))}
    columns["decoder_input_ids"] = columns["labels"].roll(1, 1)
    rows = [dict(zip(columns, row)) for row in zip(*columns.values())]
    settings = {"predict_with_generate": True, "eval_strategy": "epoch", "per_device_eval_batch_size": 4}
    args = arguments(directory, T.Seq2SeqTrainingArguments, optim="sgd", learning_rate=1.0, **settings | changes)
    return T.Seq2SeqTrainer(model, args, train_dataset=rows[:8], eval_dataset=rows[8:], compute_metrics=fingerprint)


def whisper_with_lora():
    return peft.get_peft_model(whisper(), peft.LoraConfig(target_modules=["q_proj", "v_proj"], lora_alpha=64))


def test_generation_reads_the_trained_weights_on_the_mesh(tmp_path, monkeypatch):
    sizes = []

    def submit(file, *args, **options):
        sizes.append(sum(path.stat().st_size for path in file.parent.iterdir()))
        return idlemesh.submit(file, *args, **options)

    monkeypatch.setattr(trainer_generation, "submit", submit)
    with mock.patch.object(idlemesh.Run, "load", autospec=True, side_effect=idlemesh.Run.load) as load:
        got, want, attachment = train_both(seq2seq, tmp_path, lambda: bart(vocab_size=10_000))
    assert len({log["eval_tokens"] for log in got.state.log_history if "eval_tokens" in log}) == 2
    assert (len(attachment.jobs), load.call_count) == (4, 1)

    unlabelled = [{"input_ids": row["input_ids"]} for row in got.eval_dataset]
    np.testing.assert_equal(*(x.predict(unlabelled, max_new_tokens=4).predictions for x in (got, want)))
    assert len(sizes) == 3 and max(sizes) < got.model.lm_head.weight.nbytes / 2
    paid = sum(idlemesh.Job(job).status()["spent_ucr"] for job in attachment.jobs)
    assert attachment.spent == pytest.approx(paid / 1e6)


def test_beam_search_is_refused_before_anything_is_paid(tmp_path):
    trainer = seq2seq(tmp_path, generation_num_beams=4)
    attachment = idlemesh.attach(trainer)
    for call in trainer.train, trainer.evaluate:
        with pytest.raises(idlemesh.Unsupported, match="num_beams=4"):
            call()
    assert not attachment.jobs


@pytest.mark.filterwarnings("error:Using the model-agnostic default")
def test_the_check_before_training_does_not_warn_of_a_missing_length(tmp_path):
    trainer = seq2seq(tmp_path)
    trainer.model.generation_config.update(max_length=T.GenerationConfig().max_length, max_new_tokens=None)
    trainer_generation.Generation(trainer, idlemesh.attach(trainer)).check_training()


@pytest.mark.campaign("pytorch")
def test_whisper_with_lora_label_smoothing_and_checkpoints(tmp_path):
    settings = {"generation_max_length": 9, "save_strategy": "epoch", "label_smoothing_factor": 0.1}
    train_both(seq2seq, tmp_path, whisper_with_lora, **settings)


@pytest.mark.campaign("pytorch")
def test_a_continued_script_does_not_generate_again(tmp_path):
    first, _, paid = train_both(seq2seq, tmp_path)
    T.set_seed(0)
    again = seq2seq(tmp_path / "again")
    attachment = idlemesh.attach(again, resume=paid.id)
    again.train()
    assert_same(again, first)
    assert set(attachment.jobs) < set(paid.jobs) and attachment.spent == pytest.approx(paid.spent)
