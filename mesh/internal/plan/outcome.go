package plan

import (
	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// An Outcome says how a task has ended, in the word that its tenant sees.
type Outcome string

// These are the outcomes. A task in the phase Done can have any of them, because that phase only says that it is paid.
const (
	Succeeded    Outcome = "done"
	Unsuccessful Outcome = "failed"
	Cancelled    Outcome = "cancelled"
)

// An Intent says which ends of a task count as a success, besides the exit code 0.
type Intent struct {
	Service bool // reaching the time limit
	Stopped bool // being cancelled, after it has run
}

// Outcome returns how a task has ended, or "" if it has not.
func (s *State) Outcome(shard int, intent Intent) Outcome {
	t := s.Tasks[shard]
	switch {
	case t.Phase == Done:
		return s.outcomeOfRun(t, intent)
	case t.Phase == Failed:
		return Unsuccessful
	case t.Phase == Leased || s.Closed == 0:
		return ""
	case s.Closed == record.ByTenant:
		return Cancelled
	}
	return Unsuccessful
}

func (s *State) outcomeOfRun(t Task, intent Intent) Outcome {
	switch r := t.Receipt.Value; {
	case t.Checked.Rejects():
		return Unsuccessful
	case r.End == record.Exited && r.Exit == 0, r.End == record.TimedOut && intent.Service:
		return Succeeded
	case r.End == record.Cancelled && intent.Stopped:
		return Succeeded
	case r.End == record.Cancelled && s.Closed != record.Finished:
		return Cancelled
	}
	return Unsuccessful
}

// Count adds a task to the counts of its job. A task that sleeps has none, nor has a cancelled one of an ended job.
func (s *State) Count(info *wire.JobInfo, shard int, intent Intent) {
	switch outcome := s.Outcome(shard, intent); {
	case outcome == Succeeded:
		info.Done++
	case outcome == Unsuccessful:
		info.Failed++
	case s.Tasks[shard].Phase == Leased, outcome == Cancelled && s.Closed == 0:
		info.Running++
	case outcome == "" && !s.IsAsleep():
		info.Waiting++
	}
}
