"""The trainers of TRL and sentence-transformers do on the mesh what they do locally.

Only their campaign installs those libraries, so each function imports them itself.
"""

import random

import peft
import pytest
import tokenizers
import transformers as T
from trainers import SIZES, arguments, train_both

pytestmark = [pytest.mark.campaign("trainers"), pytest.mark.usefixtures("unquoted")]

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


@pytest.mark.parametrize("build", [sft, packed_sft, dpo, embeddings])
def test_trainer_follows_a_local_run(build, tmp_path):
    _, _, attachment = train_both(build, tmp_path)
    assert len(attachment.jobs) == 2
