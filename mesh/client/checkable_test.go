package client

import (
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/sandbox/guest"
)

func TestWhichServicesHaveParts(t *testing.T) {
	verifying := []byte(guest.CheckSeedVariable)
	for name, r := range map[string]Request{
		"a whole model":  {Module: verifying},
		"another module": {},
		"one stage":      {Module: verifying, Args: []string{"-stage=1"}},
		"two devices":    {Module: verifying, Needs: record.Needs{GPUs: 2}},
	} {
		if got := r.servesInParts(); got != (name == "a whole model") {
			t.Errorf("%s: got %t", name, got)
		}
	}
}
