package main

import (
	"fmt"
	"strconv"
	"strings"
)

// A selection lists the positions of the samples that a task runs. Its size does not depend on the job's.
type selection struct {
	first, stride, count int
	listed               []int // replaces first and stride unless it is nil
}

// shardOf deals a job's samples in turn, which balances sorted sizes.
func shardOf(samples, shard, shards int) selection {
	return selection{first: shard, stride: shards, count: max(0, (samples-shard+shards-1)/shards)}
}

// parseSelection reads positions that commas separate.
func parseSelection(text string, samples int) (selection, error) {
	var s selection
	for field := range strings.SplitSeq(text, ",") {
		position, err := strconv.Atoi(field)
		if err != nil || position < 0 || position >= samples {
			return s, fmt.Errorf("-samples: %q is not a position from 0 to %d", field, samples-1)
		}
		s.listed = append(s.listed, position)
	}
	s.count = len(s.listed)
	return s, nil
}

// at returns the position of the task's i-th sample.
func (s selection) at(i int) int {
	if s.listed != nil {
		return s.listed[i]
	}
	return s.first + i*s.stride
}
