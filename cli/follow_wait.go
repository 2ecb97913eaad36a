package cli

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"idlemesh/cli/localnode"
	"idlemesh/cli/term"
	"idlemesh/mesh/client"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/wire"
)

// quietWait is how long a job may wait before a command without a terminal says why.
const quietWait = 3 * time.Second

// providerStates counts the mesh's devices by state, such as "1 busy, 2 paused". It returns "" if it cannot list them.
func providerStates(ctx context.Context, cl *client.Client) string {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	reserve, counts := localnode.ReservePrice(ctx, cl), map[string]int{}
	for n, err := range cl.Nodes(ctx) {
		if err != nil {
			return ""
		}
		for _, d := range n.PerDevice() {
			state := term.OfferState(d.Offer, reserve)
			if strings.HasPrefix(state, "opens") {
				state = "outside selling hours"
			}
			counts[state]++
		}
	}
	var parts []string
	for state, n := range counts {
		parts = append(parts, fmt.Sprint(n, " ", humanize.Plural(n, "device"), " ", state))
	}
	slices.Sort(parts)
	return strings.Join(parts, ", ")
}

func waitText(e wire.JobEvent) string {
	if e.Auction == nil {
		return "all eligible nodes are busy"
	}
	return term.Fit(*e.Auction) + ", none free"
}

// explainWait says why no task of the job runs. Without a terminal, it does so only if the next event takes a while.
func (f *follower) explainWait(ctx context.Context, cl *client.Client, fit string) {
	text := func() string {
		return strings.Join(slices.DeleteFunc(
			[]string{fit, providerStates(ctx, cl), "meshctl job explain " + f.job.JobID()},
			func(s string) bool { return s == "" }), " · ")
	}
	if f.t.Live() {
		f.say("waiting", text())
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

// endWait keeps an earlier explainWait from printing anything more.
func (f *follower) endWait() {
	if f.stopWaiting != nil {
		f.stopWaiting()
		f.stopWaiting = nil
	}
}
