package cmd

import (
	"cmp"
	"context"
	"fmt"

	"github.com/urfave/cli/v2"
	"golang.org/x/sync/errgroup"

	"idlemesh/cli/internal/cmd/marketcmd"
	"idlemesh/cli/internal/handover"
	"idlemesh/cli/internal/term"
	"idlemesh/mesh/client"
	"idlemesh/mesh/wire"
)

// quote implements a dry run: it plans the job and prints its estimated price. It tries to print the price even if no
// provider fits the job.
func (t commands) quote(ctx context.Context, c *cli.Context, cl *client.Client, s submission) error {
	if err := t.fit(ctx, cl, s); err != nil {
		if !term.ForPeople(c) && term.Status(err) == term.Codes[wire.NoMatch] {
			_ = t.dryRun(ctx, c, cl, s, client.Survey{}, err) // The planning error is the more useful one.
		}
		return err
	}
	survey, err := s.MeasureNear(ctx, t.Terminal, cl)
	if err != nil && !wire.Is(err, wire.NoMatch) {
		return err
	}
	return cmp.Or(err, t.dryRun(ctx, c, cl, s, survey, err))
}

// dryRun prints a job's quote. The refusal is the error with which submit has already failed, or nil.
func (t commands) dryRun(
	ctx context.Context, c *cli.Context, cl *client.Client, s submission, survey client.Survey, refusal error,
) error {
	if t.Records {
		s.Progress = t.ProgressRecords()
	}
	handover.Report(ctx, "quote", s.Request)
	plan := marketcmd.Plan{Survey: survey, DeviceMemory: s.DeviceMemory, Format: s.Format}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var metering errgroup.Group // It takes one core, while the forecast hashes the inputs and waits for the gateway.
	if s.Fixed {
		metering.Go(func() (err error) {
			plan.Work, err = measureWork(ctx, c, cl, s.Options)
			return err
		})
	}
	forecast, err := cl.Forecast(ctx, s.Request)
	if err != nil {
		cancel()
		err = fmt.Errorf("submit: %w", err)
	}
	if err := cmp.Or(err, metering.Wait()); err != nil {
		return err
	}
	forecast.Refusal = cmp.Or(refusal, forecast.Refusal)
	plan.Forecast = &forecast
	return t.market().DryRunPlan(ctx, c, cl, s.Request, plan)
}
