// Package servecmd implements meshctl serve, models and key api.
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

	"idlemesh/cli/internal/handover"
	"idlemesh/cli/internal/httpflags"
	"idlemesh/cli/internal/jobspec"
	"idlemesh/cli/internal/lender"
	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/report/pricing"
	"idlemesh/cli/internal/serving/apikey"
	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/cli/internal/serving/openai"
	"idlemesh/cli/internal/serving/replica"
	"idlemesh/cli/internal/serving/web"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
)

// Commands builds this package's commands, which print to the embedded terminal.
type Commands struct{ term.Terminal }

const defaultAddr = "127.0.0.1:8080"

// jobOptions are the options of `meshctl submit` that apply to replicas.
var jobOptions = []string{"tier", "max-price", "max-total", "gpu", "region", "min-reliability", "badge", "isolation",
	"provider", "audit", "retention"}

// ServeCommand returns `meshctl serve`.
func (t Commands) ServeCommand() *cli.Command {
	flags := append(httpflags.Flags("the API and the playground", defaultAddr), httpflags.OriginFlag(),
		&cli.IntFlag{Name: "min-replicas", Usage: "Keep at least `N` replicas of each model loaded, on separate nodes"},
		&cli.IntFlag{Name: "max-replicas", Value: 4, Usage: "Scale each model up to `N` replicas as requests queue"},
		&cli.IntFlag{
			Name:  "queue",
			Value: 64,
			Usage: "Queue at most `N` requests per API key and model, and reject the rest",
		},
		&cli.DurationFlag{Name: "idle", Value: 5 * time.Minute, Usage: "Stop a replica that has been idle for `TIME`"},
		&cli.StringFlag{Name: "module", Usage: "Run the chat module in `FILE` instead of the bundled one"},
		&cli.BoolFlag{Name: "fetch-images", Usage: "Download images that requests name by public URLs"},
		&cli.StringSliceFlag{Name: "ignore-field", Usage: "Drop the field `NAME` of requests, instead of refusing it"},
		traceFlag())
	flags = append(flags, jobFlags("For each replica, ")...)
	return &cli.Command{Name: "serve", Usage: "Serve your models over an OpenAI-compatible API until Ctrl-C",
		Flags:       flags,
		Description: "meshctl serve\nmeshctl serve --http :8080 --min-replicas 2 --max-price 0.30",
		Action:      term.NoOperands(t.serve)}
}

// A server holds the state of a running `meshctl serve`.
type server struct {
	Commands
	c           *cli.Context
	catalogue   catalogue.Catalogue
	cfg         replica.Config
	http        *web.Server
	mesh        replica.Mesh
	infer       inferModule
	splitter    *replica.Splitter
	pool        *replica.Pool
	lastListErr string // last catalogue error that was logged
}

func (t Commands) serve(c *cli.Context) (err error) {
	restore := t.OutliveLogReader()
	defer restore()
	metrics, log := prometheus.NewRegistry(), slog.New(term.NewEventLog(t.Err))
	s := &server{
		Commands: t, c: c, cfg: replica.Config{
			Min: c.Int("min-replicas"), Max: c.Int("max-replicas"), Queue: c.Int("queue"), Idle: c.Duration("idle"),
			Metrics: metrics, Log: log,
			ShareBases: !c.IsSet("module"), // The user's module may be older than shared adapters.
		},
	}
	defer quietFLAC()()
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
		return &term.Refusal{
			Status: 1, Text: fmt.Sprintf("serve: a server is already running for this home (process %d)",
				localnode.LockPID(base)), Next: "use that server; it picks up new models and keys automatically",
		}
	} else if err != nil {
		return err
	}
	defer lock.Release()
	if s.http, err = httpflags.Open(c, web.Config{
		Metrics: metrics, Ready: s.ready, Drain: 30 * time.Second, Log: log,
	}); err != nil {
		return err
	}
	defer s.http.Close()
	if err := lock.Announce(localnode.Holder{Addr: s.http.URL()}); err != nil { // The dashboard links to the playground.
		return err
	}
	if keys, err := apikey.In(s.catalogue.Home).List(); s.http.Exposed() && len(keys) == 0 {
		return cmp.Or(err, term.Usage("meshctl key api new NAME",
			"serve: this server is reachable from other machines, so it requires API keys, but none exist"))
	}
	if err := s.loadModules(job); err != nil {
		return err
	}
	host, _ := os.Hostname() // Without a host name, the home's path alone identifies the server.
	name := s.catalogue.Key.Secret("server " + host + base)
	return localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) error {
		if err := errors.Join(job.ResolveMembers(ctx, cl), job.ResolveNode(ctx, cl)); err != nil {
			return err
		}
		job.WarnOfRegion(t.Terminal, cl.Mesh().Value)
		s.mesh = replica.Mesh{Client: cl, Terms: job.Request, Server: fmt.Sprintf("%x", name[:8]), Log: log}
		return s.run(ctx)
	})
}

func (s *server) readFlags() (*jobspec.Options, error) {
	switch c := s.cfg; {
	case c.Min < 0 || c.Max < 1 || c.Min > c.Max && s.c.IsSet("max-replicas"):
		return nil, term.Usage("",
			"serve: --max-replicas must be at least 1, and --min-replicas between 0 and --max-replicas")
	case c.Queue < 1 || c.Idle <= 0:
		return nil, term.Usage("", "serve: --queue and --idle must be positive")
	}
	return readReplicaFlags(s.c)
}

func (s *server) run(ctx context.Context) error {
	if err := s.mesh.Sweep(ctx); err != nil {
		return err
	}
	s.cfg.Demand = &s.mesh
	s.pool = replica.New(s.models, s.launch, s.cfg)
	if !s.c.IsSet("module") { // Other commands expect the answers of the bundled module.
		defer lender.Start(lender.Dir(s.catalogue.Home, s.mesh.Client), s.pool, s.cfg.Log)()
	}
	meter := apikey.NewMeter(apikey.In(s.catalogue.Home))
	api := openai.API{
		Pool: s.pool, Meter: meter, Price: s.price, Log: s.cfg.Log,
		FetchImages: s.c.Bool("fetch-images"), Ignore: s.c.StringSlice("ignore-field"),
	}
	batches, runBatches, err := s.openBatches(api)
	if err != nil {
		return fmt.Errorf("serve: read the stored batches: %w", err)
	}
	api.Batches = batches
	api.Mount(s.http)
	if err := s.printURLs(); err != nil {
		return err
	}
	handover.Report(ctx, "serve", s.cfg, s.mesh.Terms, api.FetchImages, api.Ignore)
	// The pool outlives ctx, because in-flight requests still need it.
	poolCtx, stopPool := context.WithCancel(context.WithoutCancel(ctx))
	var work sync.WaitGroup
	work.Go(func() { s.pool.Run(poolCtx) })
	work.Go(func() { meter.Run(poolCtx) })
	work.Go(func() { runBatches(poolCtx) })
	defer context.AfterFunc(ctx, func() { s.cfg.Log.Info("shutting down after in-flight requests finish") })()
	err = s.http.Run(ctx)
	stopPool()
	work.Wait()
	return errors.Join(err, meter.Close())
}

func (s *server) printURLs() error {
	s.cfg.Log.Info("serving", "at", s.http.URL())
	if len(s.pool.Models()) == 0 {
		s.State("models", "none yet · add one while this runs: meshctl models add FILE.gguf, or models use NAME")
	}
	if s.http.NeedsKeys() && !s.http.Exposed() {
		if err := s.showLocalKey(); err != nil {
			return fmt.Errorf("serve: create your API key: %w", err)
		}
	}
	type view struct {
		BaseURL    string `json:"base_url"`
		Playground string `json:"playground"`
		NeedsKey   bool   `json:"needs_key"`
	}
	return term.Show(s.Terminal, s.c, view{s.http.URL() + "/v1", s.http.URL() + "/", s.http.NeedsKeys()},
		[]term.Column[view]{
			{Head: "base url", Cell: func(v view) string { return v.BaseURL }},
			{Head: "playground", Cell: func(v view) string { return v.Playground }},
			{Head: "needs a key", Cell: func(v view) string { return term.YesNo(v.NeedsKey) }},
		})
}

// showLocalKey tells the owner which key to send, and creates it at the first start. The key can spend credits, so it
// is printed to a terminal but never to a log file.
func (s *server) showLocalKey() error {
	keys := apikey.In(s.catalogue.Home)
	secret, err := keys.EnsureLocal()
	if err != nil {
		return err
	}
	where := "it is in " + keys.LocalFile()
	if term.IsTerminal(s.Err) {
		where = secret + " · also in " + keys.LocalFile()
	}
	s.State("api key", where+" · give it to the playground, or to a client as OPENAI_API_KEY")
	return nil
}

func (s *server) models() []catalogue.Entry {
	entries, err := s.catalogue.List()
	if err != nil && err.Error() != s.lastListErr {
		s.lastListErr = err.Error()
		s.cfg.Log.Warn("some models cannot be served", "why", err)
	}
	return slices.DeleteFunc(entries, func(e catalogue.Entry) bool { return s.catalogue.Stopped(e.Name) })
}

func (s *server) price(m replica.Status) float64 {
	return pricing.PerMillionTokens(s.c.Context, s.mesh.Client, s.mesh.Terms, m.Entry, m.Rate)
}

func (s *server) ready(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	if _, err := s.mesh.Client.Status(ctx, record.NodeID{}); err != nil {
		return errors.New("the gateway is not responding")
	}
	if !s.pool.Ready() {
		return errors.New("a model has no replica")
	}
	return nil
}
