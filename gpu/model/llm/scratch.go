package llm

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"math"
	"slices"

	"idlemesh/gpu/kernel"
)

// scratch has the buffers that are not weights.
type scratch struct {
	x, xb, q, k, v, h, h2, logits, ids, keys, values, bytes, low kernel.Buffer
	added                                                        kernel.Buffer // to x, once it is normalised

	freq, windowFreq kernel.Buffer
	gain, rootOfDim  kernel.Buffer    // multiply queries and embeddings, where there are such
	cap              [3]kernel.Buffer // cap·tanh(v/cap) is sigmoid(v·first)·second + third
}

// mostBatch is how many tokens of a prompt share one reading of the weights.
const mostBatch = 264

// rowsFor returns the rows of a cache for so many steps.
func (c Config) rowsFor(steps int) int {
	if steps > 0 {
		return min(steps, c.Context)
	}
	return c.Context
}

// newModel returns a model whose weights are yet to come. Texts are those of a Batch, which has
// the cache then; else zero.
func newModel(dev Device, c Config, d design, steps, texts int) (m *Model, err error) {
	m = &Model{Config: c, design: d, dev: dev, rows: c.rowsFor(steps)}
	heads := m.Heads * m.Head
	// No command may cost more than a list.
	widest := max(3*m.Dim*max(m.Hidden, heads), m.rows*m.Heads*(4*m.Head+40))
	m.batch = max(1, texts, min(mostBatch, m.rows, kernel.MaxFLOP/widest))
	room := func(words int) (b kernel.Buffer) {
		if err == nil {
			b, err = dev.Alloc(4 * uint64(max(1, words)))
		}
		return b
	}
	n, cache := m.batch, m.Layers*m.rows*m.width()
	if texts > 0 {
		cache = 0
	}
	m.buf = scratch{x: room(n * m.Dim), added: room(n * m.Dim), xb: room(n * max(m.Dim, heads)),
		q: room(n * heads), k: room(n * m.width()), v: room(n * m.width()), h: room(n * m.Hidden), h2: room(n * m.Hidden),
		logits: room(max(1, texts) * m.Vocab), ids: room(n), keys: room(cache), values: room(cache)}
	if m.Group > 0 {
		m.buf.bytes = room(n * max(m.Dim, m.Hidden, heads) / kernel.Block * kernel.Q8.BlockWords())
	}
	if err = cmp.Or(err, m.putConstants()); err != nil {
		return nil, fmt.Errorf("model: %w", err)
	}
	return m, nil
}

func (m *Model) putConstants() (err error) {
	put := func(times int, v ...float32) kernel.Buffer {
		p, _ := binary.Append(nil, binary.LittleEndian, v) // which takes any []float32
		o, failed := m.put(slices.Repeat(p, times))
		err = cmp.Or(err, failed)
		return o.Buffer
	}
	b, r := &m.buf, m.rope
	b.freq = put(1, r.frequencies(m.Head, m.Base)...)
	if b.windowFreq = b.freq; m.windowBase != 0 {
		b.windowFreq = put(1, rope{rest: r.rest}.frequencies(m.Head, m.windowBase)...)
	}
	if g := float32(r.gain * r.gain); g != 0 && g != 1 { // queries take that of keys too
		b.gain = put(1, append(slices.Repeat([]float32{g}, m.Head-r.rest), slices.Repeat([]float32{1}, r.rest)...)...)
	}
	if m.gemma {
		b.rootOfDim = put(m.Dim, float32(math.Sqrt(float64(m.Dim))))
	}
	if c := float32(m.logitCap); c != 0 {
		b.cap = [3]kernel.Buffer{put(m.Vocab, 2/c), put(m.Vocab, 2*c), put(m.Vocab, -c)}
	}
	return err
}
