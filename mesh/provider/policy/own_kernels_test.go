package policy

import (
	"strings"
	"testing"
)

func TestOwnKernelsAreOffForStrangersOnAGPU(t *testing.T) {
	for file, want := range map[string][3]bool{
		"":                   {true, true, false},
		"own-kernels: null":  {true, true, false},
		"own-kernels: true":  {true, true, true},
		"own-kernels: False": {false, false, false},
		"own-kernels: 'on'":  {true, true, true},
		"own-kernels: false": {false, false, false},
	} {
		p, err := Parse([]byte(file))
		rule := p.OwnKernels
		got := [3]bool{rule.Allows(true, false), rule.Allows(false, true), rule.Allows(false, false)}
		if err != nil || got != want {
			t.Errorf("%q allows them on a CPU, a team's GPU and another GPU: %v, %v", file, got, err)
		}
	}
}

func TestInvalidOwnKernelsAreRefused(t *testing.T) {
	for file, want := range map[string]string{
		"own-kernels: sometimes":                "want true or false",
		"own-kernels: [true]":                   "want true or false",
		"devices: {cpu: {own-kernels: true}}\n": "applies to the whole node",
	} {
		if _, err := Parse([]byte(file)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", file, err, want)
		}
	}
}
