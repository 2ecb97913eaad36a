package cmd

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"

	"idlemesh/cli/internal/jobspec"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

func follow(t *testing.T, shards uint32, quiet bool, events ...wire.JobEvent) (out, errs string, f *follower) {
	t.Helper()
	var o, e bytes.Buffer
	cmds := commands{term.Terminal{Out: &o, Err: &e}}
	f = newFollower(cmds, term.NewScreen(cmds.Terminal), shards)
	f.quiet = quiet
	for _, x := range events {
		if err := f.handle(x); err != nil {
			t.Fatal(err)
		}
	}
	return o.String(), e.String(), f
}

func TestFollower(t *testing.T) {
	events := []wire.JobEvent{
		{Kind: wire.Opened}, {Kind: wire.Waiting, Auction: &wire.Auction{Nodes: 1}}, {Kind: wire.Waiting},
		{
			Kind: wire.Auctioned, Auction: &wire.Auction{
				Nodes: 2, Fit: 1, Won: 1, Others: []wire.Count{{N: 1, Why: "ask > 0.40"}},
			},
		}, {Kind: wire.Auctioned},
		{Kind: wire.Leased, Device: &record.Device{Model: "cpu"}},
		{Kind: wire.Progress, Done: 1, Total: 2, Text: "\x1b[2J"},
		{Kind: wire.Said, Stream: wire.Stdout, Data: []byte("out")},
		{Kind: wire.Said, Stream: wire.Stderr, Data: []byte("err")},
		{Kind: wire.Said, Stream: wire.Log, Data: []byte("log")}, {Kind: wire.Lost}, {Kind: wire.Leased},
		{Kind: wire.Said, Stream: wire.Stdout, Data: []byte("out")}, {Kind: wire.Settled},
		{Kind: wire.Ended, Reason: record.Finished},
		{Kind: 99},
	}
	out, errs, f := follow(t, 1, false, events...)
	if out != "out" || errs != "err" || f.end.Reason != record.Finished {
		t.Errorf("got stdout %q, stderr %q, end reason %v", out, errs, f.end.Reason)
	}
	if out, errs, _ := follow(t, 1, true, events...); out != "" || errs != "err" {
		t.Errorf("with -o data on stdout: got stdout %q, stderr %q", out, errs)
	}
	if out, errs, _ := follow(t, 2, false, events...); out != "" || errs != "" {
		t.Errorf("array job printed live output: stdout %q, stderr %q", out, errs)
	}
}

func outcomeOf(reason record.Reason, ends ...record.Receipt) outcome {
	o := outcome{
		info: wire.JobInfo{
			Ended: 2, Created: 1, Reason: reason, Terms: record.Job{Shards: uint32(len(ends)), MaxTotal: 10},
		},
	}
	for i, r := range ends {
		o.tasks = append(o.tasks,
			taskOutcome{Shard: uint32(i), Price: 2, Rate: 400_000, Entry: uint64(i),
				Attempt: r.Attempt, Receipt: &record.Signed[record.Receipt]{Value: r}})
	}
	return o
}

func TestStreamedStdoutMustBeThatOfTheReceipt(t *testing.T) {
	for _, tc := range []struct {
		stream  wire.Channel
		attempt uint32
		code    int
		says    string
	}{
		{wire.Stdout, 1, 7, "the provider streamed other output"},
		{wire.Stdout, 2, 7, "the task was retried"},
		{wire.Stderr, 2, 0, "<nil>"},
	} {
		_, _, f := follow(t, 1, false, wire.JobEvent{Kind: wire.Said, Stream: tc.stream, Data: []byte("not stored")})
		o := outcomeOf(record.Finished, record.Receipt{End: record.Exited, Attempt: tc.attempt})
		if err := f.t.printRemainingOutput(t.Context(), nil, f, o); err != nil {
			t.Fatal(err)
		}
		if term.Status(f.printedWrong) != tc.code || !strings.Contains(fmt.Sprint(f.printedWrong), tc.says) {
			t.Errorf("%+v: got %v", tc, f.printedWrong)
		}
	}
}

func TestOutcomeFailure(t *testing.T) {
	good, bad := record.Receipt{End: record.Exited}, record.Receipt{
		End: record.Exited, Exit: 3,
	}
	late, trap := record.Receipt{End: record.TimedOut},
		record.Receipt{End: record.Trapped}
	noMatch := outcomeOf(record.Expired)
	noMatch.end.Err = &wire.Error{Code: wire.NoMatch, Text: "no node has 80 GiB"}
	for name, tc := range map[string]struct {
		o     outcome
		code  int
		state string
		says  string
	}{
		"success":           {outcomeOf(record.Finished, good, good), 0, "done", ""},
		"nonzero exit code": {outcomeOf(record.Finished, bad), 1, "failed", "exited with code 3"},
		"one of several tasks fails": {
			outcomeOf(record.Finished, good, bad), 1, "failed", "task 1: the module exited with code 3",
		},
		"timeout":                {outcomeOf(record.Finished, late), 124, "failed", "timed-out"},
		"trap":                   {outcomeOf(record.Finished, trap), 1, "failed", "trapped"},
		"cancelled":              {outcomeOf(record.ByTenant), 1, "cancelled", "cancelled"},
		"expired":                {outcomeOf(record.Expired), 3, "expired", "expired"},
		"out of funds":           {outcomeOf(record.Unaffordable), 6, "failed", "out-of-funds"},
		"retries exhausted":      {outcomeOf(record.GivenUp), 1, "failed", "gave-up"},
		"error from the gateway": {noMatch, 3, "expired", "no node has 80 GiB"},
	} {
		err := tc.o.failure()
		if got := term.Status(err); got != tc.code || tc.o.state() != tc.state ||
			err != nil && !strings.Contains(err.Error(), tc.says) {
			t.Errorf("%s: %s, status %d, %v; want %s, %d, %q", name, tc.o.state(), got, err, tc.state, tc.code, tc.says)
		}
	}
}

func TestBill(t *testing.T) {
	r := record.Receipt{
		End: record.Exited, Device: record.Device{Model: "cpu", Simulated: true},
		Usage: record.Usage{Work: 5e6, Wall: 20, Meter: record.CPUTime},
	}
	o := outcomeOf(record.Finished, r, r)
	want := "0.000004 cr for 10.000 GPU-ms at 0.400 cr/GPU-h (metered by cpu-time) · refunded 0.000006"
	if got := o.meteredText(); !strings.HasPrefix(got, want) || strings.Count(got, "cpu (simulated)") != 1 {
		t.Errorf("bill %q, want %q and one node", got, want)
	}
	o.info.Added, o.info.Name, o.tasks[1].head = 100, "m.wasm", 2
	if got := o.refund(); got != 106 {
		t.Errorf("refunded %v after a top-up of 100, want 106", got)
	}
	var b bytes.Buffer
	commands{term.Terminal{Err: &b}}.printBill(record.Mesh{Quorum: 1, Keepers: make([]record.Member, 3)},
		o, billOptions{record.ExchangeTerms{Currency: "EUR", Price: 100_000}, "out", true, true})
	for _, want := range []string{
		"bill      2 tasks of m.wasm ran 40 ms in total on cpu (simulated) · 0.000004 cr (under 0.01 EUR)\n",
		"proof     ledger entry 1 (tree size 2) · signed by 1 of 3 keepers",
		"check     meshctl ledger verify out/task-1/proof.tlog",
	} {
		if !strings.Contains(b.String(), want) {
			t.Errorf("no %q in\n%s", want, b.String())
		}
	}
	if strings.Contains(b.String(), "rerun") {
		t.Errorf("hints were printed without a terminal:\n%s", b.String())
	}
	if got := outcomeOf(record.Expired).billText(record.ExchangeTerms{}); !strings.Contains(got, "nothing ran") {
		t.Errorf("bill of a job that never ran: %q", got)
	}
}

func TestSummary(t *testing.T) {
	one, two, zero := uint32(1), uint32(2), uint32(0)
	e1, e2 := uint64(7), uint64(5)
	sum := summary([]taskView{
		{ExitCode: &zero, Price: 1, Work: 10, Entry: &e1},
		{ExitCode: &two, Price: 2, Work: 20, Entry: &e2, Simulated: true}, {ExitCode: &one},
	})
	if *sum.ExitCode != 2 || sum.Price != 3 || sum.Work != 30 || *sum.Entry != 7 || !sum.Simulated ||
		sum.Outputs == nil {
		t.Errorf("summary: %+v", sum)
	}
	if sum := summary(nil); sum.ExitCode != nil || sum.Entry != nil {
		t.Errorf("summary of no tasks: %+v", sum)
	}
}

func TestJobPrefix(t *testing.T) {
	for in, want := range map[string]string{
		"j-5wq2k7rn": "5wq2k7rn", "5wq": "5wq", record.Ref{}.String(): record.Ref{}.String(),
	} {
		if got, err := jobspec.JobPrefix(in); got != want || err != nil {
			t.Errorf("%q: %q, %v", in, got, err)
		}
	}
	for _, in := range []string{"", "j-", "j-ABC", "j-1", "task/0", strings.Repeat("a", 53)} {
		var r *term.Refusal
		if _, err := jobspec.JobPrefix(in); !errors.As(err, &r) || r.Status != 2 {
			t.Errorf("%q: got %v, want a usage error", in, err)
		}
	}
}

// A paused task is reported once per attempt, even without a terminal.
func TestFollowerPaused(t *testing.T) {
	first := wire.JobEvent{Kind: wire.Paused, Attempt: 1}
	second := wire.JobEvent{Kind: wire.Paused, Attempt: 2}
	out, errs, _ := follow(t, 1, false, first, first, second, second)
	if out != "" || strings.Count(errs, "meshctl account top-up j-") != 2 {
		t.Errorf("got stdout %q, stderr %q; want one top-up hint per attempt on stderr", out, errs)
	}
}

// If the provider's error text equals the end reason, the message contains it only once.
func TestFailureTextIsNotRepeated(t *testing.T) {
	r := record.Signed[record.Receipt]{Value: record.Receipt{Outcome: record.Outcome{End: record.Cancelled}}}
	x := taskOutcome{Receipt: &r, manifest: record.Manifest{Error: record.Cancelled.String()}}
	if err := x.failure("j-1", false); err == nil || err.Error() != "j-1: cancelled" {
		t.Errorf("got %v, want j-1: cancelled", err)
	}
}
