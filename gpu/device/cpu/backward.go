package cpu

import "idlemesh/gpu/kernel"

// attentionBack computes the gradients for one KV head and for the query heads that share it.
func (o *call) attentionBack(kv int) {
	c := o.c
	heads, dim := int(c.N), int(c.K)
	group, width, rows := heads/int(c.L), int(c.L)*dim, int(c.Params[kernel.AttentionRows])
	queries := int(c.M) * heads * dim
	keys, values := floats(o.a)[queries+kv*dim:], floats(o.a)[queries+rows*width+kv*dim:]
	dKeys, dValues := floats(o.dst)[queries+kv*dim:], floats(o.dst)[queries+rows*width+kv*dim:]
	for t := range rows {
		clear(dKeys[t*width:][:dim])
		clear(dValues[t*width:][:dim])
	}
	s := o.getScratch()
	defer o.scratch.Put(s)
	s.a, s.b = grow(s.a, rows), grow(s.b, rows)
	scale := o.attentionScale()
	for h := range group {
		for i := range int(c.M) {
			if stopped(o.stop) {
				return
			}
			at := (i*heads + kv*group + h) * dim
			q, dy, dq := floats(o.a)[at:][:dim], floats(o.b)[at:][:dim], floats(o.dst)[at:][:dim]
			p := o.attentionWeights(s, q, keys, width, i)
			d := s.b[:len(p)]
			o.scores(d, dy, values, width, 1)
			projection := o.dot(p, d)
			clear(dq)
			for t, w := range p {
				ds := float32(scale * float32(w*float32(d[t]-projection)))
				o.axpy(dq, keys[t*width:][:dim], ds)
				o.axpy(dKeys[t*width:][:dim], q, ds)
				o.axpy(dValues[t*width:][:dim], dy, w)
			}
			canonAll(dq)
		}
	}
	for t := range rows {
		canonAll(dKeys[t*width:][:dim])
		canonAll(dValues[t*width:][:dim])
	}
}

func axpy(v, x []float32, by float32) {
	for j := range v {
		v[j] = fma(by, x[j], v[j])
	}
}

func canonAll(v []float32) {
	for j, x := range v {
		v[j] = canon(x)
	}
}

// attentionScale returns the factor applied to attention scores, which defaults to 1/sqrt(head dimension).
func (o *call) attentionScale() float32 {
	if o.c.Params[kernel.AttentionScale] == 0 {
		return 1 / sqrt(float32(o.c.K))
	}
	return o.param(kernel.AttentionScale)
}

// attentionWeights returns token i's softmax weights over the rows that it attends to. The result aliases s.a.
func (o *call) attentionWeights(s *scratch, q, keys []float32, width, i int) []float32 {
	seen := int(o.c.Params[kernel.AttentionRows])
	if o.c.Flags&kernel.Causal != 0 {
		seen = int(o.c.Params[kernel.AttentionPosition]) + i + 1
	}
	p := s.a[:seen]
	o.scores(p, q, keys, width, o.attentionScale())
	o.divide(p, o.exponentials(p))
	return p
}

// conv2dBackData computes the input gradient for one channel of one image.
func (o *call) conv2dBackData(i int) {
	c, w := o.c, o.c.Window()
	groups, n, k := int(max(c.L, 1)), int(c.N), int(c.K)
	channels, filters := k/groups, n/groups
	image, channel := i/k, i%k
	group := channel / channels
	pixels, taps := w.OutHigh*w.OutWide, w.Kernel[0]*w.Kernel[1]
	dst := frow(o.dst, i, w.High*w.Wide)
	clear(dst)
	// This loop order gives the summation order that the kernel specification requires: by filter, then by weight. It
	// does so because each filter weight contributes to an input element at most once.
	for f := group * filters; f < (group+1)*filters; f++ {
		dy := floats(o.a)[(image*n+f)*pixels:][:pixels]
		weights := floats(o.b)[(f*channels+channel%channels)*taps:][:taps]
		for tap, weight := range weights {
			if stopped(o.stop) {
				return
			}
			top, left := tap/w.Kernel[1]*w.Dilation[0]-w.Pad[0], tap%w.Kernel[1]*w.Dilation[1]-w.Pad[1]
			for place, g := range dy {
				y, x := place/w.OutWide*w.Stride[0]+top, place%w.OutWide*w.Stride[1]+left
				if y >= 0 && y < w.High && x >= 0 && x < w.Wide {
					dst[y*w.Wide+x] = fma(g, weight, dst[y*w.Wide+x])
				}
			}
		}
	}
	canonAll(dst)
}

// conv2dBackFilter computes the weight gradient for one channel of one filter.
func (o *call) conv2dBackFilter(i int) {
	c, w := o.c, o.c.Window()
	groups, n, k := int(max(c.L, 1)), int(c.N), int(c.K)
	channels := k / groups
	filter := i / channels
	channel := filter/(n/groups)*channels + i%channels
	pixels, taps := w.OutHigh*w.OutWide, w.Kernel[0]*w.Kernel[1]
	dst := frow(o.dst, i, taps)
	for tap := range dst {
		if stopped(o.stop) {
			return
		}
		dy, dx := tap/w.Kernel[1]*w.Dilation[0]-w.Pad[0], tap%w.Kernel[1]*w.Dilation[1]-w.Pad[1]
		sum := float32(0)
		for image := range int(c.M) {
			plane := floats(o.a)[(image*k+channel)*w.High*w.Wide:]
			for place, g := range floats(o.b)[(image*n+filter)*pixels:][:pixels] {
				y, x := place/w.OutWide*w.Stride[0]+dy, place%w.OutWide*w.Stride[1]+dx
				if y >= 0 && y < w.High && x >= 0 && x < w.Wide {
					sum = fma(g, plane[y*w.Wide+x], sum)
				}
			}
		}
		dst[tap] = canon(sum)
	}
}
