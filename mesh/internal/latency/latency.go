// Package latency estimates round-trip times with Vivaldi network coordinates, using the gateways as landmarks.
//
// The gateways' coordinates depend only on their round trips to each other. Every other node is then located from its
// round trips to the gateways, and moves no other node. A provider that distorts its samples can therefore misplace
// only itself. The functions are pure, and a Map is immutable and safe for concurrent use.
package latency

import (
	"bytes"
	"cmp"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/hashicorp/serf/coordinate"

	"idlemesh/ledger/record"
)

// Samples holds the round-trip times from one node to others. A value outside (0, MaxRTT] is ignored.
type Samples map[record.NodeID]time.Duration

// Pings is the number of best-ranked providers that a client pings at once.
const Pings = 12

// MaxRTT is the longest round-trip time that counts as a sample.
const MaxRTT = 10 * time.Second

// These constants were tuned on the PlanetLab measurements.
const (
	landmarkRounds = 200    // updates per pair of gateways
	locateUpdates  = 120    // updates per node, spread over its samples
	firstStep      = 0.5    // share of the error that the first update corrects; the share then falls linearly to zero
	firstHeight    = 100e-6 // seconds
	// weightOffset flattens the weights of samples, which are otherwise inversely proportional to the round trip.
	weightOffset = 10 * time.Millisecond
)

// A Map holds the coordinates of a mesh's gateways and providers. The zero value knows no node.
type Map struct {
	gateways  []record.NodeID // sorted
	landmarks []point         // one for each gateway
	nodes     map[record.NodeID]point
}

// A point is a coordinate and the round trips to the gateways from which it was computed. Zero means no sample.
type point struct {
	*coordinate.Coordinate
	rtts []time.Duration
}

// Update returns the map for the samples that each gateway has taken. It reuses the coordinates of m whose samples have
// barely changed, so that only the first call is expensive.
func (m *Map) Update(byGateway map[record.NodeID]Samples) *Map {
	next := &Map{gateways: slices.SortedFunc(maps.Keys(byGateway), compareIDs), nodes: map[record.NodeID]point{}}
	moved := !slices.Equal(next.gateways, m.gateways)
	for i, a := range next.gateways {
		rtts := next.vector(func(b record.NodeID) time.Duration { return cmp.Or(byGateway[a][b], byGateway[b][a]) })
		rtts[i] = 0
		next.landmarks = append(next.landmarks, point{rtts: rtts})
		moved = moved || !similar(rtts, m.landmarks[i].rtts)
	}
	if moved {
		embed(next.landmarks)
	} else {
		next.landmarks = m.landmarks
	}
	for i, id := range next.gateways {
		next.nodes[id] = next.landmarks[i]
	}
	for _, samples := range byGateway {
		for id := range samples {
			if _, done := next.nodes[id]; done {
				continue
			}
			rtts := next.vector(func(g record.NodeID) time.Duration { return byGateway[g][id] })
			if old, known := m.nodes[id]; known && !moved && similar(rtts, old.rtts) {
				next.nodes[id] = old
			} else if c := next.locate(rtts); c != nil {
				next.nodes[id] = point{c, rtts}
			}
		}
	}
	return next
}

func compareIDs(a, b record.NodeID) int { return bytes.Compare(a[:], b[:]) }

// vector returns the valid round trips to the gateways, in the map's order.
func (m *Map) vector(rtt func(gateway record.NodeID) time.Duration) []time.Duration {
	rtts := make([]time.Duration, len(m.gateways))
	for i, g := range m.gateways {
		if d := rtt(g); d > 0 && d <= MaxRTT {
			rtts[i] = d
		}
	}
	return rtts
}

// similar reports whether two vectors have the same samples, to within 1 ms and 5 %.
func similar(a, b []time.Duration) bool {
	return slices.EqualFunc(a, b, func(x, y time.Duration) bool {
		return (x == 0) == (y == 0) && (x-y).Abs() <= time.Millisecond+x/20
	})
}

// embed gives coordinates to the gateways. They start at distinct points, because package coordinate would separate
// equal points in a direction that cannot be seeded.
func embed(landmarks []point) {
	cfg, random := coordinate.DefaultConfig(), rand.New(rand.NewPCG(1, 1))
	for i := range landmarks {
		landmarks[i].Coordinate = coordinate.NewCoordinate(cfg)
		for d := range landmarks[i].Vec {
			landmarks[i].Vec[d] = random.NormFloat64() * 0.01
		}
	}
	for round := range landmarkRounds {
		step := firstStep * float64(landmarkRounds-round) / landmarkRounds
		for i := range landmarks {
			a := &landmarks[i]
			for j, rtt := range a.rtts {
				if rtt > 0 {
					a.Coordinate = relax(cfg, a.Coordinate, landmarks[j].Coordinate, rtt, step)
				}
			}
		}
	}
}

// relax is Vivaldi's update: it moves c so that its distance from the other coordinate approaches the round trip.
func relax(
	cfg *coordinate.Config, c, other *coordinate.Coordinate, rtt time.Duration, step float64,
) *coordinate.Coordinate {
	return c.ApplyForce(cfg, step*(rtt-c.DistanceTo(other)).Seconds(), other)
}

// locate returns the coordinate of a node with these round trips to the gateways, or nil if there is no sample. The
// node starts beside its nearest gateway. Near gateways weigh more, because long routes are the least direct.
func (m *Map) locate(rtts []time.Duration) *coordinate.Coordinate {
	var order []int // the gateways that have a sample, farthest first
	for i, rtt := range rtts {
		if rtt > 0 {
			order = append(order, i)
		}
	}
	if len(order) == 0 {
		return nil
	}
	slices.SortStableFunc(order, func(a, b int) int { return cmp.Compare(rtts[b], rtts[a]) })
	nearest := order[len(order)-1]
	cfg, c := coordinate.DefaultConfig(), m.landmarks[nearest].Clone()
	c.Vec[0], c.Height = c.Vec[0]+firstHeight, firstHeight
	for n := range locateUpdates {
		i := order[n%len(order)]
		weight := float64(rtts[nearest]+weightOffset) / float64(rtts[i]+weightOffset)
		c = relax(cfg, c, m.landmarks[i].Coordinate, rtts[i], weight*firstStep*float64(locateUpdates-n)/locateUpdates)
	}
	return c
}

// Between returns the estimated round-trip time between two nodes, and whether both have coordinates.
func (m *Map) Between(a, b record.NodeID) (time.Duration, bool) {
	x, y := m.nodes[a], m.nodes[b]
	if x.Coordinate == nil || y.Coordinate == nil {
		return 0, false
	}
	return x.DistanceTo(y.Coordinate), true
}

// Knows reports whether a node has a coordinate.
func (m *Map) Knows(id record.NodeID) bool { return m.nodes[id].Coordinate != nil }

// An Estimate is the estimated round-trip time to a node. Zero means unknown.
type Estimate struct {
	Node record.NodeID
	RTT  time.Duration
}

// Rank sorts nodes by their estimated round-trip time to a user who has the given round trips to the gateways. Nodes
// without an estimate come last, and ties keep their order.
func (m *Map) Rank(user Samples, nodes []record.NodeID) []Estimate {
	from := m.locate(m.vector(func(g record.NodeID) time.Duration { return user[g] }))
	list := make([]Estimate, len(nodes))
	for i, id := range nodes {
		list[i].Node = id
		if from != nil && m.Knows(id) {
			list[i].RTT = from.DistanceTo(m.nodes[id].Coordinate)
		}
	}
	// The subtraction wraps around for an unknown estimate, which therefore sorts last.
	slices.SortStableFunc(list, func(a, b Estimate) int { return cmp.Compare(uint64(a.RTT)-1, uint64(b.RTT)-1) })
	return list
}
