//go:build slow

package picture

import (
	"runtime"
	"testing"
)

// Slow: Decoding 200 megapixels takes several seconds.
func TestLargestPhotoTakesLessThanAGibibyte(t *testing.T) {
	data := flatJPEG(t, 16320, 12240)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	m, err := decode(data)
	runtime.ReadMemStats(&after)
	if used := after.TotalAlloc - before.TotalAlloc; err != nil || m.RGB[len(m.RGB)-1] != 128 || used > 1<<29 {
		t.Errorf("%v after %d MiB", err, used>>20)
	}
}
