//go:build slow

package huggingface_test

import (
	"testing"
)

// Slow: It converts and runs a model for each edit of each family.
func TestEveryKeyIsHonouredOrRefusedByName(t *testing.T) { checkEditedKeys(t, families...) }
