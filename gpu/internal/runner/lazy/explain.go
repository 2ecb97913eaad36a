package lazy

import (
	"fmt"
	"strings"
)

// explain adds advice for the user to a device error. It recognises errors by their text, because the host reports
// nothing else, and those texts are part of the guest ABI.
func (g *Graph) explain(err error) error {
	if strings.Contains(err.Error(), "device memory") {
		mebibytes := float64(g.current.dtype.ElementSize()*g.current.len) / (1 << 20)
		return fmt.Errorf("no memory is left to compute an array of shape %v (%.0f MiB); raise submit's --min-vram, have "+
			"the provider of a CPU raise --cpu-memory, or work on fewer rows at a time, which LoadRows reads from a "+
			"file: %w", g.current.shape, mebibytes, err)
	}
	return fmt.Errorf("this or an earlier operation has failed: %w", err)
}
