package cpu

import (
	"golang.org/x/sys/cpu"

	"idlemesh/gpu/kernel"
)

//go:generate go run -C asm . -out ../vector_amd64.s -stubs ../vector_amd64.go -pkg cpu

// hasVectors says whether this processor runs the kernels of vector_amd64.s. They take
// the steps of the plain Go for several sums at once, and so make the same bits.
func hasVectors() bool { return cpu.X86.HasAVX2 && cpu.X86.HasFMA }

// hasVNNI says whether it runs those that sum products of bytes in one instruction.
func hasVNNI() bool { return hasAVX512() && cpu.X86.HasAVX512VNNI }

// hasAVX512 says whether it runs the others for vectors of 512 bits.
func hasAVX512() bool {
	x := &cpu.X86
	return hasVectors() && x.HasAVX512F && x.HasAVX512BW && x.HasAVX512DQ && x.HasAVX512VL && x.HasBMI2
}

const (
	// low rows of wide columns are summed in registers.
	low, wide = 6, 16
	// packedRows of A stay in the second cache while a panel of B is in the first.
	packedRows = 32 * low
	// A task takes at most taskColumns of a product, so that what it packs of B stays
	// in the last cache.
	taskRows, taskColumns = 8 * packedRows, 1024
)

// tasks cuts l products of several rows. A task packs what it needs of both matrices,
// so it is worth most if it is large and high; but there are to be several for each
// thread, which may be slowed down by others.
func (o *call) tasks(m, n, k, l int) grid {
	down, across := pieces(m, taskRows), pieces(n, taskColumns)
	if work := float64(m) * float64(n) * float64(k); work > 4*grain {
		want := o.threads
		if work > 1<<27 {
			want *= 2
		}
		for down*across*l < want && (m/down > 2*packedRows || n/across > 4*wide) {
			if n/across > 256 || m/down <= packedRows {
				across *= 2
			} else {
				down *= 2
			}
		}
		if o.threads > 1 && down*across*l%o.threads != 0 && m/down > low {
			down = pieces(down, o.threads) * o.threads
		}
	}
	g := grid{high: pieces(pieces(m, down), low) * low, broad: pieces(pieces(n, across), wide) * wide}
	g.down, g.across = pieces(m, g.high), pieces(n, g.broad)
	return g
}

// task computes one part. The sums grow in Dst itself, unless what is there is still to
// be read.
func (o *call) task(i int) {
	p, r0, r1, c0, c1 := o.part(i)
	s := o.borrow()
	defer o.scratch.Put(s)
	sums := matrix{v: p.dst.v[r0*p.dst.down+c0:], down: p.dst.down, right: 1}
	if p.beta != 0 {
		s.sums = room(s.sums, (r1-r0)*(c1-c0))
		sums = matrix{v: s.sums, down: c1 - c0, right: 1}
	}
	steps := min(p.k, depth)
	s.a = room(s.a, pieces(min(r1-r0, packedRows), low)*low*steps)
	s.b = room(s.b, pieces(c1-c0, wide)*wide*steps)
	for k0 := 0; k0 < p.k; k0 += depth {
		steps = min(depth, p.k-k0)
		packColumns(s.b, p.b, k0, steps, c0, c1)
		for r := r0; r < r1; r += packedRows {
			if stopped(o.stop) {
				return
			}
			high := min(packedRows, r1-r)
			packRows(s.a, p.a, r, r+high, k0, steps)
			o.panels(s, matrix{v: sums.v[(r-r0)*sums.down:], down: sums.down, right: 1}, high, c1-c0, steps, k0 == 0)
		}
	}
	if p.plain() {
		return
	}
	for i := range r1 - r0 {
		p.keep(r0+i, c0, sums.v[i*sums.down:][:c1-c0])
	}
}

// plain says that the sums are the result.
func (p *product) plain() bool { return p.alpha == 1 && p.beta == 0 && len(p.bias) == 0 && p.act == 0 }

// panels adds the chains of the packed steps to rows × columns of sums, or to zero.
func (o *call) panels(s *scratch, sums matrix, rows, columns, steps int, first bool) {
	broad := wide
	for j := 0; j < columns; j += broad {
		i := 0
		if broad = wide; o.avx512 && columns-j >= 2*wide {
			broad = 2 * wide
			for ; rows-i >= 2*low; i += 2 * low {
				to, from, stride := s.place(sums, i, j, first)
				gemm12x32(steps, &s.a[i*steps], &s.b[j*steps], from, stride, to, sums.down)
			}
		}
		for ; i < rows; i += low {
			for x := j; x < min(columns, j+broad); x += wide {
				s.panel(sums, i, x, min(low, rows-i), min(wide, columns-x), steps, first)
			}
		}
	}
}

// place returns where sums from row i and column j on go, and what they were.
func (s *scratch) place(sums matrix, i, j int, first bool) (to, from *float32, stride int) {
	to = &sums.v[i*sums.down+j]
	if first {
		return to, &s.zero[0], 0
	}
	return to, to, sums.down
}

// panel does at most low × wide.
func (s *scratch) panel(sums matrix, i, j, h, w, steps int, first bool) {
	a, b := &s.a[i*steps], &s.b[j*steps]
	if h < low || w < wide {
		s.corner(steps, a, b, matrix{v: sums.v[i*sums.down+j:], down: sums.down, right: 1}, h, w, first)
		return
	}
	to, from, stride := s.place(sums, i, j, first)
	gemm6x16(steps, a, b, from, stride, to, sums.down)
}

// corner does less than low × wide.
func (s *scratch) corner(steps int, a, b *float32, sums matrix, h, w int, first bool) {
	clear(s.edge[:])
	for x := range h {
		if !first {
			copy(s.edge[x*wide:][:w], sums.v[x*sums.down:])
		}
	}
	gemm6x16(steps, a, b, &s.edge[0], wide, &s.edge[0], wide)
	for x := range h {
		copy(sums.v[x*sums.down:], s.edge[x*wide:][:w])
	}
}

// packColumns lays out each wide columns of b step by step, and zeros where they end.
func packColumns(to []float32, b matrix, k0, steps, c0, c1 int) {
	for j := c0; j < c1; j += wide {
		panel := to[(j-c0)*steps:][:wide*steps]
		from, done := b.v[k0*b.down+j*b.right:], 0
		switch w := min(wide, c1-j); {
		case w < wide:
			packEdge(panel, from, wide, w, b.down, b.right)
			continue
		case b.right == 1:
			move16(steps, &from[0], b.down, &panel[0])
			done = steps
		case steps >= 4:
			done = steps &^ 3
			pack16(done, &from[0], b.right, &panel[0])
		}
		if done < steps {
			packEdge(panel[done*wide:], from[done*b.down:], wide, wide, b.down, b.right)
		}
	}
}

// packRows lays out each low rows of a step by step, and zeros where they end.
func packRows(to []float32, a matrix, r0, r1, k0, steps int) {
	for i := r0; i < r1; i += low {
		panel := to[(i-r0)*steps:][:low*steps]
		from := a.v[i*a.down+k0*a.right:]
		switch h := min(low, r1-i); {
		case h < low:
			packEdge(panel, from, low, h, a.right, a.down)
		case a.down == 1:
			for k := range steps {
				*(*[low]float32)(panel[k*low:]) = *(*[low]float32)(from[k*a.right:])
			}
		default:
			done := steps &^ 3
			if done > 0 {
				pack6x4(done, &from[0], a.down, &panel[0])
			}
			packEdge(panel[done*low:], from[min(done, len(from)):], low, low, a.right, a.down)
		}
	}
}

// packEdge packs n of size lines, which are right apart and go down by steps.
func packEdge(panel, from []float32, size, n, down, right int) {
	for k := range len(panel) / size {
		q := panel[k*size:][:size]
		for x := range q[:n] {
			q[x] = from[k*down+x*right]
		}
		clear(q[n:])
	}
}

// keep is store, eight at a time.
func (p *product) keep(i, j int, sums []float32) {
	n := len(sums) &^ 7
	if n > 0 {
		dst := p.dst.v[i*p.dst.down+j:]
		if p.alpha != 1 {
			times8(n, &sums[0], p.alpha)
		}
		if p.beta != 0 {
			fused8(n, &sums[0], &dst[0], p.beta)
		}
		if len(p.bias) != 0 {
			add8(n, &sums[0], &sums[0], &p.bias[j])
		}
		activations(p.act)(n, &dst[0], &sums[0])
	}
	if n < len(sums) {
		p.store(i, j+n, sums[n:])
	}
}

func activations(act uint16) func(n int, dst, src *float32) {
	switch act {
	case kernel.ReLU:
		return relu8
	case kernel.GELU:
		return gelu8
	case kernel.SiLU:
		return silu8
	}
	return canon8
}
