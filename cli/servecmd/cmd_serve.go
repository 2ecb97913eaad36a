// Package servecmd is the commands that serve models: serve, models and key api.
package servecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/httpflags"
	"idlemesh/cli/jobspec"
	"idlemesh/cli/localnode"
	"idlemesh/cli/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/serving/apikey"
	"idlemesh/mesh/serving/catalogue"
	"idlemesh/mesh/serving/openai"
	"idlemesh/mesh/serving/replica"
	"idlemesh/mesh/serving/web"
)

// Commands makes the commands, which print to its terminal.
type Commands struct{ term.Terminal }

const defaultAddr = "127.0.0.1:8080"

// jobOptions are those of submit that replicas take.
var jobOptions = []string{"tier", "max-price", "max-total", "gpu", "region", "min-reliability"}

// ServeCommand is meshctl serve.
func (t Commands) ServeCommand() *cli.Command {
	flags := append(httpflags.Flags("the API and the playground", defaultAddr),
		&cli.IntFlag{Name: "min-replicas", Usage: "keep `N` replicas of each model loaded, each on another node"},
		&cli.IntFlag{Name: "max-replicas", Value: 4, Usage: "start up to `N` of each as requests queue"},
		&cli.IntFlag{Name: "queue", Value: 64, Usage: "refuse a key that has `N` requests waiting for a model"},
		&cli.DurationFlag{Name: "idle", Value: 5 * time.Minute, Usage: "stop a replica that was not needed for `TIME`"},
		&cli.StringFlag{Name: "module", Usage: "run the chat module in `FILE`, not the one that came with meshctl"})
	for _, o := range jobspec.Known {
		if slices.Contains(jobOptions, o.Name) {
			flags = append(flags, &cli.StringFlag{Name: o.Name, Usage: "for each replica: " + o.Usage})
		}
	}
	return &cli.Command{Name: "serve", Usage: "answer OpenAI's clients with your models, until Ctrl-C", Flags: flags,
		Description: "meshctl serve\nmeshctl serve --http :8080 --min-replicas 2 --max-price 0.30", Action: term.NoOperands(t.serve)}
}

// A server is what serve has read and opened.
type server struct {
	Commands
	c         *cli.Context
	catalogue catalogue.Catalogue
	cfg       replica.Config
	http      *web.Server
	mesh      replica.Mesh
	pool      *replica.Pool
	complaint string // about the catalogue, the last
}

func (t Commands) serve(c *cli.Context) (err error) {
	metrics, log := prometheus.NewRegistry(), slog.New(term.NewEventLog(t.Err))
	s := &server{Commands: t, c: c, cfg: replica.Config{Min: c.Int("min-replicas"), Max: c.Int("max-replicas"), Queue: c.Int("queue"), Idle: c.Duration("idle"), Metrics: metrics, Log: log}}
	job, err := s.readFlags()
	if err != nil {
		return err
	}
	if s.catalogue, err = catalogueOf(c); err != nil {
		return err
	}
	base := filepath.Join(s.catalogue.Home, "serve")
	lock, err := localnode.TakeNodeLock(base)
	if errors.Is(err, localnode.ErrTaken) {
		return &term.Refusal{Status: 1, Text: fmt.Sprintf("serve: process %d serves this home already", localnode.LockPID(base)), Next: "use that one: it finds new models and keys by itself"}
	} else if err != nil {
		return err
	}
	defer lock.Release()
	if s.http, err = httpflags.Open(c, web.Config{Metrics: metrics, Ready: s.ready, Drain: 30 * time.Second, Log: log}); err != nil {
		return err
	}
	defer s.http.Close()
	if keys, err := apikey.In(s.catalogue.Home).List(); s.http.NeedsKeys() && len(keys) == 0 {
		return cmp.Or(err, term.Usage("meshctl key api new NAME", "serve: others can reach this server, so it needs API keys, and there is none"))
	}
	if err := t.loadModule(c, job); err != nil {
		return err
	}
	host, _ := os.Hostname() // the home alone will do
	name := s.catalogue.Key.Secret("server " + host + base)
	return localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) error {
		s.mesh = replica.Mesh{Client: cl, Terms: job.Request, Server: fmt.Sprintf("%x", name[:8]), Log: log}
		return s.run(ctx)
	})
}

func (s *server) readFlags() (*jobspec.Options, error) {
	switch c := s.cfg; {
	case c.Min < 0 || c.Max < 1 || c.Min > c.Max && s.c.IsSet("max-replicas"):
		return nil, term.Usage("", "serve: want --max-replicas of at least 1, and --min-replicas from 0 to that")
	case c.Queue < 1 || c.Idle <= 0:
		return nil, term.Usage("", "serve: want --queue and --idle above 0")
	}
	var settings []jobspec.Setting
	for _, name := range jobOptions {
		if s.c.IsSet(name) {
			settings = append(settings, jobspec.Setting{Option: name, Text: s.c.String(name), Where: "serve: --" + name})
		}
	}
	return jobspec.Read(settings)
}

func (s *server) run(ctx context.Context) error {
	if err := s.mesh.Sweep(ctx); err != nil {
		return err
	}
	s.pool = replica.New(s.models, s.mesh.Launch, s.cfg)
	meter := apikey.NewMeter(apikey.In(s.catalogue.Home))
	openai.API{Pool: s.pool, Meter: meter, Price: s.price, Log: s.cfg.Log}.Mount(s.http)
	if err := s.greet(); err != nil {
		return err
	}
	life, end := context.WithCancel(context.WithoutCancel(ctx)) // answers under way still need the pool
	var work sync.WaitGroup
	work.Go(func() { s.pool.Run(life) })
	work.Go(func() { meter.Run(life) })
	defer context.AfterFunc(ctx, func() { s.cfg.Log.Info("stops once the answers under way have ended") })()
	err := s.http.Run(ctx)
	end()
	work.Wait()
	return errors.Join(err, meter.Close())
}

func (s *server) greet() error {
	if len(s.pool.Models()) == 0 {
		s.State("models", "none yet · add one while this runs: meshctl models add FILE.gguf")
	}
	type view struct {
		BaseURL    string `json:"base_url"`
		Playground string `json:"playground"`
		NeedsKey   bool   `json:"needs_key"`
	}
	return term.Show(s.Terminal, s.c, view{s.http.URL() + "/v1", s.http.URL() + "/", s.http.NeedsKeys()}, []term.Column[view]{
		{Head: "base url", Cell: func(v view) string { return v.BaseURL }},
		{Head: "playground", Cell: func(v view) string { return v.Playground }},
		{Head: "needs a key", Cell: func(v view) string { return term.YesNo(v.NeedsKey) }},
	})
}

func (s *server) models() []catalogue.Entry {
	entries, err := s.catalogue.List()
	if err != nil && err.Error() != s.complaint {
		s.complaint = err.Error()
		s.cfg.Log.Warn("not all models are served", "why", err)
	}
	return entries
}

func (s *server) price(m replica.Status) float64 {
	p := s.mesh.Client.Mesh().Value.Params
	return m.Estimate(p, cmp.Or(m.Rate, s.mesh.Terms.MaxPrice, p.Reserve))
}

func (s *server) ready(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	if _, err := s.mesh.Client.Status(ctx, record.NodeID{}); err != nil {
		return errors.New("the gateway does not answer")
	}
	if !s.pool.Ready() {
		return errors.New("a model has no replica")
	}
	return nil
}
