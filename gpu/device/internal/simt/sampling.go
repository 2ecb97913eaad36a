package simt

import (
	"math"
	"math/bits"

	"idlemesh/gpu/kernel"
)

// sample gives each row room for its padded sort keys, or only for the flag of sample_select if it is greedy.
func (p *Plan) sample() {
	var logLen uint32
	if math.Float32frombits(p.c.Params[kernel.SampleTemperature]) > 0 {
		logLen = uint32(bits.Len32(p.c.N - 1))
	}
	m := uint64(p.c.M)
	for from, most := uint64(0), batchSize(m, 8<<logLen); from < m; from += most {
		rows := min(most, m-from)
		p.batched(rows*8<<logLen, [6]uint32{uint32(from), logLen},
			stage{kernel: "sample_select", groups: rows}, stage{kernel: "sample", groups: rows})
	}
}

// logLocalSort returns log2 of the number of keys that one work-group sorts in local memory.
func (p *Plan) logLocalSort() uint32 { return uint32(bits.Len32(p.GroupSize)) }

// topK sorts as many rows at a time as fit in scratch memory.
func (p *Plan) topK() {
	logLen := max(p.logLocalSort(), uint32(bits.Len32(p.c.N-1)))
	m, most := uint64(p.c.M), batchSize(uint64(p.c.M), uint64(8)<<logLen)
	p.needScratch(most * 8 << logLen)
	for from := uint64(0); from < m; from += most {
		rows := min(most, m-from)
		q := [5]uint32{uint32(from), uint32(rows), logLen, 1, p.logLocalSort()}
		p.threads("ranks", rows<<logLen, q[:]...)
		p.sort(rows, q)
		p.threads("topk", rows*uint64(p.c.K), q[:]...)
	}
}

func (p *Plan) sort(rows uint64, q [5]uint32) {
	logLen, logLocalSort := q[2], p.logLocalSort()
	groups := rows << (logLen - logLocalSort)
	p.run("sort_near", groups, q[:]...)
	for run := logLocalSort + 1; run <= logLen; run++ {
		q[3] = run
		for q[4] = run - 1; q[4] >= logLocalSort; q[4]-- {
			p.threads("sort_far", rows<<(logLen-1), q[:]...)
		}
		q[4] = run
		p.run("sort_near", groups, q[:]...)
	}
}
