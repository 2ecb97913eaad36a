"""A script that knows nothing of the mesh, and trains a tiny model: trainer_tasks.py TASK DIRECTORY

Only a campaign installs TRL and sentence-transformers, so the tasks that need those import them.
"""

import enum
import random
import sys
from pathlib import Path

import peft
import tokenizers
import torch
import transformers as T

SIZES = {"hidden_size": 16, "intermediate_size": 32, "num_hidden_layers": 1, "num_attention_heads": 2}


def arguments(directory, kind=T.TrainingArguments, **changes):
    """A large epsilon keeps Adam from amplifying the gradients that are pure rounding."""
    defaults = {
        "num_train_epochs": 2,
        "logging_steps": 2,
        "learning_rate": 3e-3,
        "warmup_steps": 2,
        "adam_epsilon": 1e-5,
    }
    defaults |= {"per_device_train_batch_size": 4, "save_strategy": "no", "use_cpu": True, "bf16": False}
    return kind(str(directory), report_to="none", disable_tqdm=True, **defaults | changes)


def accuracy(prediction):
    return {"accuracy": (prediction.predictions.argmax(-1) == prediction.label_ids).mean()}


class Mode(enum.Enum):
    TRAINING = True
    INFERENCE = False


class Classifier(T.BertForSequenceClassification):
    """Keeps its mode in an enum too, as a pretrained model does if the package kernels is installed."""

    def train(self, mode=True):
        self.mode = Mode(mode)
        return super().train(mode)


def classifier(directory, kind=T.Trainer, callbacks=None, dropout=0, **changes):
    config = T.BertConfig(vocab_size=50, hidden_dropout_prob=dropout, attention_probs_dropout_prob=0, **SIZES)
    rows = [{"input_ids": x, "labels": x[0] % 2} for x in torch.randint(1, 50, (29, 6))]
    data = {"train_dataset": rows[:20], "eval_dataset": rows[20:], "compute_metrics": accuracy}
    return kind(Classifier(config), arguments(directory, **changes), callbacks=callbacks, **data)


def causal_lm(directory):
    model = T.LlamaForCausalLM(T.LlamaConfig(vocab_size=50, **SIZES))
    model = peft.get_peft_model(model, peft.LoraConfig(target_modules=["q_proj", "v_proj"], task_type="CAUSAL_LM"))
    rows = [{"input_ids": x, "labels": x.masked_fill(x < 9, -100)} for x in torch.randint(50, (20, 7))]
    return T.Trainer(
        model,
        arguments(directory, eval_strategy="epoch", gradient_accumulation_steps=2),
        train_dataset=rows,
        eval_dataset=rows,
        preprocess_logits_for_metrics=lambda logits, _: logits.argmax(-1),
        compute_metrics=lambda x: {"accuracy": (x.predictions == x.label_ids).mean()},
    )


def sequence_to_sequence(directory, model, rows):
    options = arguments(directory, T.Seq2SeqTrainingArguments, eval_strategy="epoch", save_strategy="epoch")
    return T.Seq2SeqTrainer(model, options, train_dataset=rows, eval_dataset=rows)


def summarisation(directory):
    sizes = {"vocab_size": 50, "d_model": 16, "d_kv": 8, "d_ff": 32, "num_layers": 1, "num_heads": 2}
    model = T.T5ForConditionalGeneration(T.T5Config(dropout_rate=0.0, decoder_start_token_id=0, **sizes))
    return sequence_to_sequence(
        directory, model, [{"input_ids": x, "labels": x[:4]} for x in torch.randint(50, (16, 9))]
    )


def whisper(directory):
    halves = {"layers": 1, "attention_heads": 2, "ffn_dim": 32}
    sizes = {f"{half}_{name}": size for half in ("encoder", "decoder") for name, size in halves.items()}
    model = T.WhisperForConditionalGeneration(T.WhisperConfig(d_model=16, max_source_positions=8, **sizes))
    rows = [{"input_features": torch.randn(80, 16), "labels": x} for x in torch.randint(50, (16, 4))]
    return sequence_to_sequence(directory, model, rows)


def images(directory):
    model = T.ViTForImageClassification(T.ViTConfig(image_size=8, patch_size=4, **SIZES))
    rows = [{"pixel_values": torch.randn(3, 8, 8), "labels": i % 2} for i in range(16)]
    return T.Trainer(model, arguments(directory, eval_strategy="epoch"), train_dataset=rows, eval_dataset=rows)


WORDS = ["the", "a", "cat", "dog", "sees", "likes", "big", "small", "red", "green", "ball", "house"]


def tokenizer():
    vocabulary = {word: i for i, word in enumerate(["<pad>", "<end>", "<unk>", *WORDS])}
    backend = tokenizers.Tokenizer(tokenizers.models.WordLevel(vocabulary, "<unk>"))
    backend.pre_tokenizer = tokenizers.pre_tokenizers.Whitespace()
    names = ["input_ids", "attention_mask"]
    return T.PreTrainedTokenizerFast(
        tokenizer_object=backend, pad_token="<pad>", eos_token="<end>", model_input_names=names
    )


def data(*columns):
    import datasets

    rng = random.Random(0)  # The first import of a library may draw from the global generator.
    texts = {name: [" " + " ".join(rng.choices(WORDS, k=rng.randint(3, 9))) for _ in range(32)] for name in columns}
    dataset = datasets.Dataset.from_dict(texts)
    return {"train_dataset": dataset.select(range(24)), "eval_dataset": dataset.select(range(24, 32))}


def saved(directory, model):
    model.save_pretrained(directory / "base")
    tokenizer().save_pretrained(directory / "base")
    return str(directory / "base")


def llama(directory):
    return saved(directory, T.LlamaForCausalLM(T.LlamaConfig(vocab_size=16, **SIZES)))


def sft(directory, **changes):
    import trl

    options = arguments(directory, trl.SFTConfig, eval_strategy="epoch", **changes)
    return trl.SFTTrainer(llama(directory), options, peft_config=peft.LoraConfig(task_type="CAUSAL_LM"), **data("text"))


def packed_sft(directory):
    return sft(directory, packing=True, max_length=16)


def dpo(directory):
    import trl

    options = arguments(directory, trl.DPOConfig, eval_strategy="epoch")
    return trl.DPOTrainer(llama(directory), args=options, **data("prompt", "chosen", "rejected"))


def embeddings(directory):
    import sentence_transformers as S
    from sentence_transformers.sentence_transformer.losses import MultipleNegativesRankingLoss

    config = T.BertConfig(vocab_size=16, hidden_dropout_prob=0, attention_probs_dropout_prob=0, **SIZES)
    model = S.SentenceTransformer(saved(directory, T.BertModel(config)))
    options = arguments(directory, S.SentenceTransformerTrainingArguments, eval_strategy="epoch")
    return S.SentenceTransformerTrainer(
        model, options, loss=MultipleNegativesRankingLoss(model), **data("anchor", "positive")
    )


def classification(directory):
    return classifier(directory, eval_strategy="epoch", save_strategy="epoch", load_best_model_at_end=True)


def long_with_dropout(directory):
    trainer = classifier(directory, dropout=0.1, eval_strategy="epoch", save_strategy="epoch", logging_steps=10)
    trainer.train_dataset = [{"input_ids": x, "labels": x[0] % 2} for x in torch.randint(50, (1200, 500))]
    return trainer


def main(task, directory):
    T.set_seed(0)
    trainer = globals()[task](Path(directory))
    trainer.args.save_strategy = T.trainer_utils.SaveStrategy.EPOCH
    trainer.train()
    trainer.save_state()
    torch.save(trainer.model.state_dict(), Path(directory, "weights.pt"))


if __name__ == "__main__":
    main(*sys.argv[1:])
