package claims

import (
	"context"
	"crypto/rand"
	"log/slog"
	"time"

	"golang.org/x/time/rate"

	"idlemesh/ledger/record"
)

// A gateway writes reportBurst entries with test results at once, and then stays within the ledger's limit.
const (
	reportBurst = 128
	reportEvery = 25 * time.Second
)

// Ledger writes the gateway's entries.
type Ledger interface {
	Write(context.Context, ...record.Entry) error
}

// A Reporter writes test results to the ledger in batches.
type Reporter struct {
	ledger  Ledger
	log     *slog.Logger
	results chan record.ClaimTest
}

// NewReporter returns a reporter with an empty queue.
func NewReporter(ledger Ledger, log *slog.Logger) *Reporter {
	return &Reporter{ledger: ledger, log: log, results: make(chan record.ClaimTest, record.MaxClaimTests)}
}

// Report queues a test result for the ledger.
func (r *Reporter) Report(ctx context.Context, t record.ClaimTest) {
	if t.Status == record.Refuted {
		r.log.Warn("claim refuted", "node", t.Node.Short(), "device", t.Device, "claim", t.Claim)
	}
	select {
	case r.results <- t:
	case <-ctx.Done():
	}
}

// Run appends queued test results to the ledger until ctx is cancelled. A lost result is only tested again.
func (r *Reporter) Run(ctx context.Context) {
	const most = 64 // This many results fit an entry even if each has the longest region.
	limit := rate.NewLimiter(rate.Every(reportEvery), reportBurst)
	for {
		var tests []record.ClaimTest
		select {
		case t := <-r.results:
			tests = append(tests, t)
		case <-ctx.Done():
			return
		}
		if limit.Wait(ctx) != nil {
			return
		}
		for len(tests) < most && len(r.results) > 0 {
			tests = append(tests, <-r.results)
		}
		e := record.Entry{Kind: record.TypeObservation, Observation: &record.Observation{Tests: tests}}
		rand.Read(e.Idem[:])
		if err := r.ledger.Write(ctx, e); err != nil && ctx.Err() == nil {
			r.log.Warn("cannot record test results", "err", err)
		}
	}
}
