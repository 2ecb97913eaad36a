// Package joblimits holds the fixed limits on a job's terms and body.
//
// A gateway enforces them, and a client applies them before an upload that would be in vain. The functions are pure.
package joblimits

import (
	"fmt"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
	"idlemesh/mesh/wire/pool"
)

const day = 24 * 3_600_000 // milliseconds

// These constants limit a single job. Longer durations are probably mistakes and would tie up the gateway's disk.
const (
	MaxTasks     = 10_000
	MaxLabels    = 64
	MaxLabel     = 256       // bytes of a name, a label's key or a label's value
	MaxWall      = 30 * day  // milliseconds
	MaxRetention = 366 * day // milliseconds
)

// CheckTerms returns an error with the code wire.Invalid if a job's terms exceed a limit.
func CheckTerms(t record.Job) error {
	switch {
	case t.Shards == 0 || t.Shards > MaxTasks:
		return invalid("the job has %d shards, want 1 to %d", t.Shards, MaxTasks)
	case t.Limits.Wall > MaxWall:
		return invalid("a task may run for 30 days at most; give a shorter --timeout")
	case t.Retention < 0 || t.Retention > MaxRetention:
		return invalid("outputs are kept for 366 days at most; give a shorter --retention")
	case t.Retries > account.MaxRetries:
		return invalid("a task may have %d retries at most; give a lower --retries", account.MaxRetries)
	}
	return nil
}

// CheckBody returns an error with the code wire.Invalid if a job's name, its labels or its pool exceed a limit.
func CheckBody(t record.Job, body record.Body) error {
	isLong := len(body.Name) > MaxLabel || len(body.Labels) > MaxLabels
	for k, v := range body.Labels {
		isLong = isLong || len(k) > MaxLabel || len(v) > MaxLabel
	}
	switch {
	case isLong:
		return invalid("names and labels are limited to %d bytes, and a job to %d labels", MaxLabel, MaxLabels)
	case body.Pool && t.Shards > pool.MaxRanks:
		return invalid("a pool can have at most %d tasks; give a lower --pool", pool.MaxRanks)
	}
	return nil
}

func invalid(format string, args ...any) error {
	return wire.Refuse(wire.Invalid, fmt.Sprintf(format, args...))
}
