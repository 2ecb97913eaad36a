package cmd

import (
	"strings"
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

func TestDeviceIsNotCalledFreeDuringADelivery(t *testing.T) {
	free, id := wire.Offer{State: "free", Slots: 2}, record.NodeID{1}
	delivery := wire.Duty{Kind: wire.DutyDelivery, Job: record.Ref{1}, Devices: []int{1}}
	v := nodeView{
		Node: &wire.StatusReply{ID: id}, Devices: []wire.Device{{Name: "cuda:0"}, {Name: "cuda:1"}},
		Duties: []wire.Duty{delivery, {Kind: wire.DutyBenchmark, Devices: []int{0}}},
	}
	owing := v
	owing.Nodes = []wire.NodeInfo{{ID: id, Offer: wire.Offer{State: wire.StateDelivering, Why: "it owes"}}}
	for _, tc := range [][2]string{
		{v.state(free, 0), "free"},
		{v.state(free, 1), "busy with a delivery"},
		{owing.state(free, 0), "gets no new tasks, because it owes"},
		{v.dutiesText(), "to deliver it (cuda:1) · benchmarking the device (cuda:0)"},
	} {
		if !strings.HasSuffix(tc[0], tc[1]) {
			t.Errorf("got %q, want %q", tc[0], tc[1])
		}
	}
}
