//go:build ((linux && cgo) || darwin) && (amd64 || arm64)

package dl

import (
	"fmt"
	"strings"
	"sync"
	"testing"
)

// The loader keeps its last error per thread, and concurrent calls make goroutines change threads.
func TestOpenReportsItsOwnError(t *testing.T) {
	var wg sync.WaitGroup
	for i := range 32 {
		wg.Go(func() {
			name := fmt.Sprintf("libabsent-%d.so", i)
			for range 200 {
				if _, err := Open(name); err == nil || !strings.Contains(err.Error(), name) {
					t.Errorf("Open(%q) returned the error %q, want one that names the library", name, err)
					return
				}
			}
		})
	}
	wg.Wait()
}
