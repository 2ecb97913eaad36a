//go:build slow

package batching

import (
	"crypto/sha256"
	"fmt"
	"testing"

	"idlemesh/gpu/model/gguf"
)

// The digests hold for every device, which the campaign gpu selects with -device.
//
// Slow: it runs each request in several ways.
func TestEveryWayToRunARequestGivesTheSameBits(t *testing.T) {
	for family, digest := range map[string]string{
		"qwen35": "35532c40", "qwen35moe": "e02807b0", "gpt-oss": "d708627b", "gemma4": "76c3f263",
		"smollm3": "7188b069", "granite": "5bc3d9b7", "olmo2": "1f85cf71",
	} {
		t.Run(family, func(t *testing.T) {
			m := relative(family, gguf.Q4K)
			m.Layers = 3
			want := compareWaysToRun(t, m)
			if sum := sha256.Sum256(fmt.Append(nil, want)); fmt.Sprintf("%.4x", sum) != digest {
				t.Errorf("the digest of %s is %.4x, want %s", family, sum, digest)
			}
		})
	}
}
