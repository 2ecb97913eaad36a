package llm

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"math"

	"idlemesh/gpu/kernel"
)

// Room is what a Batch holds at once.
type Room struct {
	Texts   int
	Context int // tokens of one text
	Cache   int // tokens of all
}

// Pages returns how many pages hold so many tokens.
func Pages(tokens int) int { return (tokens + kernel.PageRows - 1) / kernel.PageRows }

// A Batch is a model that goes on with many texts in one reading of its weights. Its cache is pages,
// which the caller deals out. What it computes for a text does not depend on the others, nor on how the
// text is cut into runs.
//
// After a failure of the device its results are zero, and Err says why.
type Batch struct {
	*Model
	Room Room
	// Reference is what Picos are counted by: the work so far, as the job pays for it.
	Reference kernel.Reference
	Picos     uint64
	Err       error

	pool, tables     kernel.Buffer
	numbers, indices kernel.Buffer // of one row of logits
	checker          kernel.Checker
}

// A Run is the next tokens of one text.
type Run struct {
	Tokens   []int32
	Position int     // of the first
	Pages    []int32 // of the text, up to the last token at least
	Last     bool    // the text has no more: what follows is wanted
}

// OpenBatch loads a GGUF file.
func OpenBatch(dev InputDevice, path string, open Opener, r Room) (*Batch, error) {
	if r.Texts < 1 || r.Context < 2 || r.Cache < r.Context {
		return nil, fmt.Errorf("model: no room for %d texts of %d tokens in a cache of %d", r.Texts, r.Context, r.Cache)
	}
	m, err := loadGGUF(dev, path, open, r.Context, r.Texts)
	if err != nil {
		return nil, err
	}
	r.Context = m.rows
	b := &Batch{Model: m, Room: r, checker: kernel.Checker{Size: func(kernel.Buffer) uint64 { return math.MaxInt64 }}}
	room := func(words int) kernel.Buffer {
		buffer, err := dev.Alloc(4 * uint64(words))
		b.note(err)
		return buffer
	}
	b.pool, b.tables = room(m.Layers*Pages(r.Cache)*2*kernel.PageRows*m.width()), room(r.Texts*Pages(r.Context))
	b.numbers, b.indices = room(2*m.Vocab), room(m.Vocab)
	return b, b.Err
}

func (b *Batch) note(err error) { b.Err = cmp.Or(b.Err, err) }

// Rows is how many tokens Forward takes, which is one of each text at least.
func (b *Batch) Rows() int { return b.batch }

// Forward puts runs into the cache, and leaves a row for each that is Last. With weights of 16 bits
// tokens of prompts are summed in the order that is fastest for many, and those that the model wrote
// in that for few, so a token must come as the same kind whenever it is computed.
func (b *Batch) Forward(runs []Run, prompts bool) {
	var tokens, tables []int32
	for _, r := range runs {
		tokens, tables = append(tokens, r.Tokens...), append(tables, r.Pages...)
	}
	if b.order = kernel.Lanes; prompts {
		b.order = kernel.Chain
	}
	b.note(write(b.dev, b.tables, tables))
	b.note(b.embed(tokens))
	n := u(len(tokens))
	for l := range b.layers {
		w := &b.layers[l]
		b.project(l, n, runs...)
		b.attendPages(l, runs)
		b.residual(b.buf.xb, n, &w.o, w.afterAtt)
		b.transform(w, n)
	}
	end, left := 0, 0
	for _, r := range runs {
		if end += len(r.Tokens); r.Last {
			b.add(kernel.Command{Op: kernel.RMSNorm, M: 1, N: u(b.Dim), Params: b.epsilon(),
				Dst: rowOf(b.buf.xb, left, b.Dim), A: rowOf(b.buf.x, end-1, b.Dim), B: b.norm})
			left++
		}
	}
	if b.order = kernel.Lanes; left > 0 {
		b.classify(u(left))
	}
	b.flush()
}

// attendPages writes each run's keys and values of layer l to its pages, and what it finds there to xb.
func (b *Batch) attendPages(l int, runs []Run) {
	const rows = kernel.PageRows
	pages, width, row, table := Pages(b.Room.Cache), b.width(), 0, integers(b.tables)
	for _, r := range runs {
		for i, n := 0, 0; i < len(r.Tokens); i += n {
			pos := r.Position + i
			page := 2 * (l*pages + int(r.Pages[pos/rows]))
			n = min(len(r.Tokens)-i, rows-pos%rows)
			b.add(kernel.Command{Op: kernel.KVAppend, M: u(n), N: u(width), K: rows, Params: [10]uint32{u(pos % rows)},
				Dst: rowOf(b.pool, page, rows*width), C: rowOf(b.pool, page+1, rows*width), A: rowOf(b.buf.k, row+i, width), B: rowOf(b.buf.v, row+i, width)})
		}
		c := b.attention(l, u(r.Position), u(len(r.Tokens)))
		c.Op, c.Params[5], c.B, c.C = kernel.AttentionPaged, u(pages), rowOf(b.pool, 2*l*pages, rows*width), table
		c.Dst, c.A = rowOf(b.buf.xb, row, b.Heads*b.Head), rowOf(b.buf.q, row, b.Heads*b.Head)
		b.add(c)
		row, table.Offset = row+len(r.Tokens), table.Offset+uint64(4*len(r.Pages))
	}
}

func (b *Batch) flush() {
	b.launch(b.cmds)
	b.cmds = b.cmds[:0]
}

// launch halves what is too much for one list.
func (b *Batch) launch(cmds []kernel.Command) {
	if len(cmds) == 0 || b.Err != nil {
		return
	}
	_, picos, err := b.checker.List(cmds, b.Reference)
	if half := len(cmds) / 2; err != nil && half > 0 {
		b.launch(cmds[:half])
		b.launch(cmds[half:])
		return
	}
	b.Picos += picos
	_, b.Err = b.dev.Submit(cmds)
}

func read[T int32 | float32](b *Batch, from kernel.Operand, n int) []T {
	b.flush()
	p, v := make([]byte, 4*n), make([]T, n)
	b.note(b.dev.Read(from.Buffer, from.Offset, p))
	_, _ = binary.Decode(p, binary.LittleEndian, v) // of that size
	return v
}

// Hidden returns the state that a row's logits were made of.
func (b *Batch) Hidden(row int) []float32 {
	return read[float32](b, rowOf(b.buf.xb, row, b.Dim), b.Dim)
}

func (b *Batch) logits(row int) kernel.Operand { return rowOf(b.buf.logits, row, b.Vocab) }

// Bias adds to a row's logits of distinct tokens; with no tokens, to all in order.
func (b *Batch) Bias(row int, tokens []int32, by []float32) {
	c := kernel.Command{Op: kernel.Add, M: 1, N: u(b.Vocab), Dst: b.logits(row), A: b.logits(row), B: at(b.numbers, 0)}
	if tokens != nil {
		b.note(write(b.dev, b.indices, tokens))
		c = kernel.Command{Op: kernel.GetRowsBack, M: u(len(tokens)), N: 1, K: u(b.Vocab), Dst: b.logits(row), A: at(b.numbers, 0), B: integers(b.indices)}
	}
	b.note(write(b.dev, b.numbers, by))
	b.add(c)
	b.flush()
}

// A Draw chooses a token by a row's logits. Its chance follows from Seed and Position alone.
type Draw struct {
	Choice
	Row, Position, TopK int
}

// Sample returns the token of each draw.
func (b *Batch) Sample(draws ...Draw) []int32 {
	to := integers(b.buf.ids)
	for _, d := range draws {
		b.add(kernel.Command{Op: kernel.Sample, M: 1, N: u(b.Vocab), K: u(min(max(d.TopK, 0), b.Vocab)), Dst: to, A: b.logits(d.Row), Params: d.at(d.Position)})
		to.Offset += 4
	}
	return read[int32](b, at(b.buf.ids, 0), len(draws))
}

// Logprobs returns a token and then a row's k likeliest, with the logarithms of their odds.
func (b *Batch) Logprobs(row int, token int32, k int) (tokens []int32, logs []float32) {
	all, top := at(b.numbers, 0), rowOf(b.numbers, 1, b.Vocab)
	b.add(kernel.Command{Op: kernel.LogSoftmax, M: 1, N: u(b.Vocab), Dst: all, A: b.logits(row)})
	tokens, logs = []int32{token}, read[float32](b, rowOf(b.numbers, int(token), 1), 1)
	if k = min(k, b.Vocab); k <= 0 {
		return tokens, logs
	}
	b.add(kernel.Command{Op: kernel.TopK, M: 1, N: u(b.Vocab), K: u(k), Dst: top, A: all, C: integers(b.indices)})
	return append(tokens, read[int32](b, at(b.indices, 0), k)...), append(logs, read[float32](b, top, k)...)
}
