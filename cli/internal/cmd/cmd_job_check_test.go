package cmd

import (
	"fmt"
	"strings"
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/wire"
)

func TestUnfinishedCheckSaysWhatItWaitsFor(t *testing.T) {
	var job record.Ref
	for want, err := range map[string]error{
		"<nil>":               waitingError(job, nil, false),
		"provider's evidence": waitingError(job, []wire.OpenDraw{{}}, false),
		"for a checker":       waitingError(job, []wire.OpenDraw{{Delivered: true}}, false),
	} {
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestErasureThatWaitsForAVerdictSucceeds(t *testing.T) {
	gateway, silent := record.NodeID{1}, record.NodeID{2}
	e := client.Erasure{Pending: []record.NodeID{gateway}, Deferred: []record.NodeID{gateway}}
	if err := pendingError(wire.JobInfo{}, e); err != nil || deferralText(e) == "" {
		t.Errorf("got %v and %q, want only a note", err, deferralText(e))
	}
	e.Pending = append(e.Pending, silent)
	if err := pendingError(wire.JobInfo{}, e); !strings.Contains(fmt.Sprint(err), "by "+silent.Short()+";") {
		t.Errorf("got %v, want an error that names only the silent node", err)
	}
}
