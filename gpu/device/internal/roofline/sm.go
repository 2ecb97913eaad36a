package roofline

import (
	"math"
	"strings"
)

// These are the parts of an SM that can limit a kernel.
const (
	issue     = iota // instructions of a warp
	float            // the units for float32 arithmetic
	logic            // the units for integer logic and comparisons
	special          // the units for special functions and conversions
	loadStore        // wavefronts
	tensor           // int8 multiply-adds
)

// A pipes holds an amount for each part of an SM.
type pipes [tensor + 1]float64

// A group is the mean work-group of a launch on one generation of SMs. Its times are in cycles.
type group struct {
	busy      float64 // time for which it occupies the SM's busiest pipe
	warm      float64 // time that it takes alone on an SM, if the L2 cache has all its data
	cold      float64 // the same time if the cache has none of its data
	imbalance float64 // see profile
	resident  float64 // work-groups that fit on an SM
}

// group estimates the times of the program's mean work-group on an SM, and how many such groups the SM's registers and
// shared memory hold at once.
func (p *program) group(sm smLimits, counted *profile) group {
	const registers, threads, registerUnit = 64 << 10, 256, 8
	ofThread := (p.Registers + registerUnit - 1) / registerUnit * registerUnit
	resident := min(sm.groups, registers/(threads*ofThread), sm.sharedBytes/max(1, p.SharedBytes+sm.reserved))
	g := group{imbalance: counted.Imbalance, resident: float64(resident)}
	for pipe, amount := range p.demand(sm, counted) {
		g.busy = max(g.busy, amount/sm.rates[pipe])
	}
	g.warm = p.timeAlone(counted, g.busy, l2Latency)
	g.cold = p.timeAlone(counted, g.busy, memoryLatency)
	return g
}

// demand returns the load that one work-group puts on each pipe of an SM, given the execution counts of its lines.
func (p *program) demand(sm smLimits, counted *profile) (d pipes) {
	isCounted := map[int]bool{}
	for i, n := range p.counts(func(line int) float64 { return counted.Lines[line].Executions }) {
		in := p.Code[i]
		d[issue] += n
		switch in.Opcode {
		case "FFMA", "FADD", "FMUL", "IMAD", "IDP":
			d[float] += n
		case "LOP3", "SHF", "SEL", "FSEL", "PRMT", "IADD3", "IADD", "ISETP", "FSETP", "IMNMX", "VIMNMX", "FMNMX", "LEA",
			"SGXT", "I2FP", "F2FP", "PLOP3", "MOV":
			d[logic] += n
		case "MUFU", "I2F", "F2I", "F2F", "FRND":
			d[special] += n
		case "SHFL", "LDL", "STL":
			d[loadStore] += n
		case "IMMA":
			d[tensor] += n * in.MultiplyAdds()
		case "HMMA":
			d[tensor] += n * in.MultiplyAdds() * sm.halfCost
		}
		// The assembler merges adjacent accesses into one wide instruction, so only the line that kept an instruction
		// is counted. A wavefront serves 64 bits for each lane, so a 128-bit access takes at least two.
		if isAccess(in.Opcode) && !isCounted[in.Line] {
			l := counted.Lines[in.Line]
			isCounted[in.Line] = true
			if strings.Contains(in.Text, ".128") {
				l.Wavefronts = max(l.Wavefronts, 2*l.Executions)
			}
			d[loadStore] += l.Wavefronts
		}
	}
	return d
}

// cycles returns the time of the SM that gets the most work-groups, and the part of it in which that SM is busy. The
// last argument is the share of loads from the L2 cache that miss it.
func (g group) cycles(groups, sms, missRate float64) (all, busy float64) {
	alone := g.warm + missRate*(g.cold-g.warm)
	each := math.Ceil(groups / sms)
	// This is mean value analysis of a closed queue, in which each resident work-group either waits or wants the SM.
	var throughput, queue float64
	for n := 1.0; n <= min(each, g.resident); n++ {
		response := g.busy * (1 + queue)
		throughput = n / (alone - g.busy + response)
		queue = throughput * response
	}
	return max(each/throughput, alone*g.imbalance), each * g.busy
}
