package selftest

import (
	"crypto/sha256"
	_ "embed"
	"errors"
	"fmt"
	"strings"

	"idlemesh/gpu/kernel"
)

// golden has a line for each of ExactCommands, with a digest of its results and its description.
//
//go:embed golden.txt
var golden string

// ErrInexact is wrapped by the error of Verify if the device works, but computes other bits than kernel.Specs
// specifies.
var ErrInexact = errors.New("results differ from the golden vectors")

// Verify checks that d reproduces the golden vectors.
func Verify(d Device) error {
	var wrong []string
	want := strings.SplitAfter(golden, "\n")
	for i, c := range ExactCommands() {
		if !Has(d, c.Op) {
			continue
		}
		got, err := goldenLine(d, c)
		if err != nil {
			return fmt.Errorf("self-test of %s: %w", Describe(c), err)
		}
		if got != want[i] {
			wrong = append(wrong, Describe(c))
		}
	}
	if len(wrong) > 0 {
		return fmt.Errorf("%w in %d of %d commands, first in %s", ErrInexact, len(wrong), len(want)-1, wrong[0])
	}
	return nil
}

func goldenLine(d Device, c kernel.Command) (string, error) {
	h := sha256.New()
	for _, v := range []Values{Ordinary, Tiny, Special} {
		result, err := NewCase("golden", v, c).Run(d)
		if err != nil {
			return "", err
		}
		h.Write(result)
	}
	return fmt.Sprintf("%.8x %s\n", h.Sum(nil), Describe(c)), nil
}
