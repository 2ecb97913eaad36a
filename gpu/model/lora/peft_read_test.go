package lora_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"

	"idlemesh/gpu/model/internal/safetensors"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/lora"
	"idlemesh/gpu/model/modeltest"
)

func readPEFT(files map[string][]byte, head int) (*lora.Adapter, error) {
	return lora.ReadPEFT(bytes.NewReader(files[lora.PEFTWeights]), bytes.NewReader(files[lora.PEFTConfig]), head)
}

func TestPEFTAdaptersGivePEFTsLogits(t *testing.T) {
	bases := map[string]string{"rslora": "llama", "partial": "llama", "patterns": "llama"}
	for _, family := range modeltest.Repositories() {
		bases[family] = family
	}
	for name, base := range bases {
		t.Run(name, func(t *testing.T) {
			b, files := modeltest.Converted(t, base), modeltest.Adapter(t, name)
			m, err := llm.LoadInput(modeltest.NewDevice(t, b), "", io.NewSectionReader(bytes.NewReader(b), 0, int64(len(b))), 0)
			if err != nil {
				t.Fatal(err)
			}
			err = m.AdaptPEFT(bytes.NewReader(files[lora.PEFTWeights]), bytes.NewReader(files[lora.PEFTConfig]))
			want := modeltest.Expected(t, files)
			_, failed := m.Next(want.IDs, llm.SamplingParams{})
			got, unread := m.Logits()
			if d := modeltest.MaxDifference(got, want.Logits); errors.Join(err, failed, unread) != nil || !(d < 1e-4) {
				t.Errorf("the logits differ by %v: %v", d, errors.Join(err, failed, unread))
			}
		})
	}
}

func TestWritePEFTGivesBackWhatPEFTSaved(t *testing.T) {
	names := func(b []byte) []string {
		h, err := safetensors.ReadHeader(bytes.NewReader(b), uint64(len(b)))
		if err != nil {
			t.Fatal(err)
		}
		return h.Names()
	}
	for family, layout := range map[string]lora.Layout{
		"llama": {InterleavedHead: 16}, "phi3": {}, "qwen3_5_text": {KeyHeads: 2, ValueHeads: 6, LinearHead: 16},
		"qwen3_5_moe_text": {KeyHeads: 2, ValueHeads: 2, LinearHead: 16},
	} {
		files := modeltest.Adapter(t, family)
		want, err := layout.ReadPEFT(bytes.NewReader(files[lora.PEFTWeights]), bytes.NewReader(files[lora.PEFTConfig]))
		if err != nil {
			t.Fatal(err)
		}
		var weights, config bytes.Buffer
		var c struct {
			Targets []string `json:"target_modules"`
		}
		err = errors.Join(layout.WritePEFT(&weights, want), want.WritePEFTConfig(&config), json.Unmarshal(config.Bytes(), &c))
		got, modules := names(weights.Bytes()), map[string]bool{}
		for _, name := range got {
			parts := strings.Split(name, ".") // The module follows base_model.model.model.layers.N.
			modules[strings.Join(parts[5:len(parts)-2], ".")] = true
		}
		if err != nil || !slices.Equal(got, names(files[lora.PEFTWeights])) ||
			!slices.Equal(c.Targets, slices.Sorted(maps.Keys(modules))) {
			t.Errorf("%s: tensors %v, targets %v, %v", family, got, c.Targets, err)
		}
		if got, err := layout.ReadPEFT(&weights, &config); !reflect.DeepEqual(got, want) {
			t.Errorf("%s: the adapter has changed: %v", family, err)
		}
	}
}

func TestUnsupportedPEFTAdaptersAreRefusedByName(t *testing.T) {
	for _, tc := range []struct{ file, old, new, want string }{
		{lora.PEFTConfig, `"use_dora": false`, `"use_dora": true`, "use_dora"},
		{lora.PEFTConfig, `"init_lora_weights": true`, `"init_lora_weights": "pissa"`, "init_lora_weights"},
		{lora.PEFTConfig, `"modules_to_save": null`, `"modules_to_save": ["lm_head"]`, "modules_to_save"},
		{lora.PEFTConfig, `"LORA"`, `"IA3"`, "peft_type"},
		{lora.PEFTConfig, `{`, `{"a_future_key": 1,`, "a_future_key"},
		{lora.PEFTConfig, `"r": 2`, `"r": 4`, "its rank is 2"},
		{lora.PEFTConfig, `"lora_alpha": 4`, `"lora_alpha": 0`, "lora_alpha"},
		{lora.PEFTConfig, `"rank_pattern": {}`, `"rank_pattern": {"(?!a)": 1}`, "rank_pattern"},
		{lora.PEFTConfig, `{`, "{" + strings.Repeat(" ", 1<<18), "256 KiB"},
		{lora.PEFTWeights, `mlp.up_proj`, `mlp.experts`, "mlp.experts"},
	} {
		files := modeltest.Adapter(t, "llama")
		files[tc.file] = bytes.Replace(files[tc.file], []byte(tc.old), []byte(tc.new), 1)
		if _, err := readPEFT(files, 16); !errors.Is(err, lora.ErrFormat) || !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%v, want %q", err, tc.want)
		}
	}
}

func FuzzReadPEFT(f *testing.F) {
	files := modeltest.Adapter(f, "partial")
	f.Add(files[lora.PEFTWeights], files[lora.PEFTConfig])
	f.Fuzz(func(t *testing.T, weights, config []byte) {
		a, err := lora.ReadPEFT(bytes.NewReader(weights), bytes.NewReader(config), 16)
		if err != nil {
			return
		}
		var b bytes.Buffer
		if err = a.Write(&b); err == nil {
			_, err = lora.Read(&b)
		}
		if err != nil {
			t.Error(err)
		}
	})
}
