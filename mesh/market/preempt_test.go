package market

import (
	"slices"
	"testing"

	"idlemesh/ledger/record"
)

func TestPreempt(t *testing.T) {
	waits := func(tier record.Tier, ms record.Millis) Task {
		x := task()
		x.Terms.Tier, x.Since = tier, now-ms
		return x
	}
	silver := waits(record.Silver, 120_000)
	run := func(lease byte, change func(*Run)) Run {
		r := Run{
			Lease: record.Ref{lease}, Node: good(1).ID, Tier: record.Bronze, Opened: now - 7_199_999,
			Since: now - 120_001, Preempted: 1, Most: 2, Saved: true,
		}
		if change != nil {
			change(&r)
		}
		return r
	}
	sells := []record.Tier{record.Bronze, record.Silver, record.Gold}
	idle := good(2)
	idle.Advert.Tiers = sells
	slots := func(n, free uint32) Candidate {
		c := good(1)
		c.Advert.Tiers = sells
		c.Advert.Slots, c.Advert.Free, c.Busy = n, free, n-free
		return c
	}
	one := []Run{run(1, nil)}
	for name, tc := range map[string]struct {
		waiting []Task
		runs    []Run
		nodes   []Candidate // nil means one node whose only slot is busy
		want    []byte      // leases that should be preempted
	}{
		"silver preempts bronze": {waiting: []Task{silver}, runs: one, want: []byte{1}},
		"gold preempts bronze": {
			waiting: []Task{waits(record.Gold, 1e6)}, runs: one, want: []byte{1},
		},
		"gold preempts silver": {
			waiting: []Task{waits(record.Gold, 1e6)}, runs: []Run{run(1, func(r *Run) { r.Tier = record.Silver })},
			want: []byte{1},
		},
		"silver does not preempt silver": {
			waiting: []Task{silver}, runs: []Run{run(1, func(r *Run) { r.Tier = record.Silver })},
		},
		"bronze never preempts": {
			waiting: []Task{waits(record.Bronze, 1e6)}, runs: one,
		},
		"no task is waiting": {runs: one},
		"the task has not waited long enough": {
			waiting: []Task{waits(record.Silver, 119_999)}, runs: one,
		},
		"the run has just begun": {
			waiting: []Task{silver}, runs: []Run{run(1, func(r *Run) { r.Since++ })},
		},
		"the job is two hours old": {
			waiting: []Task{silver}, runs: []Run{run(1, func(r *Run) { r.Opened-- })},
		},
		"already preempted twice": {
			waiting: []Task{silver}, runs: []Run{run(1, func(r *Run) { r.Preempted, r.Most = 2, 9 })},
		},
		"the job's preemption limit is reached": {
			waiting: []Task{silver}, runs: []Run{run(1, func(r *Run) { r.Most = 1 })},
		},
		"the run has no checkpoint": {
			waiting: []Task{silver}, runs: []Run{run(1, func(r *Run) { r.Saved = false })},
		},
		"another node is free": {
			waiting: []Task{silver}, runs: one, nodes: []Candidate{slots(1, 0), idle},
		},
		"the run's node does not fit": {
			waiting: []Task{silver}, runs: []Run{run(1, func(r *Run) { r.Node = good(2).ID })},
		},
		"another run is already being preempted": {
			waiting: []Task{silver}, runs: []Run{run(1, nil), run(2, func(r *Run) { r.Leaving = true })},
			nodes: []Candidate{slots(2, 0)},
		},
		"one run is being preempted and two tasks wait": {
			waiting: []Task{silver, silver}, runs: []Run{run(1, nil), run(2, func(r *Run) { r.Leaving = true })},
			nodes: []Candidate{slots(2, 0)}, want: []byte{1},
		},
		"bronze is preempted before silver": {
			waiting: []Task{waits(record.Gold, 1e6)}, runs: []Run{run(1, func(r *Run) { r.Tier = record.Silver }),
				run(2, nil)}, nodes: []Candidate{slots(2, 0)}, want: []byte{2},
		},
		"the most recently started run is preempted": {
			waiting: []Task{silver}, runs: []Run{run(1, func(r *Run) { r.Since -= 5 }), run(2, nil),
				run(3, func(r *Run) { r.Since-- })}, nodes: []Candidate{slots(3, 0)}, want: []byte{2},
		},
		"bronze keeps a quarter of the slots": {
			waiting: []Task{silver, silver, silver}, runs: []Run{run(1, nil), run(2, nil), run(3, nil)},
			nodes: []Candidate{slots(4, 0)}, want: []byte{1, 2},
		},
		"runs being preempted do not count towards that quarter": {
			waiting: []Task{silver, silver}, runs: []Run{run(1, nil), run(2, func(r *Run) { r.Leaving = true })},
			nodes: []Candidate{slots(4, 0)},
		},
	} {
		t.Run(name, func(t *testing.T) {
			if tc.nodes == nil {
				tc.nodes = []Candidate{slots(1, 0)}
			}
			var got []byte
			for _, r := range Preempt(now, tc.waiting, tc.runs, tc.nodes, record.DefaultParams()) {
				got = append(got, r.Lease[0])
			}
			if !slices.Equal(got, tc.want) {
				t.Errorf("Preempt = %v, want %v", got, tc.want)
			}
		})
	}
}

// TestBookPreempts checks that the book preempts runs for its waiting tasks, but not on nodes that declined the job.
func TestBookPreempts(t *testing.T) {
	w, ids := newTestBook(t, 1)
	a := w.Candidate(now, ids[0]).Advert
	a.Seq, a.Tiers = a.Seq+1, []record.Tier{record.Bronze, record.Silver}
	w.advertise(now, ids[0], a)
	w.Enqueue(now, task())
	s := w.wantOneStep()
	lease := w.lease(w.decide(s, w.bids(s)).Awards[0])
	w.Observe(now, lease)
	waits := task()
	waits.Job, waits.Terms.Tier, waits.Since = record.Ref{8}, record.Silver, now-120_000
	w.Enqueue(now, waits)
	runs := []Run{
		{
			Lease: lease.Lease.Ref(), Node: ids[0], Tier: record.Bronze, Opened: now - 200_000, Since: now - 200_000,
			Most: 1, Saved: true,
		},
	}
	if got := w.Preempt(now, runs); !slices.Equal(got, runs) {
		t.Errorf("Preempt = %+v, want the one that runs", got)
	}
	w.Decline(waits.Job, ids[0])
	if got := w.Preempt(now, runs); got != nil {
		t.Errorf("Preempt = %+v on a node that declines", got)
	}
}

func TestRentLetsBronzeRunsWithoutSnapshotBePreempted(t *testing.T) {
	waits, node := task(), good(1)
	waits.Terms.Tier, waits.Since = record.Gold, now-120_000
	node.Advert.Tiers, node.Advert.Slots, node.Advert.Free, node.Busy = []record.Tier{record.Gold}, 3, 0, 3
	run := func(tier record.Tier, saved bool, age record.Millis) Run {
		return Run{Node: node.ID, Tier: tier, Opened: now - age, Since: now - age, Most: 2, Saved: saved}
	}
	saved, young := run(record.Bronze, true, 900_000), run(record.Bronze, false, 200_000)
	runs := []Run{run(record.Silver, false, 200_000), run(record.Bronze, false, 300_000), young, saved}
	got := Preempt(now, slices.Repeat([]Task{waits}, 4), runs, []Candidate{node}, record.ParamsAt(record.LatestLevel))
	if !slices.Equal(got, []Run{saved, young, runs[1]}) {
		t.Errorf("Preempt = %+v, want the saved run first, then the bronze runs that lose least", got)
	}
}
