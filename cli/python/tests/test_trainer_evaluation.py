"""A Trainer's evaluation follows whatever a script does around its loop."""

import copy

import idlemesh
import pytest
import torch
import transformers as T
from trainer_tasks import classifier
from trainers import train_both

pytestmark = [pytest.mark.usefixtures("unquoted"), pytest.mark.filterwarnings("error::UserWarning")]


class Swapping(T.Trainer):
    """Also evaluates other weights with another loss, as for a moving average."""

    factor = 1

    def compute_loss(self, model, inputs, return_outputs=False, **_):
        outputs = model(**inputs)
        loss = outputs.loss * self.factor
        return (loss, outputs) if return_outputs else loss

    def evaluation_loop(self, *args, **kwargs):
        own = super().evaluation_loop(*args, **kwargs | {"metric_key_prefix": "own"})
        bias = self.model.classifier.bias
        self.factor, bias.data = 3, bias.data + torch.tensor([1.0, 0])
        output = super().evaluation_loop(*args, **kwargs)
        self.factor, bias.data = 1, bias.data - torch.tensor([1.0, 0])
        return output._replace(metrics=own.metrics | output.metrics)


class OtherModel(T.Trainer):
    def evaluate(self, *args, **kwargs):
        trained, self.model = self.model, copy.deepcopy(self.model)
        metrics = super().evaluate(*args, **kwargs)
        self.model = trained
        return metrics


@pytest.mark.parametrize(("kind", "batches"), [(Swapping, 8), (OtherModel, 4)])
def test_evaluation_sees_what_a_subclass_has_swapped_in(kind, batches, tmp_path):
    _, _, attachment = train_both(classifier, tmp_path, kind, max_steps=4, eval_strategy="steps", eval_steps=2)
    assert attachment.evaluation_batches == batches


class Resetting(T.Trainer):
    """Begins each evaluation with a new table, as the trainer of sentence-transformers does."""

    def __init__(self, *args, **kwargs):
        super().__init__(*args, **kwargs)
        self.tables = {"eval": {}}

    def evaluation_loop(self, *args, **kwargs):
        self.tables["eval"] = {}
        return super().evaluation_loop(*args, **kwargs)


def test_new_empty_table_ends_no_job(tmp_path):
    _, _, attachment = train_both(classifier, tmp_path, Resetting, max_steps=4, eval_strategy="steps", eval_steps=2)
    assert len(attachment.jobs) == 2


class OwnLoop(T.Trainer):
    @torch.inference_mode()
    def evaluation_loop(self, dataloader, *args, metric_key_prefix, **kwargs):
        self.model.eval()
        losses = [
            self.prediction_step(self.model, batch | {"labels": 1 - batch["labels"]}, True)[0] for batch in dataloader
        ]
        return T.trainer_utils.EvalLoopOutput(None, None, {f"{metric_key_prefix}_loss": sum(losses).item()}, 1)


def test_loop_that_changes_its_batches_evaluates_locally(tmp_path):
    with pytest.warns(UserWarning, match="OwnLoop.evaluation_loop changes or repeats a call"):
        _, _, attachment = train_both(classifier, tmp_path, OwnLoop, max_steps=2, eval_strategy="epoch")
    assert not attachment.evaluation_batches


def test_collator_with_its_own_generator_runs_once_for_each_batch(tmp_path):
    def build(directory):
        generator = torch.Generator().manual_seed(1)

        def mask(rows):
            batch = T.default_data_collator(rows)
            return batch | {"input_ids": batch["input_ids"] * torch.randint(2, (6,), generator=generator)}

        trainer = classifier(directory, eval_strategy="epoch")
        trainer.data_collator = mask
        return trainer

    train_both(build, tmp_path)


def test_evaluation_before_any_training_is_quoted_first(tmp_path, capsys):
    trainer = classifier(tmp_path)
    attachment = idlemesh.attach(trainer, audit="none", compare=False)
    trainer.evaluate()
    assert "an evaluation of 2 batches" in capsys.readouterr().err.partition("if this process ends")[0]
    assert len(attachment.jobs) == 1
