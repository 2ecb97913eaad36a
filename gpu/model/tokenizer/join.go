package tokenizer

import "container/heap"

// A pair is two neighbours that have a joint piece.
type pair struct {
	at                int // of the first
	left, right, into int32
	score             float32
}

// pairs is a heap with the best on top, and of equals the first.
type pairs []pair

func (p pairs) Len() int { return len(p) }
func (p pairs) Less(i, j int) bool {
	return p[i].score > p[j].score || p[i].score == p[j].score && p[i].at < p[j].at
}
func (p pairs) Swap(i, j int) { p[i], p[j] = p[j], p[i] }
func (p *pairs) Push(x any)   { *p = append(*p, x.(pair)) }
func (p *pairs) Pop() any {
	last := (*p)[len(*p)-1]
	*p = (*p)[:len(*p)-1]
	return last
}

// join joins neighbours in s for as long as there are two that have a joint piece: the best
// first, and the first of equals. A long text may be one word, so it does not look for them
// again each time.
func (t *Tokenizer) join(s []int32) []int32 {
	before, after := make([]int, len(s)+1), make([]int, len(s)) // what was joined is jumped over
	var waiting pairs
	look := func(i int) {
		if i < 0 || after[i] == len(s) {
			return
		}
		left, right := s[i], s[after[i]]
		if id, score, ok := t.joint(left, right); ok {
			heap.Push(&waiting, pair{i, left, right, id, score})
		}
	}
	for i := range s {
		before[i], after[i] = i-1, i+1
	}
	for i := range s {
		look(i)
	}
	for len(waiting) > 0 {
		p := heap.Pop(&waiting).(pair)
		next := after[p.at]
		if s[p.at] != p.left || next == len(s) || s[next] != p.right {
			continue // one of them has been joined since
		}
		s[p.at], s[next] = p.into, None
		after[p.at] = after[next]
		before[after[next]] = p.at
		look(before[p.at])
		look(p.at)
	}
	var left []int32
	for _, id := range s {
		if id != None {
			left = append(left, id)
		}
	}
	return left
}
