package cpu

import (
	"idlemesh/gpu/kernel"
)

func (o *call) getRows(i int) {
	n, id := int(o.c.N), ints(o.b)[i]
	dst := row(o.dst, i, n)
	if id >= 0 && uint32(id) < o.c.K && o.c.A.Type == kernel.Q8 {
		words := kernel.Q8.BlockWords()
		dequantizeQ8(floats(dst), row(o.a, int(id), n/kernel.Block*words))
		return
	}
	if f := o.c.A.Type.Format(); id >= 0 && uint32(id) < o.c.K && f.Elements > 0 {
		v := floats(dst)
		o.c.A.Type.Expand(v, asBytes(o.a)[f.Size(int(id)*n):])
		for j := range v {
			v[j] = canon(v[j])
		}
		return
	}
	if id >= 0 && uint32(id) < o.c.K {
		copy(dst, row(o.a, int(id), n))
		return
	}
	for j := range dst {
		dst[j] = 0x7fc00000
	}
}

func (o *call) kvAppend() {
	at := int(o.c.Params[kernel.KVRow]) * int(o.c.N)
	n := int(o.c.M) * int(o.c.N)
	copy(o.dst[at:], o.a[:n])
	copy(o.d[at:], o.b[:n])
}

// rope applies the rotary position embedding to all heads of token i together, because they share the same angles.
func (o *call) rope(i int) {
	c := o.c
	heads, dim, rotaryDim := int(c.N), int(c.K), int(c.L)
	if rotaryDim == 0 {
		rotaryDim = dim
	}
	freq := floats(o.b)[:rotaryDim/2]
	pairStride, pairOffset := 2, 1
	if c.Flags&kernel.Halves != 0 {
		pairStride, pairOffset = 1, rotaryDim/2
	}
	dst, a := row(o.dst, i, heads*dim), row(o.a, i, heads*dim)
	copy(dst, a)
	out := floats(dst)
	var x, y, cos, sin [64]float32
	for first := 0; first < len(freq); first += len(x) {
		n := min(len(x), len(freq)-first)
		position := float64(uint64(c.Params[kernel.RoPEPosition]) + uint64(i))
		for p := o.sincosSIMD(sin[:], cos[:], freq[first:][:n], position); p < n; p++ {
			sin[p], cos[p] = sincos(float64(position * float64(freq[first+p])))
		}
		if c.Flags&kernel.Back != 0 {
			o.combineWith(kernel.Times, sin[:n], sin[:n], -1)
		}
		for at := first * pairStride; at < len(out); at += dim {
			if pairStride == 1 {
				o.rotate(out[at:][:n], out[at+pairOffset:][:n], cos[:n], sin[:n])
				continue
			}
			for p := range n {
				x[p], y[p] = out[at+p*pairStride], out[at+p*pairStride+pairOffset]
			}
			o.rotate(x[:n], y[:n], cos[:n], sin[:n])
			for p := range n {
				out[at+p*pairStride], out[at+p*pairStride+pairOffset] = x[p], y[p]
			}
		}
	}
}

// rotate rotates each pair (x[p], y[p]) by the angle with the given cosine and sine.
func rotate(x, y, cos, sin []float32) {
	for p := range x {
		x[p], y[p] = canon(fma(x[p], cos[p], -float32(y[p]*sin[p]))), canon(fma(x[p], sin[p], float32(y[p]*cos[p])))
	}
}

// scores sets e[t] to scale times the dot product of q and key t.
func scores(e, q, keys []float32, width int, scale float32) {
	for t := range e {
		e[t] = float32(scale * dot(q, keys[t*width:][:len(q)]))
	}
}

// weightedSum sets dst to the sum of weight[t] times value row t, accumulating blockK rows at a time.
func weightedSum(dst, weight, values []float32, width int) {
	part := make([]float32, len(dst))
	clear(dst)
	for t, w := range weight {
		v := values[t*width:][:len(part)]
		for j := range part {
			part[j] = fma(w, v[j], part[j])
		}
		if t%blockK == blockK-1 || t == len(weight)-1 {
			for j := range part {
				dst[j] += part[j]
			}
			clear(part)
		}
	}
}

// rotary rotates one head of one token.
func (o *call) rotary(i int) {
	const run = 64
	width, positions := int(o.c.L), int(o.c.N)
	half, position := width/2, i/int(o.c.K)%positions
	dst, a, sin := frow(o.dst, i, width), frow(o.a, i, width), frow(o.b, positions+position, width)
	o.mul(dst[:half], a[half:], sin[:half])
	o.mul(dst[half:], a[:half], sin[half:])
	cos := frow(o.b, position, width)
	var products [run]float32
	for at := 0; at < width; at += run {
		end := min(at+run, width)
		o.mul(products[:end-at], a[at:end], cos[at:end])
		o.add(dst[at:end], dst[at:end], products[:end-at])
	}
}
