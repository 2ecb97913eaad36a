package joblimits

import (
	"cmp"
	"strconv"
	"strings"
	"testing"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
	"idlemesh/mesh/wire/pool"
)

func TestEachLimitCanBeReachedButNotExceeded(t *testing.T) {
	type job struct {
		terms record.Job
		body  record.Body
	}
	for name, c := range map[string]struct {
		limit int64
		set   func(j *job, n int64)
	}{
		"tasks":     {MaxTasks, func(j *job, n int64) { j.terms.Shards = uint32(n) }},
		"time":      {MaxWall, func(j *job, n int64) { j.terms.Limits.Wall = uint64(n) }},
		"retention": {MaxRetention, func(j *job, n int64) { j.terms.Retention = record.Millis(n) }},
		"retries":   {account.MaxRetries, func(j *job, n int64) { j.terms.Retries = uint32(n) }},
		"name":      {MaxLabel, func(j *job, n int64) { j.body.Name = strings.Repeat("x", int(n)) }},
		"label":     {MaxLabel, func(j *job, n int64) { j.body.Labels["a"] = strings.Repeat("x", int(n)) }},
		"labels": {MaxLabels, func(j *job, n int64) {
			for i := range int(n) {
				j.body.Labels[strconv.Itoa(i)] = ""
			}
		}},
		"ranks": {pool.MaxRanks, func(j *job, n int64) {
			j.body.Pool = true
			j.terms.Shards = uint32(n)
		}},
	} {
		check := func(n int64) error {
			j := job{record.Job{Shards: 1}, record.Body{Labels: map[string]string{}}}
			c.set(&j, n)
			return cmp.Or(CheckTerms(j.terms), CheckBody(j.terms, j.body))
		}
		if at, above := check(c.limit), check(c.limit+1); at != nil || !wire.Is(above, wire.Invalid) {
			t.Errorf("%s: at the limit %v, above it %v", name, at, above)
		}
	}
}
