"""An attached Trainer of transformers does on the mesh what it does locally."""

import copy
import gc

import idlemesh
import numpy as np
import peft
import pytest
import torch
import transformers as T
from language_models import bart, prompts, whisper
from trainer_tasks import arguments, classifier
from trainers import train_both

pytestmark = pytest.mark.filterwarnings("error::UserWarning")


def test_checkpoints_best_model_prediction_and_resuming(tmp_path, request):
    gc.disable()  # The model must move to the mesh again even if no collection runs.
    request.addfinalizer(gc.enable)
    options = {"eval_strategy": "epoch", "save_strategy": "epoch", "gradient_accumulation_steps": 2}
    options |= {"load_best_model_at_end": True, "metric_for_best_model": "accuracy"}
    got, want, attachment = train_both(classifier, tmp_path, **options)
    assert (len(attachment.jobs), attachment.training_batches, attachment.evaluation_batches) == (1, 10, 4)
    assert {type(x) for x in got.model.parameters()} == {torch.nn.Parameter}
    np.testing.assert_allclose(*(x.predict(x.eval_dataset).predictions for x in (got, want)), atol=1e-5)
    paid = sum(idlemesh.Job(job).status()["spent_ucr"] for job in attachment.jobs)
    assert len(attachment.jobs) == 2 and attachment.spent == pytest.approx(paid / 1e6)

    T.set_seed(0)
    again = classifier(tmp_path / "again", **options)
    idlemesh.attach(again, audit="none")
    again.train(str(tmp_path / "mesh/checkpoint-3"))
    first, second = (tmp_path / name / "checkpoint-6/model.safetensors" for name in ("mesh", "again"))
    assert first.read_bytes() == second.read_bytes()


class OwnLoss(T.Trainer):
    weight = 1.0
    total = 0.0

    def compute_loss(self, model, inputs, return_outputs=False, num_items_in_batch=None):
        outputs = model(**inputs)
        penalty = outputs.logits.square().mean() * self.state.global_step
        self.total += penalty.item()
        if self.state.global_step % 4 == 1:
            self.log({"total": self.total})
        return outputs.loss * self.weight + penalty


class Meddler(T.TrainerCallback):
    def __init__(self, trainer):
        self.trainer = trainer

    def on_step_end(self, args, state, control, model, optimizer, **_):
        self.trainer.weight = 1 + state.global_step % 3
        model.bert.embeddings.requires_grad_(state.global_step > 3)
        if state.global_step == 5:
            self.seen = copy.deepcopy([model.classifier.weight, optimizer.state_dict()["state"]])
        if state.global_step == 7:
            with torch.no_grad():
                model.classifier.weight.mul_(3)
        if state.global_step == 8:
            model.bert.pooler.activation = torch.nn.Sigmoid()


def test_callbacks_read_and_change_the_model_at_the_right_steps(tmp_path):
    def build(directory):
        trainer = classifier(directory, OwnLoss)
        trainer.add_callback(Meddler(trainer))
        return trainer

    got, want, attachment = train_both(build, tmp_path)
    torch.testing.assert_close(*(x.pop_callback(Meddler).seen for x in (got, want)), rtol=1e-3, atol=1e-5)
    assert "self.total += penalty.item()" in str(attachment)


def test_mixed_precision_for_a_local_gpu_is_turned_off(tmp_path):
    trainer = classifier(tmp_path, max_steps=1)
    # This is how fp16=True leaves a trainer on a machine with a GPU.
    trainer.args.fp16 = trainer.accelerator.native_amp = True
    trainer.accelerator.state._mixed_precision = "fp16"
    trainer.accelerator.scaler = torch.amp.GradScaler("cpu")
    idlemesh.attach(trainer, audit="none")
    trainer.train()
    assert trainer.state.global_step == 1 and not torch.cuda.is_available()


def test_budget_holds_for_all_calls(tmp_path):
    trainer = classifier(tmp_path, max_steps=1)
    attachment = idlemesh.attach(trainer, max_total=0.25, audit="none")
    trainer.evaluate()
    attachment._usage.spent = 0.25
    with pytest.raises(idlemesh.InsufficientFunds, match="max_total of 0.25"):
        trainer.train()
    assert len(attachment.jobs) == 1 and type(trainer.model.classifier.weight) is torch.nn.Parameter


def test_wrong_trainers_are_refused(tmp_path):
    with pytest.raises(idlemesh.InvalidInput, match="attach takes a Trainer"):
        idlemesh.attach(object())
    with pytest.raises(idlemesh.Unsupported, match='optim="ademamix_8bit"'):
        idlemesh.attach(classifier(tmp_path, optim="ademamix_8bit"))
    trainer = classifier(tmp_path)
    idlemesh.attach(trainer)
    with pytest.raises(idlemesh.InvalidInput, match="attached already"):
        idlemesh.attach(trainer)


def fingerprint(prediction):
    return {"tokens": hash(tuple(prediction.predictions.flatten().tolist())) % 499, "labels": prediction.label_ids.size}


def seq2seq(directory, build, **changes):
    model = build()
    columns = prompts(model, rows=16) | {"labels": torch.randint(3, 30, (16, 5))}
    columns["decoder_input_ids"] = columns["labels"].roll(1, 1)
    rows = [dict(zip(columns, row)) for row in zip(*columns.values())]
    settings = {"predict_with_generate": True, "eval_strategy": "epoch", "generation_max_length": 9}
    args = arguments(directory, T.Seq2SeqTrainingArguments, optim="sgd", learning_rate=1.0, **settings | changes)
    return T.Seq2SeqTrainer(model, args, train_dataset=rows[:8], eval_dataset=rows[8:], compute_metrics=fingerprint)


def whisper_with_lora():
    return peft.get_peft_model(whisper(), peft.LoraConfig(target_modules=["q_proj", "v_proj"], lora_alpha=64))


@pytest.mark.campaign("trainers")
@pytest.mark.filterwarnings("default::UserWarning")
@pytest.mark.parametrize(("build", "beams"), [(bart, 1), (bart, 2), (whisper_with_lora, 1)])
def test_evaluation_generates_the_local_tokens(build, beams, tmp_path):
    train_both(seq2seq, tmp_path, build, generation_num_beams=beams, label_smoothing_factor=0.1)


def test_parameter_goes_on_sharing_an_array_from_before_the_attachment(tmp_path):
    trainer = classifier(tmp_path)
    array = np.zeros(trainer.model.classifier.bias.shape, np.float32)
    trainer.model.classifier.bias = torch.nn.Parameter(torch.from_numpy(array))
    idlemesh.attach(trainer, max_total=1)
    trainer.train()
    assert array.any() and array.tolist() == trainer.model.classifier.bias.tolist()
