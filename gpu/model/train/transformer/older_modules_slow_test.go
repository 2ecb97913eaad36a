//go:build slow

package transformer

import (
	"testing"

	"idlemesh/gpu/model/modeltest"
)

// The sizes are what the modules that say "reader 2" allocate for their activations.
//
// Slow: it runs many passes of a model.
func TestFixedLayoutBytesCoversOlderModules(t *testing.T) {
	for _, tc := range []struct {
		family        string
		batch, length int
		bytes         uint64
	}{
		{"llama3", 4, 256, 7169204224},
		{"llama3", 4, 2048, 10011078656},
		{"llama3", 1, 8192, 12666359808},
		{"gemma2", 4, 256, 9331968},
		{"gemma2", 4, 2048, 18613504},
		{"gemma2", 1, 8192, 71156992},
		{"gemma4", 4, 256, 16868864},
		{"gemma4", 4, 2048, 33687040},
		{"gemma4", 1, 8192, 130401792},
		{"olmo3", 4, 256, 9561344},
		{"olmo3", 4, 2048, 19072256},
		{"olmo3", 1, 8192, 72992000},
		{"granite", 4, 256, 4973824},
		{"granite", 4, 2048, 9897216},
		{"granite", 1, 8192, 36291840},
		{"qwen3", 4, 256, 7443456},
		{"qwen3", 4, 2048, 14787584},
		{"qwen3", 1, 8192, 52560896},
	} {
		f := llama3(t, 32)
		if tc.family != "llama3" {
			f = header(t, modeltest.Converted(t, tc.family))
		}
		n, err := Adapt(Base{Device: &dryDevice{}, File: f}, tc.length, tc.batch, LoRAConfig{Rank: 8})
		if err != nil {
			t.Fatal(err)
		}
		if got := n.FixedLayoutBytes(); got < tc.bytes || got > tc.bytes+tc.bytes/16+64<<20 {
			t.Errorf("%+v: the bound is %d bytes", tc, got)
		}
	}
}
