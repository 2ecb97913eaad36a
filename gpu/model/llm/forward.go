package llm

import (
	"encoding/binary"
	"errors"
	"math"

	"idlemesh/gpu/kernel"
)

// ErrFull is returned when the cache has no row for another token.
var ErrFull = errors.New("the model's context is full")

// A Choice says how the next token is chosen.
type Choice struct {
	// Temperature 0 takes the likeliest token; 1 draws by the model's own odds.
	Temperature float32
	// TopP draws only from the likeliest tokens that have this share together. Zero
	// means all.
	TopP float32
	// Seed gives the same tokens for the same prompt.
	Seed uint64
}

// Next feeds tokens to the model and returns the one that it chooses to follow.
func (m *Model) Next(tokens []int32, how Choice) (int32, error) {
	for len(tokens) > m.batch {
		if err := m.feed(tokens[:m.batch]); err != nil {
			return 0, err
		}
		tokens = tokens[m.batch:]
	}
	if len(tokens) == 1 && m.single != nil && len(m.cmds) == 0 {
		return m.again(tokens[0], how)
	}
	if err := m.feed(tokens); err != nil {
		return 0, err
	}
	m.choose(how)
	if len(tokens) == 1 {
		m.remember()
	}
	if err := m.submit(); err != nil {
		return 0, err
	}
	return m.chosen()
}

// feed takes tokens, at most a batch, through all layers, and leaves the last in the first row of x.
// The commands are left unsubmitted, so that choose joins them.
func (m *Model) feed(tokens []int32) error {
	if len(tokens) == 0 || m.pos+len(tokens) > m.rows {
		return ErrFull
	}
	if err := m.submit(); err != nil {
		return err
	}
	if err := m.embed(tokens); err != nil {
		return err
	}
	n := uint32(len(tokens))
	for l := range m.layers {
		m.project(l, n, Run{Tokens: tokens, Position: m.pos})
		m.add(kernel.Command{Op: kernel.KVAppend, M: n, N: u(m.width()), K: u(m.rows), Params: [10]uint32{u(m.pos)},
			Dst: m.cache(m.buf.keys, l), A: at(m.buf.k, 0), B: at(m.buf.v, 0), C: m.cache(m.buf.values, l)})
		first := uint32(0)
		if l == len(m.layers)-1 && n > 1 { // no layer follows that would look at the others
			first = n - 1
			m.add(kernel.Command{Op: kernel.Copy, M: 1, N: u(m.Dim), Dst: at(m.buf.x, 0), A: at(m.buf.x, uint64(4*m.Dim)*uint64(first))})
		}
		m.attend(l, first, n-first)
		m.transform(&m.layers[l], n-first)
	}
	m.pos += len(tokens)
	return nil
}

// embed sets a row of x for each token.
func (m *Model) embed(tokens []int32) error {
	n := u(len(tokens))
	m.add(kernel.Command{Op: kernel.GetRows, M: n, N: u(m.Dim), K: u(m.Vocab),
		Dst: at(m.buf.x, 0), A: m.embedding, B: integers(m.buf.ids)})
	m.byRow(kernel.Mul, m.buf.x, m.buf.rootOfDim, n, m.Dim)
	return write(m.dev, m.buf.ids, tokens)
}

func write[T int32 | float32](dev Device, b kernel.Buffer, v []T) error {
	p, _ := binary.Append(nil, binary.LittleEndian, v) // which takes both
	return dev.Write(b, 0, p)
}

// cache returns layer l's part of the keys or values.
func (m *Model) cache(b kernel.Buffer, l int) kernel.Operand {
	return at(b, uint64(4*l*m.rows*m.width()))
}

// project makes the queries, keys and values of layer l for the n tokens of runs.
func (m *Model) project(l int, n uint32, runs ...Run) {
	b, w, freq := &m.buf, &m.layers[l], m.buf.freq
	if m.windowOf(l) > 0 {
		freq = b.windowFreq
	}
	m.normalise(b.xb, b.x, w.normAtt, n, u(m.Dim))
	m.linear(b.xb, n, false, to{b.q, &w.q}, to{b.k, &w.k}, to{b.v, &w.v})
	if w.normQ != (kernel.Operand{}) {
		m.normalise(b.q, b.q, w.normQ, n*u(m.Heads), u(m.Head))
	}
	m.turn(b.q, freq, m.Heads, runs)
	if w.normK != (kernel.Operand{}) {
		m.normalise(b.k, b.k, w.normK, n*u(m.KVHeads), u(m.Head))
	}
	m.turn(b.k, freq, m.KVHeads, runs)
	m.byRow(kernel.Mul, b.q, b.gain, n*u(m.Heads), m.Head)
}

// attend adds to x what layer l's attention finds for n queries from first on.
func (m *Model) attend(l int, first, n uint32) {
	b, w, c := &m.buf, &m.layers[l], m.attention(l, u(m.pos)+first, n)
	c.Dst, c.A, c.B, c.C = at(b.xb, 0), rowOf(b.q, int(first), m.Heads*m.Head), m.cache(b.keys, l), m.cache(b.values, l)
	m.add(c)
	m.residual(b.xb, n, &w.o, w.afterAtt)
}

// attention is layer l's command for n tokens from a position on, without operands.
func (m *Model) attention(l int, pos, n uint32) kernel.Command {
	return kernel.Command{Op: kernel.Attention, Flags: kernel.Causal, M: n, N: u(m.Heads), K: u(m.Head), L: u(m.KVHeads),
		Params: [10]uint32{pos, pos + n, math.Float32bits(float32(m.scale)), u(m.windowOf(l)), math.Float32bits(float32(m.scoreCap))}}
}

// residual adds n rows of src times w to x, normalised if there is a norm.
func (m *Model) residual(src kernel.Buffer, n uint32, w *matrix, norm kernel.Operand) {
	b := &m.buf
	if norm == (kernel.Operand{}) {
		m.linear(src, n, true, to{b.x, w})
		return
	}
	m.linear(src, n, false, to{b.added, w})
	m.normalise(b.added, b.added, norm, n, u(m.Dim))
	m.add(kernel.Command{Op: kernel.Add, M: n, N: u(m.Dim), Dst: at(b.x, 0), A: at(b.x, 0), B: at(b.added, 0)})
}

// turn rotates the heads of runs by their positions.
func (m *Model) turn(b, freq kernel.Buffer, heads int, runs []Run) {
	c := kernel.Command{Op: kernel.RoPE, N: u(heads), K: u(m.Head), L: u(m.Head - m.rope.rest), B: at(freq, 0)}
	if m.Halves {
		c.Flags = kernel.Halves
	}
	row := 0
	for _, r := range runs {
		c.A = rowOf(b, row, heads*m.Head)
		c.Dst, c.M, c.Params[0] = c.A, u(len(r.Tokens)), u(r.Position)
		m.add(c)
		row += len(r.Tokens)
	}
}

// transform adds to x what a layer's feed-forward part makes of it.
func (m *Model) transform(w *layer, n uint32) {
	b, gate := &m.buf, kernel.SwiGLU
	m.normalise(b.xb, b.x, w.normFFN, n, u(m.Dim))
	m.linear(b.xb, n, false, to{b.h, &w.gate}, to{b.h2, &w.up})
	if m.gemma {
		m.apply(kernel.GELUOf, b.h, n, m.Hidden)
		gate = kernel.Mul
	}
	m.add(kernel.Command{Op: gate, M: n, N: u(m.Hidden), Dst: at(b.h, 0), A: at(b.h, 0), B: at(b.h2, 0)})
	m.residual(b.h, n, &w.down, w.afterFFN)
}

func (m *Model) apply(f kernel.Function, b kernel.Buffer, rows uint32, n int) {
	m.add(kernel.Command{Op: kernel.Unary, M: rows, N: u(n), Dst: at(b, 0), A: at(b, 0), Params: [10]uint32{f}})
}

// byRow adds a row to those of b or multiplies them by it, if there is one.
func (m *Model) byRow(op kernel.Op, b, row kernel.Buffer, rows uint32, n int) {
	if row != 0 {
		m.add(kernel.Command{Op: op, Flags: kernel.ByRow, M: rows, N: u(n), Dst: at(b, 0), A: at(b, 0), B: at(row, 0)})
	}
}

// choose takes the first row of x to logits and a token in ids.
func (m *Model) choose(how Choice) {
	b := &m.buf
	m.normalise(b.xb, b.x, m.norm, 1, u(m.Dim))
	m.classify(1)
	m.add(kernel.Command{Op: kernel.Sample, M: 1, N: u(m.Vocab), Dst: integers(b.ids), A: at(b.logits, 0), Params: how.at(m.pos)})
}

// classify takes n rows of xb to logits.
func (m *Model) classify(n uint32) {
	b := &m.buf
	m.linear(b.xb, n, false, to{b.logits, &m.classifier})
	if b.cap[0] != 0 {
		m.byRow(kernel.Mul, b.logits, b.cap[0], n, m.Vocab)
		m.apply(kernel.Sigmoid, b.logits, n, m.Vocab)
		m.byRow(kernel.Mul, b.logits, b.cap[1], n, m.Vocab)
		m.byRow(kernel.Add, b.logits, b.cap[2], n, m.Vocab)
	}
}

// at returns the Params of Sample for the token at a position.
func (how Choice) at(pos int) [10]uint32 {
	return [10]uint32{uint32(how.Seed), uint32(how.Seed >> 32), u(pos), 0, math.Float32bits(how.Temperature), math.Float32bits(how.TopP)}
}

func (m *Model) epsilon() [10]uint32 { return [10]uint32{math.Float32bits(float32(m.Epsilon))} }

func (m *Model) normalise(dst, src kernel.Buffer, weights kernel.Operand, rows, n uint32) {
	m.add(kernel.Command{Op: kernel.RMSNorm, M: rows, N: n, Params: m.epsilon(), Dst: at(dst, 0), A: at(src, 0), B: weights})
}

// to is where a product with w goes.
type to struct {
	dst kernel.Buffer
	w   *matrix
}

// linear multiplies n rows of src by matrices of equal rows, into their places or on top of
// what is there.
func (m *Model) linear(src kernel.Buffer, n uint32, onTop bool, all ...to) {
	packed := false
	for _, p := range all {
		c := kernel.Command{Op: kernel.Gemm, Flags: kernel.TransB, M: n, N: p.w.out, K: p.w.in,
			Dst: at(p.dst, 0), A: at(src, 0), B: p.w.Operand, C: p.w.bias}
		beta := &c.Params[7]
		switch c.B.Type {
		case kernel.F32:
		case kernel.Q8: // of llama2.c
			bytes := kernel.Operand{Buffer: m.buf.bytes, Type: kernel.Q8}
			if !packed {
				m.add(kernel.Command{Op: kernel.Quantize, M: n, N: p.w.in, Dst: bytes, A: at(src, 0)})
				packed = true
			}
			c.Op, c.Flags, c.A, beta = kernel.GemmQ8, 0, bytes, &c.Params[0]
		default:
			c.Op, c.Flags, beta = kernel.GemmGGUF, m.order, &c.Params[0]
			if c.B.Type.Format().Group > 0 {
				c.Flags = kernel.Chain // of quantised weights the fastest for any number of rows
			}
		}
		if onTop {
			*beta = math.Float32bits(1)
		}
		m.add(c)
		if p.w.rank > 0 {
			m.adapted(p, src, n)
		}
	}
}

// adapted adds what p's adapter makes of n rows of src.
func (m *Model) adapted(p to, src kernel.Buffer, n uint32) {
	m.add(kernel.Command{Op: kernel.Gemm, Flags: kernel.TransB, M: n, N: p.w.rank, K: p.w.in, Dst: at(m.buf.low, 0), A: at(src, 0), B: p.w.down})
	m.add(kernel.Command{Op: kernel.Gemm, Flags: kernel.TransB, M: n, N: p.w.out, K: p.w.rank, Dst: at(p.dst, 0), A: at(m.buf.low, 0), B: p.w.up,
		Params: [10]uint32{6: math.Float32bits(float32(p.w.scale)), 7: math.Float32bits(1)}})
}

func (m *Model) add(c kernel.Command) { m.cmds = append(m.cmds, c) }

func (m *Model) submit() error {
	all := lists(m.cmds)
	m.cmds = m.cmds[:0]
	for _, list := range all {
		if _, err := m.dev.Submit(list); err != nil {
			return err
		}
	}
	return nil
}

// lists cuts commands into as few lists as a device takes.
func lists(cmds []kernel.Command) (all [][]kernel.Command) {
	var sum kernel.Cost
	from := 0
	for i := range cmds {
		cost, _ := kernel.Check(&cmds[i], func(kernel.Buffer) uint64 { return math.MaxInt64 }) // what is wrong the device will say
		if sum = sum.Add(cost); i > from && (sum.FLOP > kernel.MaxFLOP || sum.Bytes > kernel.MaxBytes || i-from == kernel.MaxCommands) {
			all, from, sum = append(all, cmds[from:i]), i, cost
		}
	}
	if from < len(cmds) {
		all = append(all, cmds[from:])
	}
	return all
}

func at(b kernel.Buffer, off uint64) kernel.Operand { return kernel.Operand{Buffer: b, Offset: off} }

// rowOf is where row i begins in a buffer with rows of n words.
func rowOf(b kernel.Buffer, i, n int) kernel.Operand { return at(b, 4*uint64(i)*uint64(n)) }

func integers(b kernel.Buffer) kernel.Operand { return kernel.Operand{Buffer: b, Type: kernel.I32} }

func u(n int) uint32 { return uint32(n) }
