package huggingface_test

import (
	"bytes"
	"io"
	"maps"
	"regexp"
	"strings"
	"testing"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/huggingface"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/modeltest"
)

// headMemory returns the device memory of the head stage of a model.
func headMemory(files map[string][]byte, mix gguf.Mix) (uint64, error) {
	m, err := huggingface.Inspect(huggingface.Files(files))
	if err != nil {
		return 0, err
	}
	f, err := m.Open(func(name string) (*io.SectionReader, error) {
		return io.NewSectionReader(bytes.NewReader(files[name]), 0, int64(len(files[name]))), nil
	})
	var b bytes.Buffer
	if err == nil {
		err = f.Convert(&b, mix, func(int64, int64) error { return nil })
	}
	if err == nil {
		f, err = gguf.Read(bytes.NewReader(b.Bytes()), int64(b.Len()))
	}
	if err != nil {
		return 0, err
	}
	footprint, err := llm.Measure(f, nil, llm.BatchLimits{Texts: 1, Context: 512, Cache: 512}, llm.KVF32)
	return footprint.Head, err
}

func TestFootprintIncludesTheTower(t *testing.T) {
	for _, name := range modeltest.VisionRepositories() {
		files := modeltest.VisionRepository(t, name)
		with, err := headMemory(files, gguf.MixQ80)
		delete(files, "processor_config.json")
		if without, errText := headMemory(files, gguf.MixQ80); err != nil || errText != nil || with < without+50_000 {
			t.Errorf("%s needs %d bytes, and %d for text only: %v, %v", name, with, without, err, errText)
		}
	}
}

func TestUnsupportedTowersAreRefusedByName(t *testing.T) {
	for _, c := range []struct{ model, key, value, want string }{
		{"gemma3", "do_resize", `true, "do_pan_and_scan": true`, "do_pan_and_scan"},
		{"gemma3", "hidden_act", `"quick_gelu"`, "hidden_act"},
		{"gemma3", "height", "24", "size"},
		{"idefics3", "do_resize", "false", "do_resize"},
		{"idefics3", "resample", "0", "resample"},
		{"idefics3", "scale_factor", "4", "v.projection.weight"},
		{"gemma4", "standardize", "false", "v.std_bias"},
		{"gemma4", "use_clipped_linears", "true", "input_min"},
		{"gemma4", "max_soft_tokens", "140", "positions"},
		{"qwen3_5", "merge_size", "1", "merge_size"},
		{"qwen3_5", "depth", "1", "v.blk.1"},
		{"qwen3_5", "depth", `2, "rope_scaling": {"factor": 2}`, "rope_scaling"},
	} {
		files, key := modeltest.VisionRepository(t, c.model), regexp.MustCompile(`("`+c.key+`": )[^,\n]+`)
		for _, name := range []string{"config.json", "processor_config.json"} {
			files[name] = key.ReplaceAll(files[name], []byte("${1}"+c.value))
		}
		if _, err := headMemory(files, ""); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s with %s %s: %v, want %q", c.model, c.key, c.value, err, c.want)
		}
	}
}

func FuzzTowerConfig(f *testing.F) {
	var all []map[string][]byte
	for i, name := range modeltest.VisionRepositories() {
		all = append(all, modeltest.VisionRepository(f, name))
		f.Add(uint8(i), all[i]["config.json"], all[i]["processor_config.json"])
	}
	f.Fuzz(func(_ *testing.T, model uint8, config, processor []byte) {
		files := maps.Clone(all[int(model)%len(all)])
		files["config.json"], files["processor_config.json"] = config, processor
		headMemory(files, "")
	})
}
