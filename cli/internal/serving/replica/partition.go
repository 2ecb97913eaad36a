package replica

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"idlemesh/gpu/model/llm"
	"idlemesh/mesh/wire"
)

// maxStages limits the devices of a split model. Each further node adds a round trip to every token.
const maxStages = 16

// A device is a free device that could hold a stage.
type device struct {
	wire.NodeOffer
	free      uint64        // bytes that this server's other stages do not use
	roundTrip time.Duration // from this server; zero means unknown
	bandwidth float64       // bytes of weights that it decodes in a second
}

// tokenTime estimates the time that a device adds to each token if it holds the given bytes of weights.
func (d device) tokenTime(bytes uint64) time.Duration {
	return d.roundTrip + time.Duration(float64(bytes)/d.bandwidth*float64(time.Second))
}

// A layout gives the memory and the bytes of weights of a model's possible stages. *catalogue.Layered implements it.
type layout interface {
	Whole() llm.Stage
	Memory(llm.Stage) uint64
	Size(llm.Stage) uint64
}

// partition gives each device a stage, so that the fullest device is as empty as possible. The first is the head. It
// returns nil if the model does not fit, and fewer stages than devices if the last devices are not needed.
func partition(l layout, devices []device) []llm.Stage {
	layers := l.Whole().End
	fill := func(fraction float64) (stages []llm.Stage) {
		for i, first := 0, 0; i < len(devices); i++ {
			s, limit := llm.Stage{Head: i == 0, First: first, End: first}, uint64(fraction*float64(devices[i].free))
			for s.End < layers && l.Memory(llm.Stage{Head: s.Head, First: first, End: s.End + 1}) <= limit {
				s.End++
			}
			if l.Memory(s) > limit || s.End == first && !s.Head {
				return nil
			}
			if stages, first = append(stages, s), s.End; first == layers {
				return stages
			}
		}
		return nil
	}
	best := fill(1)
	for low, high := 0.0, 1.0; best != nil && high-low > 1e-3; {
		if stages := fill((low + high) / 2); stages != nil {
			best, high = stages, (low+high)/2
		} else {
			low = (low + high) / 2
		}
	}
	return best
}

// onOneNode returns the stages for the fewest devices of one node that can hold the model, and those devices. A job
// gets the same memory on each of its devices.
func onOneNode(l layout, devices []device) (best []llm.Stage, chosen []device) {
	byNode := map[[32]byte][]device{}
	for _, d := range bySize(devices) {
		group := append(byNode[d.Node], d)
		byNode[d.Node] = group
		if len(group) < 2 || len(group) > maxStages || best != nil && len(group) >= len(best) {
			continue
		}
		if stages := partition(l, slices.Repeat([]device{d}, len(group))); len(stages) > 1 {
			best, chosen = stages, group[:len(stages)]
		}
	}
	return best, chosen
}

func bySize(devices []device) []device {
	return slices.SortedStableFunc(slices.Values(devices), func(a, b device) int { return cmp.Compare(b.free, a.free) })
}

// byTime sorts devices by the time that they would add to a token for each byte that they could hold. A device whose
// round trip is unknown comes last.
func byTime(l layout, devices []device) []device {
	weights := float64(l.Size(l.Whole())) / float64(l.Memory(l.Whole()))
	cost := func(d device) float64 {
		d.roundTrip = cmp.Or(d.roundTrip, time.Hour)
		return float64(d.tokenTime(uint64(weights*float64(d.free)))) / float64(d.free+1)
	}
	return slices.SortedStableFunc(slices.Values(devices), func(a, b device) int {
		return cmp.Compare(cost(a), cost(b))
	})
}

// acrossNodes returns the stages for near and fast devices that can hold the model together, and those devices.
func acrossNodes(l layout, devices []device) (stages []llm.Stage, chosen []device) {
	last := l.Whole().End
	oneLayer := l.Memory(llm.Stage{First: last - 1, End: last})
	for _, d := range slices.DeleteFunc(byTime(l, devices), func(d device) bool { return d.free < oneLayer }) {
		chosen = bySize(append(chosen, d))
		chosen = chosen[:min(len(chosen), maxStages)]
		if stages = partition(l, chosen); stages != nil {
			return stages, chosen[:len(stages)]
		}
	}
	return nil, nil
}

// expectedSpeed estimates the tokens per second of a single stream.
func expectedSpeed(l layout, stages []llm.Stage, devices []device) float64 {
	var token time.Duration
	for i, s := range stages {
		token += devices[i].tokenTime(l.Size(s))
	}
	return 1 / max(token, time.Microsecond).Seconds()
}

// layerCounts returns the number of layers in each stage, separated by commas.
func layerCounts(stages ...llm.Stage) string {
	var counts []string
	for _, s := range stages {
		counts = append(counts, fmt.Sprint(s.End-s.First))
	}
	return strings.Join(counts, ",")
}

// layersArg returns the argument that tells the chat module the stages of a model that is stored by layers.
func layersArg(stages ...llm.Stage) string { return "-layers=" + layerCounts(stages...) }
