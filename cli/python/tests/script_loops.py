"""The training loops of generated scripts, as source text. Each calls at(EVENT, ...) wherever a callback could run."""

EVENTS = ("begin", "before_batch", "before_backward", "after_backward", "before_step", "after_step", "log", "epoch_end")

OWN = """
model = $move
optimizer = make_optimizer(model)
scheduler = make_scheduler(optimizer)
uses_amp = $amp and device == "cuda"
scaler = torch.amp.GradScaler(init_scale=2.0, growth_interval=3, enabled=uses_amp)
at("begin", model, optimizer)
for epoch in range($epochs):
    model.train()
    total = 0
    for i, batch in enumerate(loader):
        at("before_batch", model, optimizer)
        batch = {name: x.to(device, non_blocking=True) for name, x in batch.items()}
        with torch.autocast(device, enabled=uses_amp):
            loss = model(**batch)["loss"] / $accumulation
        at("before_backward", model, optimizer)
        scaler.scale(loss).backward()
        at("after_backward", model, optimizer)
        total += loss.$read()
        if (i + 1) % $accumulation == 0:
            scaler.unscale_(optimizer)
            if $clip:
                record("norm", nn.utils.clip_grad_norm_(model.parameters(), $clip))
            at("before_step", model, optimizer)
            scaler.step(optimizer)
            scaler.update()
            scheduler.step()
            at("after_step", model, optimizer)
            optimizer.zero_grad(set_to_none=$set_to_none)
        if i % $logging_steps == 0:
            record("total", total)
            at("log", model, optimizer)
    model.eval()
    with torch.$no_grad():
        for batch in validation_loader:
            output = model(**{name: x.to(device) for name, x in batch.items()})
            record("validation", [output["loss"].item(), output["logits"].softmax(1).cpu().numpy()])
    at("epoch_end", model, optimizer)
    if stops:
        break
"""

ACCELERATE = """
precision = "fp16" if $amp and device == "cuda" else "no"
accelerator = accelerate.Accelerator(
    gradient_accumulation_steps=$accumulation, mixed_precision=precision, cpu=device == "cpu"
)
optimizer = make_optimizer(model)
prepared = accelerator.prepare(model, optimizer, loader, validation_loader, make_scheduler(optimizer))
model, optimizer, loader, validation_loader, scheduler = prepared
at("begin", model, optimizer)
for epoch in range($epochs):
    model.train()
    total = 0
    for i, batch in enumerate(loader):
        at("before_batch", model, optimizer)
        with accelerator.accumulate(model):
            loss = model(**batch)["loss"]
            at("before_backward", model, optimizer)
            accelerator.backward(loss)
            at("after_backward", model, optimizer)
            if accelerator.sync_gradients and $clip:
                record("norm", accelerator.clip_grad_norm_(model.parameters(), $clip))
            at("before_step", model, optimizer)
            optimizer.step()
            scheduler.step()
            at("after_step", model, optimizer)
            optimizer.zero_grad(set_to_none=$set_to_none)
        total += loss.$read()
        if i % $logging_steps == 0:
            record("total", total)
            at("log", model, optimizer)
    model.eval()
    for batch in validation_loader:
        with torch.$no_grad():
            record("validation", accelerator.gather_for_metrics(model(**batch)["logits"]))
    if $saves:
        accelerator.save_state(f"epoch-{epoch}")
    at("epoch_end", model, optimizer)
    if stops:
        break
if $saves and $restores:
    accelerator.load_state("epoch-0")
"""

TRAINER = """
import transformers

def calling(event):
    def callback(self, args, state, control, model, optimizer, **_):
        at(event, model, optimizer)
        if stops and event == "after_step":
            control.should_training_stop = True
    return callback

class Callback(transformers.TrainerCallback):
    on_train_begin = calling("begin")
    on_step_begin = calling("before_batch")
    on_substep_end = calling("after_backward")
    on_pre_optimizer_step = calling("before_step")
    on_optimizer_step = calling("after_step")
    on_log = calling("log")
    on_epoch_end = calling("epoch_end")

class OwnTrainer(transformers.Trainer):
    def compute_loss(self, model, *args, **kwargs):
        loss = super().compute_loss(model, *args, **kwargs)
        if model.training:
            at("before_backward", model, self.optimizer)
        return loss

arguments = transformers.TrainingArguments(
    "out", num_train_epochs=$epochs, per_device_train_batch_size=6, per_device_eval_batch_size=6,
    gradient_accumulation_steps=$accumulation, max_grad_norm=$clip, logging_steps=$logging_steps,
    learning_rate=0.01, adam_epsilon=1e-4, weight_decay=0.01, warmup_steps=1, lr_scheduler_type="$schedule_name",
    eval_strategy="epoch", save_strategy="epoch" if $saves else "no", load_best_model_at_end=$saves and $restores,
    bf16=$amp and device == "cuda", remove_unused_columns=False, report_to="none", disable_tqdm=True,
    use_cpu=device == "cpu",
)
optimizer = make_optimizer(model) if $own_optimizer else None
trainer = OwnTrainer(
    model, arguments, collate, training_rows, validation_rows, callbacks=[Callback],
    optimizers=(optimizer, optimizer and make_scheduler(optimizer)),
    compute_metrics=lambda prediction: {"spread": float(prediction.predictions.std())},
)
trainer.train()
optimizer = trainer.optimizer
timings = ("runtime", "per_second", "preparation_time")
for log in trainer.state.log_history:
    record("log", {name: x for name, x in log.items() if not name.endswith(timings)})
record("predictions", trainer.predict(validation_rows).predictions)
"""

LIGHTNING = """
import lightning

def calling(event):
    def hook(self, trainer, module, *_):
        at(event, module.net, trainer.optimizers[0])
        if stops and event == "after_step":
            trainer.should_stop = True
    return hook

class Callback(lightning.Callback):
    on_train_start = calling("begin")
    on_train_batch_start = calling("before_batch")
    on_before_backward = calling("before_backward")
    on_after_backward = calling("after_backward")
    on_before_optimizer_step = calling("before_step")
    on_train_batch_end = calling("after_step")
    on_validation_end = calling("log")
    on_train_epoch_end = calling("epoch_end")

class Logger(lightning.pytorch.loggers.Logger):
    name, version = "records", 0

    def log_hyperparams(self, *_):
        pass

    def log_metrics(self, metrics, step):
        record("log", [step, metrics])

class Task(lightning.LightningModule):
    def __init__(self):
        super().__init__()
        self.net = model
        self.automatic_optimization = not $manual
        self.outputs = []

    def training_step(self, batch, index):
        loss = self.net(**batch)["loss"]
        self.log("loss", loss, on_epoch=True, batch_size=len(batch["x"]))
        if $manual:
            self.manual_backward(loss)
            if (index + 1) % $accumulation == 0:
                self.optimizers().step()
                self.optimizers().zero_grad()
                self.lr_schedulers().step()
        return loss

    def validation_step(self, batch, index):
        output = self.net(**batch)
        self.log("validation_loss", output["loss"], batch_size=len(batch["x"]))
        self.outputs.append(output["logits"])

    def on_validation_epoch_end(self):
        record("validation", torch.cat(self.outputs).mean(0))
        self.outputs.clear()

    def predict_step(self, batch, index):
        return self.net(**batch)["logits"]

    def configure_optimizers(self):
        optimizer = make_optimizer(self)
        return [optimizer], [{"scheduler": make_scheduler(optimizer), "interval": "step"}]

checkpoints = lightning.pytorch.callbacks.ModelCheckpoint("out", save_top_k=-1)
automatic = {} if $manual else dict(accumulate_grad_batches=$accumulation, gradient_clip_val=$clip or None)
trainer = lightning.Trainer(
    max_epochs=$epochs, accelerator="gpu" if device == "cuda" else "cpu", devices=1, logger=Logger(),
    precision="16-mixed" if $amp and device == "cuda" else 32, log_every_n_steps=$logging_steps,
    callbacks=[Callback(), checkpoints] if $saves else [Callback()], enable_checkpointing=$saves,
    enable_progress_bar=$shuffle, **automatic,
)
task = Task()
trainer.fit(task, loader, validation_loader)
optimizer = trainer.optimizers[0]
restored = checkpoints.best_model_path if $saves and $restores else None
record("predictions", trainer.predict(task, validation_loader, ckpt_path=restored))
"""

LOOPS = {"own": OWN, "accelerate": ACCELERATE, "trainer": TRAINER, "lightning": LIGHTNING}
