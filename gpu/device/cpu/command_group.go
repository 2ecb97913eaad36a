package cpu

import "idlemesh/gpu/kernel"

// A commandGroup runs up to four consecutive, independent commands in parallel. It groups large single-row matmuls,
// which are common in token decoding, because each alone is too short to saturate memory bandwidth. It also groups
// the Sample commands of several sequences, because a single Sample command cannot be parallelized.
type commandGroup struct {
	calls          [maxStages]call
	collecting     bool
	n, totalBlocks int    // number of registered calls, and their total block count
	blocks         [4]int // block count of each call
	do             [4]func(o *call, b int)
	packedA        [4][]float32 // each call's packed or quantized copy of A
	pipeline       pipeline
	checker        kernel.Checker
}

// buffer returns n scratch words that belong to the current call until its blocks have finished.
func (v *commandGroup) buffer(n int) []float32 {
	i := pick(v.collecting, v.n, 0)
	v.packedA[i] = grow(v.packedA[i], n)
	return v.packedA[i]
}

// count returns how many commands at the start of cmds can run in parallel.
func (v *commandGroup) count(cmds []kernel.Command) int {
	most := min(len(cmds), len(v.blocks))
	for n := range most {
		c := &cmds[n]
		// Only kernels that consist of a single parallel loop can run alongside other commands. Matmuls qualify, but
		// a convolution has several phases that depend on each other.
		isMatmul := c.Op <= kernel.GemmGGUF
		if worth := c.Op == kernel.Sample || isMatmul && uint64(c.N)*uint64(c.K) > grain; !worth ||
			c.M != 1 || c.L > 1 {
			return max(n, 1)
		}
		for i := range n {
			if writes(&cmds[i], c) || writes(c, &cmds[i]) {
				return n
			}
		}
	}
	return most
}

// writes reports whether command a writes to a buffer that command b uses.
func writes(a, b *kernel.Command) bool {
	d := a.Dst.Buffer
	// A Sample command writes only one word, so two of them with different offsets cannot conflict.
	disjoint := a.Op == kernel.Sample && b.Op == kernel.Sample && a.Dst.Offset != b.Dst.Offset
	return d == b.Dst.Buffer && !disjoint || d == b.A.Buffer || d == b.B.Buffer || d == b.C.Buffer
}

// run executes the commands that are bound to the first n calls.
func (v *commandGroup) run(n int) error {
	if n == 1 {
		return v.calls[0].run()
	}
	v.n, v.totalBlocks, v.collecting = 0, 0, true
	var err error
	for i := 0; i < n && err == nil; i++ {
		err = v.calls[i].run()
	}
	v.collecting = false // Reset this after an error too, because the group is reused.
	if err == nil {
		v.calls[0].forBlocks(v.totalBlocks, (*call).runGroupBlock)
	}
	return err
}

// add registers the n blocks of the next call.
func (v *commandGroup) add(n int, do func(o *call, b int)) {
	v.blocks[v.n], v.do[v.n] = n, do
	v.n, v.totalBlocks = v.n+1, v.totalBlocks+n
}

// runGroupBlock runs block b, where blocks are numbered across all calls of the group.
func (o *call) runGroupBlock(b int) {
	v, i := o.group, 0
	for ; b >= v.blocks[i]; i++ {
		b -= v.blocks[i]
	}
	v.do[i](&v.calls[i], b)
}
