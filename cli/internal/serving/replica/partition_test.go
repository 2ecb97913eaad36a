package replica

import (
	"fmt"
	"testing"
	"time"

	"idlemesh/gpu/model/llm"
	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// evenLayers has 12 layers of 10 bytes, and a head of 20.
type evenLayers struct{}

func (evenLayers) Whole() llm.Stage { return llm.Stage{Head: true, End: 12} }

func (l evenLayers) Memory(s llm.Stage) uint64 { return l.Size(s) }

func (evenLayers) Size(s llm.Stage) uint64 {
	if s.Head {
		s.End += 2
	}
	return 10 * uint64(s.End-s.First)
}

func TestModelIsDividedAmongNearDevicesThatHoldIt(t *testing.T) {
	at := func(node byte, free uint64, ms time.Duration) device {
		return device{wire.NodeOffer{Node: record.NodeID{node}}, free, ms * time.Millisecond, 1e4}
	}
	for _, c := range []struct {
		devices          []device
		oneNode, several string
	}{
		{[]device{at(1, 60, 1), at(2, 60, 1), at(3, 60, 1)}, "", "3,5,4 on 1 2 3"},
		{[]device{at(1, 60, 90), at(2, 60, 1), at(3, 60, 0), at(4, 100, 1)}, "", "7,5 on 4 2"},
		{[]device{at(1, 50, 1), at(2, 50, 1), at(3, 39, 1), at(4, 9, 1)}, "", ""},
		{[]device{at(1, 50, 1), at(1, 50, 1), at(1, 50, 1), at(2, 70, 9), at(2, 90, 9)}, "5,7 on 2 2",
			"3,5,4 on 1 1 1"},
		{[]device{at(1, 120, 1), at(1, 30, 1)}, "", "10,2 on 1 1"},
		{nil, "", ""},
	} {
		describe := func(stages []llm.Stage, chosen []device) (text string) {
			if stages != nil {
				text = layerCounts(stages...) + " on"
			}
			for _, d := range chosen {
				text += fmt.Sprint(" ", d.Node[0])
			}
			return text
		}
		oneNode, several := describe(onOneNode(evenLayers{}, c.devices)), describe(acrossNodes(evenLayers{}, c.devices))
		if oneNode != c.oneNode || several != c.several {
			t.Errorf("got %q and %q, want %q and %q", oneNode, several, c.oneNode, c.several)
		}
	}
}
