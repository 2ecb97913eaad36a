package finetune_test

import (
	"bytes"
	"fmt"
	"maps"
	"math"
	"os"
	"regexp"
	"strings"
	"testing"

	"idlemesh/gpu/model/lora"
	"idlemesh/gpu/model/train/finetune"
)

type files = map[string]string

const adapterName = "adapter.safetensors"

// runWith trains as the module does, and returns all outputs.
func runWith(t *testing.T, inputs files, args string) (*finetune.Run, files) {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	r, _, _, err := start(t, inputs, strings.Fields(args)...)
	check(err)
	for range r.Options().Steps {
		_, err := r.Step()
		check(err)
	}
	check(r.Validate())
	outputs, err := r.Outputs()
	check(err)
	written := files{}
	for _, o := range append(outputs, finetune.Output{Name: finetune.CheckpointName, Write: r.WriteCheckpoint}) {
		var b bytes.Buffer
		check(o.Write(&b))
		written[o.Name] = b.String()
	}
	return r, written
}

// varied returns seven examples that differ in their prompts.
func varied(example string) (data string) {
	for i := range 7 {
		data += strings.Replace(example, "who", fmt.Sprint("who ", i), 1)
	}
	return data
}

func TestContinuedRunHasTheBytesOfAnUncutOne(t *testing.T) {
	const flags = "-rate 0.013 -length 40 -batch 2 -rank 3 -alpha 5 -seed 9 -holdout 0.2 -steps "
	_, tuned := runWith(t, files{"data": varied(chat)}, flags+"3")
	for name, inputs := range map[string]files{
		"chats":                       {"data": varied(chat)},
		"preferences":                 {"data": varied(preference)},
		"preferences from an adapter": {"data": varied(preference), "adapter": tuned[adapterName]},
	} {
		flags := flags
		if name != "chats" {
			flags = "-beta 0.3 " + flags
		}
		_, want := runWith(t, inputs, flags+"12")
		// The cuts lie before the first step, within the warm-up and an epoch, at an epoch's end, and after the warm-up.
		r, got := runWith(t, inputs, flags+"0")
		for _, steps := range []string{"2", "4", "5", "1"} {
			r, got = runWith(t, files{"data": inputs["data"], "checkpoint": got[finetune.CheckpointName]}, "-steps "+steps)
		}
		_, lastRow, _ := strings.Cut(want["losses.csv"], "\n12,")
		if !strings.HasSuffix(got["losses.csv"], "\n11,,,,,\n12,"+lastRow) {
			t.Errorf("%s: the losses are\n%swant the end of\n%s", name, got["losses.csv"], want["losses.csv"])
		}
		got["losses.csv"] = want["losses.csv"]
		if !maps.Equal(got, want) || r.Warnings != nil {
			t.Errorf("%s: the outputs differ, or there are warnings: %q", name, r.Warnings)
		}
	}
}

func TestCheckpointOfFormat1Continues(t *testing.T) {
	stored, err := os.ReadFile("testdata/checkpoint-1.safetensors")
	if err != nil {
		t.Fatal(err)
	}
	want, _ := runWith(t, files{"data": chat}, "-rank 1 -length 40 -rate 0.1 -steps 4")
	got, _ := runWith(t, files{"data": chat, "checkpoint": string(stored)}, "-steps 2")
	if math.Abs(got.Steps[1].Loss-want.Steps[3].Loss) > 1e-4 || got.Warnings != nil {
		t.Errorf("got %+v and %q, want the end of %+v", got.Steps, got.Warnings, want.Steps)
	}
}

func TestRunStartsFromAnAdapter(t *testing.T) {
	first, tuned := runWith(t, files{"data": chat, "validation": chat}, "-rate 0.05 -rank 4 -alpha 6 -length 40 -steps 8")
	for name, inputs := range map[string]files{
		"finetune's": {"adapter": tuned[adapterName]},
		"peft's":     {"adapter": tuned[lora.PEFTWeights], "adapter_config": tuned[lora.PEFTConfig]},
	} {
		inputs["data"], inputs["validation"] = chat, chat
		r, got := runWith(t, inputs, "-length 40 -steps 0")
		if got[adapterName] != tuned[adapterName] || r.Validations[0] != first.Validations[8] {
			t.Errorf("%s: the adapter has changed, or its loss of %v to %v", name, first.Validations, r.Validations)
		}
	}
	// DPO's loss starts at ln 2 only if the reference has the same adapter, and falls only if the reference is frozen.
	r, _ := runWith(t, files{"data": preference, "adapter": tuned[adapterName]}, "-rate 0.02 -length 40 -steps 12")
	if before, after := r.Steps[0].Loss, r.Steps[11].Loss; math.Abs(before-math.Ln2) > 1e-6 || !(after < before/2) {
		t.Errorf("DPO's loss went from %v to %v", before, after)
	}
}

func TestReferenceWithAnEmptyAdapterTrainsLikeTheBase(t *testing.T) {
	_, empty := runWith(t, files{"data": preference}, "-length 40 -steps 0")
	_, want := runWith(t, files{"data": preference}, "-length 40 -steps 3")
	_, got := runWith(t, files{"data": preference, "adapter": empty[adapterName]}, "-length 40 -steps 3")
	if got[adapterName] != want[adapterName] {
		t.Error("the adapters differ")
	}
}

func TestUnsuitableStartIsExplained(t *testing.T) {
	_, out := runWith(t, files{"data": chat}, "-length 40 -steps 1")
	saved, adapter := out[finetune.CheckpointName], out[adapterName]
	types := regexp.MustCompile(`types\\":\\"(\w+)`).FindStringSubmatch(saved)[1]
	changed := func(old, new string) files { return files{"checkpoint": strings.Replace(saved, old, new, 1)} }
	for _, tc := range []struct {
		inputs     files
		args, want string
	}{
		{files{"checkpoint": saved}, "-rank 4", "the checkpoint has -rank 8, which cannot change"},
		{files{"adapter": adapter}, "-alpha 4", "the adapter has -alpha 16, which cannot change"},
		{files{"checkpoint": saved}, "-rate 0.5", "-rate 0.5 replaces the checkpoint's 0.001"},
		{files{"checkpoint": saved, "data": chat + chat}, "", "the data or its held-out part differs"},
		{files{"checkpoint": saved, "data": preference}, "", "that run's adapter instead"},
		{files{"checkpoint": saved, "adapter": adapter}, "", "the checkpoint has its own adapter"},
		{files{"checkpoint": adapter}, "", "--input adapter=FILE"},
		{files{"adapter": saved}, "", "--input checkpoint=FILE"},
		{files{"checkpoint": saved[:len(saved)-1]}, "", "is incomplete"},
		{files{"adapter": strings.Replace(adapter, "blk.0.", "blk.9.", 2)}, "", "fits no projection"},
		{changed(`format\":1`, `format\":2`), "", "upgrade meshctl"},
		{changed(`batch\":\"4`, `batch\":\"0`), "", "-batch between 1 and"},
		{changed(`rank\":\"8`, `rank\":\"7`), "", "another shape"},
		{changed(`"norm`, `"none`), "", "other weights"},
		{changed(`types\":\"`+types, `types\":\"`+strings.Repeat("0", len(types))), "", "another quantisation"},
	} {
		inputs := files{"data": chat}
		maps.Copy(inputs, tc.inputs)
		_, _, warnings, err := start(t, inputs, strings.Fields(tc.args)...)
		if got := fmt.Sprint(warnings, err); !strings.Contains(got, tc.want) {
			t.Errorf("%s, want %q", got, tc.want)
		}
	}
}
