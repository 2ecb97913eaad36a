package lora_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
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
	for _, family := range modeltest.DenseRepositories() {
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
	for family, head := range map[string]int{"llama": 16, "phi3": 0} {
		files := modeltest.Adapter(t, family)
		want, err := readPEFT(files, head)
		if err != nil {
			t.Fatal(err)
		}
		var weights, config bytes.Buffer
		var c struct {
			Targets []string `json:"target_modules"`
		}
		err = errors.Join(want.WritePEFT(&weights, head), want.WritePEFTConfig(&config), json.Unmarshal(config.Bytes(), &c))
		const layers = 2
		if got := names(weights.Bytes()); err != nil || !slices.Equal(got, names(files[lora.PEFTWeights])) ||
			2*layers*len(c.Targets) != len(got) {
			t.Errorf("%s: tensors %v, targets %v, %v", family, got, c.Targets, err)
		}
		if got, err := lora.ReadPEFT(&weights, &config, head); !reflect.DeepEqual(got, want) {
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
