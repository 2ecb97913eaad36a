// Package nodeweb is what node run --http serves beside its node, and meshctl dashboard.
package nodeweb

import (
	"context"
	"errors"
	"os"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/urfave/cli/v2"

	"idlemesh/cli/dashboard"
	"idlemesh/cli/internal/httpflags"
	"idlemesh/cli/localnode"
	"idlemesh/cli/term"
	"idlemesh/mesh/node"
	"idlemesh/mesh/serving/web"
)

// Flags are those that Start reads.
func Flags() []cli.Flag { return httpflags.Flags("the dashboard, /healthz, /readyz and /metrics", "") }

// Start serves, if the flags say so, for the node that will run in home with cfg, until stop.
func Start(c *cli.Context, home string, cfg *node.Config) (stop func(), err error) {
	if c.String("http") == "" {
		return func() {}, nil
	}
	_, key, err := localnode.HomeAndKey(c)
	if err != nil {
		return nil, err
	}
	metrics, log := prometheus.NewRegistry(), cfg.Log
	cfg.Network.Metrics, cfg.Ledger.Metrics, cfg.Workers.Metrics = metrics, metrics, metrics
	s, err := httpflags.Open(c, web.Config{Metrics: metrics, Log: log, Ready: func(context.Context) error { return ready(home) }})
	if err != nil {
		return nil, err
	}
	refused := new(dashboard.Refusals)
	cfg.Network.Refused = refused.Add
	pages := dashboard.New(localnode.User{Home: home, Key: key}, dashboard.Config{Policy: c.String("policy"), Floor: c.String("floor"), Refused: refused})
	link := "meshctl dashboard --link " + s.URL()
	if term.IsTerminal(c.App.ErrWriter) { // logs are read by more people than may spend
		link = s.OwnerURL("/")
	}
	log.Info("serves HTTP", "at", s.URL(), "pages", link)
	ctx, cancel := context.WithCancel(c.Context)
	done := make(chan struct{})
	go func() {
		defer close(done)
		if err := pages.Run(ctx, s); err != nil {
			log.Error("serves HTTP no more", "why", err)
		}
	}()
	return func() { cancel(); <-done }, nil
}

// ready fails until this process has announced that its node answers.
func ready(home string) error {
	if _, base, err := localnode.OwnMesh(home); err == nil {
		if h, found := localnode.FindHolder(base); found && h.PID == os.Getpid() {
			return nil
		}
	}
	return errors.New("the node does not answer yet")
}
