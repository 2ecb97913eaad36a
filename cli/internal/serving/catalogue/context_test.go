package catalogue

import (
	"bytes"
	"cmp"
	"os"
	"path/filepath"
	"testing"

	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/modeltest"
)

func TestDefaultContextKeepsTheModelOnItsDevices(t *testing.T) {
	const mib = 1 << 20
	for name, tc := range map[string]struct {
		supported, layers int
		kv                llm.KVType
		devices           []uint64
		want              int
	}{
		"a small cache":           {1 << 20, 1, llm.KVF32, []uint64{mib, 1024 * mib}, 65536},
		"the model's maximum":     {40960, 1, llm.KVF32, []uint64{1024 * mib}, 40960},
		"a short model":           {2048, 1, llm.KVF32, []uint64{1024 * mib}, 2048},
		"twice the memory":        {1 << 20, 32, llm.KVF32, []uint64{1024 * mib}, 16384},
		"a packed cache":          {1 << 20, 12, llm.KVF16, []uint64{1024 * mib}, 16384},
		"the smaller device":      {1 << 20, 32, llm.KVF32, []uint64{1024 * mib, 128 * mib}, 8192},
		"a model that gets split": {1 << 20, 1, llm.KVF32, []uint64{mib}, 8192},
	} {
		model, path := modeltest.LongContext(tc.supported), filepath.Join(t.TempDir(), "m.gguf")
		model.Layers = tc.layers
		var file bytes.Buffer
		if err := cmp.Or(model.Write(&file), os.WriteFile(path, file.Bytes(), 0o600)); err != nil {
			t.Fatal(err)
		}
		describe := func(context int) Entry {
			limits := llm.BatchLimits{Texts: 16, Context: context, Cache: max(context, BaseContext)}
			e, err := Describe(t.Context(), path, limits, func(string, int64, int64) {})
			e.Engine.KV = tc.kv
			if err := cmp.Or(err, e.Remeasure(t.Context())); err != nil {
				t.Fatal(err)
			}
			return e
		}
		got, want := describe(BaseContext), describe(tc.want)
		if err := got.GrowContext(t.Context(), tc.devices); err != nil || got.Facts != want.Facts {
			t.Errorf("%s: got %+v, %v; want %+v", name, got.Facts, err, want.Facts)
		}
	}
}
