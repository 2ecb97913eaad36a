package subword

import (
	"container/heap"
	"slices"
)

// A mergeCandidate is a pair of adjacent tokens that can be merged into one.
type mergeCandidate struct {
	at                int // index of the left token
	left, right, into int32
	score             float32
}

// A mergeQueue is a heap of candidates, ordered by highest score and then by position.
type mergeQueue []mergeCandidate

func (p mergeQueue) Len() int { return len(p) }
func (p mergeQueue) Less(i, j int) bool {
	return p[i].score > p[j].score || p[i].score == p[j].score && p[i].at < p[j].at
}
func (p mergeQueue) Swap(i, j int) { p[i], p[j] = p[j], p[i] }
func (p *mergeQueue) Push(x any)   { *p = append(*p, x.(mergeCandidate)) }
func (p *mergeQueue) Pop() any {
	last := (*p)[len(*p)-1]
	*p = (*p)[:len(*p)-1]
	return last
}

// consumed marks the place of a token that was merged into its left neighbour.
const consumed = -1

// MergeBPE applies BPE merges to s in place until none is possible. The lookup function returns the token that two
// tokens merge into, and the score of that merge. The merge with the highest score goes first, and ties go to the
// leftmost. Candidates are kept in a heap to avoid quadratic time, since a long text may be a single word.
func MergeBPE(s []int32, lookup func(left, right int32) (into int32, score float32, ok bool)) []int32 {
	before, after := make([]int, len(s)+1), make([]int, len(s)) // a linked list that skips merged tokens
	var queue mergeQueue
	consider := func(i int) {
		if i < 0 || after[i] == len(s) {
			return
		}
		left, right := s[i], s[after[i]]
		if id, score, ok := lookup(left, right); ok {
			heap.Push(&queue, mergeCandidate{i, left, right, id, score})
		}
	}
	for i := range s {
		before[i], after[i] = i-1, i+1
	}
	for i := range s {
		consider(i)
	}
	for len(queue) > 0 {
		p := heap.Pop(&queue).(mergeCandidate)
		next := after[p.at]
		if s[p.at] != p.left || next == len(s) || s[next] != p.right {
			continue // An earlier merge consumed one of the two tokens.
		}
		s[p.at], s[next] = p.into, consumed
		after[p.at] = after[next]
		before[after[next]] = p.at
		consider(before[p.at])
		consider(p.at)
	}
	return slices.DeleteFunc(s, func(id int32) bool { return id == consumed })
}
