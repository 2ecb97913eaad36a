package roofline

import (
	"fmt"
	"strings"

	"idlemesh/gpu/device/internal/sass"
)

// timeAlone returns the cycles that a work-group takes on an otherwise idle SM, given the cycles of its busiest pipe
// and the latency of a load that misses the L1 cache. Its warps hide each other's short waits. They do not hide those
// for global memory, because they all reach their loads at about the same time.
func (p *program) timeAlone(counted *profile, busy, latency float64) float64 {
	counts := p.counts(func(line int) float64 { return counted.Lines[line].InSequence })
	times := make([]float64, len(counts))
	for i, in := range p.Code {
		times[i] = counts[i] * float64(max(1, in.Stall))
	}
	ofWarp := addWaits(p.Code, counts, times, func(sass.Instruction) float64 { return nearLatency })
	for i := range times {
		times[i] *= max(1, busy/ofWarp)
	}
	return addWaits(p.Code, counts, times, func(in sass.Instruction) float64 {
		if in.Opcode == "LDGDEPBAR" { // It stands for the asynchronous copies before it.
			return latency
		}
		if l := counted.Lines[in.Line]; in.Opcode == "LDG" && l.Executions > 0 {
			// A line that misses in any warp delays the work-group.
			return latency * min(1, l.Misses/l.InSequence)
		}
		return 0
	})
}

// addWaits adds to each instruction's time the cycles that it stalls on scoreboards, and returns the total time.
func addWaits(code []sass.Instruction, counts, times []float64, latency func(sass.Instruction) float64) (sum float64) {
	w := walk{code: code, counts: counts, times: times, latency: latency, waits: make([]float64, len(code))}
	w.run(0, len(code), true)
	for i := range times {
		times[i] += w.waits[i]
		sum += times[i]
	}
	return sum
}

// A walk follows the code in its order. Each step stands for all executions of an instruction.
type walk struct {
	code                 []sass.Instruction
	counts, times, waits []float64
	latency              func(sass.Instruction) float64

	clock   float64
	pending [sass.NoScoreboard][]request
}

// A request is an instruction whose result has not been waited for.
type request struct{ issued, count, latency float64 }

// run walks some instructions. It repeats each loop, so that a load meets a wait in the next trip.
func (w *walk) run(from, to int, repeatsLoops bool) {
	for i := from; i < to; i++ {
		in := w.code[i]
		if w.counts[i] == 0 {
			continue
		}
		for board := range w.pending {
			if in.WaitsFor>>board&1 != 0 {
				w.wait(i, board, 0)
			}
		}
		if in.Opcode == "DEPBAR" {
			var board, spared int
			_, operands, _ := strings.Cut(in.Text, " SB")
			_, _ = fmt.Sscanf(operands, "%d, %v", &board, &spared) // A missing operand is zero.
			w.wait(i, board, spared)
		}
		w.clock += w.times[i]
		if in.Sets != sass.NoScoreboard {
			w.pending[in.Sets] = append(w.pending[in.Sets], request{w.clock, w.counts[i], w.latency(in)})
		}
		if repeatsLoops && 0 <= in.Target && in.Target < i {
			w.run(in.Target, i, false)
		}
	}
}

// wait makes instruction i wait for the outstanding requests on a scoreboard, except for the latest spared ones.
func (w *walk) wait(i, board, spared int) {
	due := max(0, len(w.pending[board])-spared)
	var longest float64
	for _, r := range w.pending[board][:due] {
		longest = max(longest, r.issued+min(r.count, w.counts[i])*r.latency-w.clock)
	}
	w.pending[board] = w.pending[board][due:]
	w.waits[i] = max(w.waits[i], longest)
	w.clock += longest
}
