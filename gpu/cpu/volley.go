package cpu

import "idlemesh/gpu/kernel"

// A volley is commands that run side by side: products of one row that are worth several threads, of
// which a model that writes one token after another has some in turn. Each alone would be over
// before memory has got into its stride. Or the draws of several texts, none of which can be divided.
type volley struct {
	calls   [4]call
	gathers bool
	n, all  int    // calls that have said how many blocks they have, and the sum
	blocks  [4]int // of each call
	do      [4]func(o *call, b int)
	ready   [4][]float32 // what each call has made of its A
}

// room returns n words that stay the running call's until its blocks are done.
func (v *volley) room(n int) []float32 {
	i := pick(v.gathers, v.n, 0)
	v.ready[i] = room(v.ready[i], n)
	return v.ready[i]
}

// count returns how many of the first commands can run side by side.
func (v *volley) count(cmds []kernel.Command) int {
	most := min(len(cmds), len(v.calls))
	for n := range most {
		c := &cmds[n]
		product := c.Op <= kernel.GemmGGUF // these call blocks once; a convolution has steps that wait for each other
		if worth := c.Op == kernel.Sample || product && uint64(c.N)*uint64(c.K) > grain; !worth || c.M != 1 || c.L > 1 {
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

// writes reports whether a writes to a buffer that b uses.
func writes(a, b *kernel.Command) bool {
	d := a.Dst.Buffer
	apart := a.Op == kernel.Sample && b.Op == kernel.Sample && a.Dst.Offset != b.Dst.Offset // a word each
	return d == b.Dst.Buffer && !apart || d == b.A.Buffer || d == b.B.Buffer || d == b.C.Buffer
}

// run carries out the commands that the first n calls are bound to.
func (v *volley) run(n int) error {
	if n == 1 {
		return v.calls[0].run()
	}
	v.n, v.all, v.gathers = 0, 0, true
	var err error
	for i := 0; i < n && err == nil; i++ {
		err = v.calls[i].run()
	}
	v.gathers = false // after an error too: the volley is used again
	if err == nil {
		v.calls[0].blocks(v.all, (*call).volleyed)
	}
	return err
}

// add takes note of a call's blocks.
func (v *volley) add(n int, do func(o *call, b int)) {
	v.blocks[v.n], v.do[v.n] = n, do
	v.n, v.all = v.n+1, v.all+n
}

// volleyed does a block of the whole volley.
func (o *call) volleyed(b int) {
	v, i := o.volley, 0
	for ; b >= v.blocks[i]; i++ {
		b -= v.blocks[i]
	}
	v.do[i](&v.calls[i], b)
}
