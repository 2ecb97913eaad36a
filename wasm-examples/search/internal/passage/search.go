package passage

import (
	"encoding/binary"
	"fmt"
	"maps"
	"slices"

	"idlemesh/gpu/kernel"
)

// A Hit is a passage with its similarity to the question, from 0 to about 1.
type Hit struct {
	Passage
	Score float64
}

// block is the number of passages that the device scores at a time.
const block = 4096

// Search returns the k passages most similar to the question, best first. It calls progress with the number of
// passages scored so far.
func (x *Index) Search(dev kernel.Device, question string, k int, progress func(done int)) ([]Hit, error) {
	x.updateIDF()
	q := x.question(question)
	if k <= 0 || len(q.weight) == 0 {
		return nil, nil
	}
	x.normalizeLengths()
	columns := slices.Sorted(maps.Keys(q.weight))
	s := searcher{dev: dev, width: len(columns)}
	if err := s.prepare(q, columns, len(x.passages), k); err != nil {
		return nil, fmt.Errorf("search: %w", err)
	}
	var matches []int
	rows, n := make([]float32, min(block, len(x.passages))*s.width), 0
	for i := range x.passages {
		if x.match(q, columns, i, rows[n*s.width:][:s.width]) {
			matches = append(matches, i)
			n++
		}
		if n == block || n > 0 && i == len(x.passages)-1 {
			if err := s.compare(rows[:n*s.width], len(matches)-n); err != nil {
				return nil, fmt.Errorf("search: %w", err)
			}
			n = 0
			progress(i + 1)
		}
	}
	scores, places, err := s.best(len(matches), min(k, len(matches)))
	if err != nil {
		return nil, fmt.Errorf("search: %w", err)
	}
	hits := make([]Hit, len(places))
	for i, place := range places {
		hits[i] = Hit{x.passages[matches[place]], float64(scores[i])}
	}
	return hits, nil
}

// A searcher holds the device buffers of one search. A vector has one element for each term of the question.
type searcher struct {
	dev                             kernel.Device
	width                           int
	question, rows, scores, top, id kernel.Buffer
}

func (s *searcher) prepare(q question, columns []wordID, passages, k int) error {
	for _, want := range []struct {
		b     *kernel.Buffer
		words int
	}{{&s.question, s.width}, {&s.rows, min(block, passages) * s.width}, {&s.scores, passages}, {&s.top, k}, {&s.id, k}} {
		var err error
		if *want.b, err = s.dev.Alloc(4 * uint64(want.words)); err != nil {
			return err
		}
	}
	row := make([]float32, s.width)
	for i, f := range columns {
		row[i] = float32(q.weight[f])
	}
	return s.write(s.question, row)
}

func (s *searcher) write(b kernel.Buffer, values []float32) error {
	p, err := binary.Append(nil, binary.LittleEndian, values)
	if err != nil {
		return err
	}
	return s.dev.Write(b, 0, p)
}

func (s *searcher) read[T int32 | float32](b kernel.Buffer, n int) ([]T, error) {
	p, values := make([]byte, 4*n), make([]T, n)
	if err := s.dev.Read(b, 0, p); err != nil {
		return nil, err
	}
	_, err := binary.Decode(p, binary.LittleEndian, values)
	return values, err
}

// compare scores some vectors, the first of which has the given index.
func (s *searcher) compare(rows []float32, at int) error {
	if err := s.write(s.rows, rows); err != nil {
		return err
	}
	_, err := s.dev.Submit([]kernel.Command{{
		Op: kernel.Gemm, Flags: kernel.TransB, M: 1, N: uint32(len(rows) / s.width), K: uint32(s.width),
		Dst: kernel.Operand{Buffer: s.scores, Offset: uint64(4 * at)}, A: kernel.Operand{Buffer: s.question},
		B: kernel.Operand{Buffer: s.rows},
	}})
	return err
}

// best returns the k highest of n scores, and their indices.
func (s *searcher) best(n, k int) (scores []float32, indices []int32, err error) {
	_, err = s.dev.Submit([]kernel.Command{{
		Op: kernel.TopK, M: 1, N: uint32(n), K: uint32(k),
		Dst: kernel.Operand{Buffer: s.top}, A: kernel.Operand{Buffer: s.scores},
		C: kernel.Operand{Buffer: s.id, Type: kernel.I32},
	}})
	if err == nil {
		scores, err = s.read[float32](s.top, k)
	}
	if err == nil {
		indices, err = s.read[int32](s.id, k)
	}
	return scores, indices, err
}
