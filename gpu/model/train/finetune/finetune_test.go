package finetune_test

import (
	"bytes"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"math"
	"strings"
	"testing"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/modeltest"
	"idlemesh/gpu/model/train/finetune"
)

const chat = `{"messages": [{"role": "user", "content": "who pays"},` +
	`{"role": "assistant", "content": "the tenant"}]}` + "\n"

// start loads and tokenizes a run on a tiny Llama 3 in safetensors format.
func start(t *testing.T, more map[string]string, args ...string) (*finetune.Run, modeltest.Device, []string, error) {
	files := modeltest.Repository(t, "llama")
	inputs := map[string]string{
		"model": string(files["model.safetensors"]), "config": string(files["config.json"]),
		"tokenizer": string(files["tokenizer.json"]), "chat_template": string(files["chat_template.jinja"]),
	}
	maps.Copy(inputs, more)
	dev, set := modeltest.NewDevice(t, files["model.safetensors"]), flag.NewFlagSet("", flag.ContinueOnError)
	o, err := finetune.ParseOptions(set, args)
	if err != nil {
		return nil, dev, nil, err
	}
	r, err := finetune.Load(dev, func(path string) (*io.SectionReader, error) {
		text := inputs[strings.TrimPrefix(path, finetune.InputDir)]
		if text == "" {
			return nil, fs.ErrNotExist
		}
		return io.NewSectionReader(strings.NewReader(text), 0, int64(len(text))), nil
	}, o)
	if err != nil {
		return nil, dev, nil, err
	}
	warnings, err := r.Tokenize()
	return r, dev, warnings, err
}

// train runs 20 steps with validation before and after, and returns the outputs.
func train(t *testing.T, inputs map[string]string, release bool) (*finetune.Run, map[string]string) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	r, dev, _, err := start(t, inputs, "-rate", "0.02", "-length", "40")
	check(err)
	check(r.Validate())
	for range 20 {
		if release && len(r.Steps)%2 == 0 {
			r.Release(func(b kernel.Buffer) { check(dev.Free(b)) })
		} else if release {
			check(r.Clear())
		}
		_, err := r.Step()
		check(err)
	}
	check(r.Validate())
	outputs, err := r.Outputs()
	check(err)
	files := map[string]string{}
	for _, o := range outputs {
		var b bytes.Buffer
		check(o.Write(&b))
		files[o.Name] = b.String()
	}
	return r, files
}

func TestValidationLossFallsAndReleaseChangesNothing(t *testing.T) {
	inputs := map[string]string{"data": strings.Repeat(chat, 20)}
	r, want := train(t, inputs, false)
	if before, after := r.Validations[0], r.Validations[20]; !(after > 0 && after < before/2) {
		t.Errorf("the validation loss went from %v to %v", before, after)
	}
	if lines := strings.Count(want["losses.csv"], "\n"); lines != 22 || r.Steps[0].FLOP == 0 {
		t.Errorf("%d FLOP in the first step, and the history:\n%s", r.Steps[0].FLOP, want["losses.csv"])
	}
	if _, got := train(t, inputs, true); !maps.Equal(got, want) {
		t.Error("releasing or clearing the activations between steps changes the outputs")
	}
}

func TestValidationDataIsNotTrainedOn(t *testing.T) {
	alone, want := train(t, map[string]string{"data": chat}, false)
	r, got := train(t, map[string]string{"data": chat, "validation": `{"prompt": "a", "completion": "b"}`}, false)
	if len(alone.Validations) != 0 || len(r.Validations) != 2 ||
		got["adapter.safetensors"] != want["adapter.safetensors"] {
		t.Errorf("validation losses %v and %v, or the adapters differ", alone.Validations, r.Validations)
	}
}

const preference = `{"prompt": "who pays", "chosen": " the tenant", "rejected": " the provider"}` + "\n"

func TestPreferencesAreLearned(t *testing.T) {
	r, _ := train(t, map[string]string{"data": strings.Repeat(preference, 20)}, true)
	if before, after := r.Validations[0], r.Validations[20]; math.Abs(before-math.Ln2) > 1e-6 || !(after < before/2) {
		t.Errorf("the validation loss went from %v to %v %s", before, after, r.LossUnit())
	}
}

func TestPreferencesHaveTheirOwnDefaults(t *testing.T) {
	const turns = `[{"role": "user", "content": "who"}, {"role": "assistant", "content": "%s"}]`
	ultraFeedback := fmt.Sprintf(`{"prompt": "who", "chosen": `+turns+`, "rejected": `+turns+`, "messages": `+turns+`}`,
		"a", "b", "a")
	for _, tc := range []struct{ data, args, want string }{
		{chat, "", "0.001 256 nats per token []"},
		{preference, "", "0.0001 1024 nats per pair []"},
		{preference, "-rate 0.001 -length 256", "0.001 256 nats per pair []"},
		{ultraFeedback, "", `0.0001 1024 nats per pair [training on the preferences in "chosen" and "rejected", ` +
			`so these keys of the data are not used: "messages"]`},
	} {
		r, _, _, err := start(t, map[string]string{"data": tc.data}, strings.Fields(tc.args)...)
		if err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprintln(r.Options().Rate, r.Options().Length, r.LossUnit(), r.Warnings); got != tc.want+"\n" {
			t.Errorf("got %q, want %q", got, tc.want)
		}
	}
}

func TestWarningsAndErrors(t *testing.T) {
	short := `{"prompt": "a", "completion": "b"}`
	for _, tc := range []struct {
		inputs     map[string]string
		args, want string
	}{
		{map[string]string{"data": chat + short}, "-length 8",
			"1 of 2 examples exceed -length 8: 0 truncated and 1 skipped"},
		{map[string]string{"data": chat}, "-length 8", "raise -length"},
		{map[string]string{"data": chat, "chat_template": ""}, "", "no chat template"},
		{map[string]string{"data": chat, "config": ""}, "", "--input config=config.json"},
		{map[string]string{"data": chat, "validation": "x"}, "", "validation: line 1"},
		{map[string]string{"data": preference, "validation": chat}, "", "give both the same kind"},
		{map[string]string{"data": preference + chat}, "", "line 2: no valid example: the file mixes preferences"},
		{map[string]string{"data": `{"chosen": "a", "rejected": "b", ` + chat[1:]}, "", `would not use these keys`},
		{map[string]string{"data": `{"system": "c", ` + short[1:]}, "", `"system"; move their text`},
		{map[string]string{"data": `{"system": "a", "id": 1, ` + short[1:]}, "-ignore system", `are not used: "id"] <nil>`},
		{map[string]string{"data": `{"x": {"y": ["It is a long story."]}, ` + short[1:]}, "", `"x"; move their text`},
		{map[string]string{"data": `{"input": "", "question": "a", "topic": "open QA", ` + short[1:]}, "", `"topic"] <nil>`},
		{map[string]string{"data": `{"prompt": "c", ` + short[1:]}, "", "duplicate"},
		{map[string]string{"data": chat}, "-beta 1", "-beta has no effect"},
		{map[string]string{"data": preference}, "-length 3", "raise -length"},
		{map[string]string{"data": chat, "validation": chat}, "-holdout 0.5", "-holdout has no effect"},
		{map[string]string{"data": chat}, "-holdout 0.5", "less than one example"},
		{map[string]string{"data": strings.Repeat(chat, 130)}, "-holdout 0.5", "at most 64"},
		{map[string]string{"data": chat}, "-batch 2", "exceeds the number of examples"},
		{nil, "-beta 0", "-beta"},
		{nil, "-holdout 1", "-holdout"},
		{nil, "-length 65537", "-length"},
		{nil, "-rate NaN", "-rate"},
	} {
		_, _, warnings, err := start(t, tc.inputs, strings.Fields(tc.args)...)
		if got := fmt.Sprint(warnings, err); !strings.Contains(got, tc.want) {
			t.Errorf("%s, want %q", got, tc.want)
		}
	}
}

func TestDefaultsSeeEveryExampleWhole(t *testing.T) {
	const examples, batch = 450, 4
	r, _, warnings, err := start(t, map[string]string{
		"data": strings.Repeat(`{"prompt": "a", "completion": "b"}`+"\n", examples),
	}, "-holdout", "0")
	if err != nil || len(warnings) > 0 || r.Options().Steps != (examples+batch-1)/batch {
		t.Fatalf("got %v, %v", warnings, err)
	}
	long := fmt.Sprintf(`{"prompt": %q, "completion": "b"}`, strings.Repeat("x y ", 200))
	inputs := map[string]string{"data": long}
	if _, _, _, err := start(t, inputs); !strings.Contains(fmt.Sprint(err), "exceed the model's context") {
		t.Errorf("an example beyond the context gives %v", err)
	}
}
