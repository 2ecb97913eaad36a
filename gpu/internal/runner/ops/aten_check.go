package ops

import (
	"strings"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
)

// check implements the operator Check. The nodes of a graph share one vector, which only the first of them downloads.
func check(c *call) *value {
	failed, index := c.arg("failed"), c.Int("index", 0)
	if index < 0 || index >= failed.Len() {
		abort.Errorf("shape %v has no element %d", failed.Shape, index)
	}
	if c.Dry && (c.Guessed || failed.IsHeavy()) { // The conditions depend on results that a dry run lacks.
		return failed
	}
	message := strings.Join(c.Attribute("message").Strings, "")
	return c.Eval(func(in []*array.Array) *array.Array {
		if in[0].At(index) != 0 {
			abort.Errorf("%.300s", message)
		}
		return array.New(array.Bool, 0)
	}, failed)
}
