package cmd

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/market"
	"idlemesh/mesh/wire"
)

// quietWait is how long a job may wait before a command without a terminal says why.
const quietWait = 3 * time.Second

// providerStates counts the mesh's devices by state, such as "1 busy, 2 paused". It returns "" if it cannot list them.
func providerStates(ctx context.Context, cl *client.Client) string {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	reserve, counts := localnode.ReservePrice(ctx, cl), map[string]int{}
	const closed = "outside its hours"
	now, returns := record.At(time.Now()), record.Millis(math.MaxInt64)
	for n, err := range cl.Nodes(ctx) {
		if err != nil {
			return ""
		}
		for _, d := range n.PerDevice() {
			state := term.OfferState(d.Offer, reserve)
			if strings.HasPrefix(state, "opens") {
				state, returns = closed, min(returns, term.NextOpening(d.Offer, now))
			}
			counts[state]++
		}
	}
	var parts []string
	for state, n := range counts {
		if state == closed {
			state += " for another " + humanize.Age(returns-now)
		}
		parts = append(parts, fmt.Sprint(n, " ", humanize.Plural(n, "device"), " ", state))
	}
	slices.Sort(parts)
	return strings.Join(parts, ", ")
}

func waitText(e wire.JobEvent) string {
	if e.Text != "" {
		return term.Clean(e.Text)
	}
	if e.Auction == nil {
		return "all eligible nodes are busy"
	}
	if e.Auction.Fit == 0 {
		return term.Fit(*e.Auction) + " fit, but more may connect"
	}
	return term.Fit(*e.Auction) + ", none free"
}

// explainWait tells the user why none of the job's tasks is running, or why a task that has lost its node has not
// restarted. Without a terminal, a wait for busy nodes is reported only once it has lasted a while.
func (f *follower) explainWait(ctx context.Context, cl *client.Client, e wire.JobEvent) {
	text := func() string {
		return strings.Join(slices.DeleteFunc(
			[]string{waitText(e), providerStates(ctx, cl), "meshctl job explain " + f.job.JobID()},
			func(s string) bool { return s == "" }), " · ")
	}
	if f.t.Live() {
		f.say("waiting", text())
		return
	}
	if a := e.Auction; a != nil && (a.Fit == 0 || slices.ContainsFunc(a.Others, isAbsent)) {
		f.t.State("waiting", text())
		return
	}
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	f.stopWaiting = func() { cancel(); <-done }
	go func() {
		defer close(done)
		if delay.Sleep(ctx, quietWait) {
			f.t.State("waiting", text())
		}
	}()
}

func isAbsent(c wire.Count) bool { return c.Why == "paused" || c.Why == market.Later.String() }

// endWait keeps an earlier explainWait from printing anything more.
func (f *follower) endWait() {
	if f.stopWaiting != nil {
		f.stopWaiting()
		f.stopWaiting = nil
	}
}

// sleepPollEvery is how often a follower asks whether a durable service sleeps, for which there is no event.
const sleepPollEvery = 5 * time.Second

// reportSleep shows when a durable service sleeps, until ctx is cancelled. Without progress bars it says so only once.
func (f *follower) reportSleep(ctx context.Context, cl *client.Client) {
	const text = "the service has freed its device until its next call"
	var wasAsleep, isReported bool
	for pause := time.Second; delay.Sleep(ctx, pause); pause = sleepPollEvery {
		info, err := jobOf(ctx, cl, f.job)
		if err != nil || info.IsAsleep() == wasAsleep {
			continue
		}
		wasAsleep = info.IsAsleep()
		f.mu.Lock()
		switch {
		case wasAsleep && f.scr.Off && !isReported:
			isReported = true
			f.endLine()
			f.t.State(wire.Asleep, text)
		case wasAsleep:
			f.bar("task", 0, 0, wire.Asleep+": "+text)
		case info.Running > 0:
			f.bar("task", 0, 0, f.places[0])
		}
		f.mu.Unlock()
	}
}
