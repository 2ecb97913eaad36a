package servecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/members"
	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/cli/internal/term"
	"idlemesh/gpu/model/protocol"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
)

func (t Commands) publishingCommands() []*cli.Command {
	return []*cli.Command{
		{
			Name: "publish", Usage: "Sign a model and store it unencrypted, so that every member can serve it",
			ArgsUsage:   "NAME",
			Description: "meshctl models publish llama\nmeshctl models publish llama --licence llama3.2 --no-benchmark",
			Flags: append([]cli.Flag{
				&cli.StringFlag{
					Name: "licence", Aliases: []string{"license"},
					Usage: "`NAME` of the licence that lets you share the model (default: as in the catalogue)",
				},
				&cli.BoolFlag{Name: "no-benchmark", Usage: "Do not run one request to measure the speed and the price"},
			}, replicaFlags()...),
			Action: term.WithOperands(1, 1, t.publishModel),
		},
		{
			Name: "unpublish", Usage: "Withdraw a model that you have published", ArgsUsage: "NAME",
			Description: "meshctl models unpublish llama\nmeshctl models unpublish llama -o json",
			Action:      term.WithOperands(1, 1, t.unpublishModel),
		},
		{
			Name: "use", Usage: "Add a published model to the catalogue, without downloading it",
			ArgsUsage:   "[PUBLISHER/]NAME",
			Description: "meshctl models use llama\nmeshctl models use 5wq2k7rn/llama --name chat",
			Flags:       []cli.Flag{&cli.StringFlag{Name: "name", Usage: "`NAME` of the model (default: as published)"}},
			Action:      term.WithOperands(1, 1, t.useModel),
		},
	}
}

func (t Commands) publishModel(c *cli.Context, args []string) error {
	cat, err := catalogueOf(c)
	if err != nil {
		return err
	}
	e, err := cat.Get(args[0])
	switch e.Licence = strings.TrimSpace(cmp.Or(c.String("licence"), e.Licence)); {
	case err != nil:
		return notFoundError(c, args[0], err)
	case e.Origin != nil:
		return term.Usage("", "models publish: %s is already published as %v", e.Name, e.Origin)
	case e.Adapter != nil:
		return term.Usage("publish the base model", "models publish: %s has an adapter, which is never public", e.Name)
	case e.Licence == "":
		return term.Usage("--licence NAME, if that licence lets you share it",
			"models publish: the licence of %s is unknown", e.Name)
	case e.Engine.Draft != nil:
		t.State("note", "the draft model is not published")
	}
	if _, err := readReplicaFlags(c); err != nil {
		return err
	}
	if c.Bool("no-benchmark") || e.Pipeline != nil {
		err := term.RefuseFlags(c, strings.Join(jobOptions, " "),
			"applies to the replica of a language model's benchmark, and none will run", "leave it out")
		if err != nil {
			return err
		}
	}
	return localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) error {
		p, err := t.publish(ctx, c, cl, e)
		if p == nil {
			return err
		}
		v := publishedView(*p)
		return errors.Join(t.showView(c, v), err)
	})
}

// publish publishes a model, benchmarks the published copy, and publishes it again with the result.
func (t Commands) publish(
	ctx context.Context, c *cli.Context, cl *client.Client, e catalogue.Entry,
) (*catalogue.Published, error) {
	send := func(figures ...catalogue.DeviceStats) (*catalogue.Published, error) {
		scr := term.NewScreen(t.Terminal)
		defer scr.Close()
		return e.Publish(ctx, cl, figures, scr.Moved)
	}
	p, err := send()
	if p == nil || c.Bool("no-benchmark") || e.Pipeline != nil {
		return p, err
	}
	figures, failed := t.benchmark(ctx, c, cl, p.Entry)
	if failed != nil {
		t.State("warning", "published without a speed and a price; publish it again to measure them: "+failed.Error())
		return p, cmp.Or(ctx.Err(), err)
	}
	measured, err := send(figures)
	if measured != nil {
		measured.Stats.Warm = t.warmCopies(ctx, cl, measured.Entry.Origin)
	}
	return cmp.Or(measured, p), err
}

func (t Commands) warmCopies(ctx context.Context, cl *client.Client, o *catalogue.Origin) []catalogue.Placement {
	all, _ := catalogue.ListPublished(ctx, cl, func(error) {}) // The list only adds to a result that is complete.
	for _, p := range catalogue.Select(all, o.Publisher.String()+"/"+o.Name) {
		return p.Stats.Warm
	}
	return []catalogue.Placement{}
}

// benchmark times a single stream of sampled text, which speculation hardly speeds up.
func (t Commands) benchmark(
	ctx context.Context, c *cli.Context, cl *client.Client, model catalogue.Entry,
) (f catalogue.DeviceStats, err error) {
	const tokens, tries = 128, 8
	options := sessionOptions{model: model, events: t.Err, ownReplica: true}
	_, err = t.withSession(ctx, c, cl, options, func(s session) error {
		var credits, seconds, timed float64
		for seed := uint64(0); seed < tries && f.Tokens < tokens; seed++ {
			a, err := s.complete(ctx, protocol.Request{
				Text: "Once upon a time", MaxTokens: tokens, Sampling: protocol.Sampling{Seed: seed, Temperature: 1},
			}, func([]byte) {})
			if err != nil {
				return err
			}
			f.Tokens, credits = f.Tokens+float64(a.Usage.Completion), credits+a.Usage.Cost
			if a.PerSecond > 0 {
				timed, seconds = timed+float64(a.Usage.Completion-1), seconds+float64(a.Usage.Completion-1)/a.PerSecond
			}
		}
		stats, err := model.Stats(ctx, cl)
		if err != nil || timed == 0 || len(stats.Warm) == 0 {
			return cmp.Or(err, errors.New("the replica wrote too few tokens, or has ended"))
		}
		d := stats.Warm[0].Device
		f.Device, f.Simulated, f.Benchmark, f.At = d.Model, d.Simulated, true, record.At(time.Now())
		f.PerSecond, f.PerMillion = timed/seconds, 1e6*credits/f.Tokens
		return nil
	})
	return f, err
}

func (t Commands) unpublishModel(c *cli.Context, args []string) error {
	type view struct {
		Name string `json:"name"`
	}
	return localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) error {
		prefix, name := path.Dir(args[0]), path.Base(args[0])
		_, _, errID := record.IDRange(prefix) // Any other prefix is part of a catalogue name, which publish drops.
		if errID == nil && len(prefix) >= len(cl.ID().Short()) && !strings.HasPrefix(cl.ID().String(), prefix) {
			return term.Usage("meshctl models ls", "models unpublish: %.80q is another publisher's model", args[0])
		}
		if err := cl.Unpublish(ctx, name); err != nil {
			return fmt.Errorf("models unpublish: %w", err)
		}
		return term.Show(t.Terminal, c, view{name},
			[]term.Column[view]{{Head: "unpublished", Cell: func(v view) string { return v.Name }}})
	})
}

func (t Commands) useModel(c *cli.Context, args []string) error {
	if err := catalogue.CheckName(c.String("name")); err != nil && c.IsSet("name") {
		return term.Usage("", "models use: --%v", err)
	}
	cat, err := catalogueOf(c)
	if err != nil {
		return err
	}
	return localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) error {
		p, err := t.findPublished(ctx, c, cl, args[0])
		if err != nil {
			return err
		}
		e := p.Entry
		e.Name = cmp.Or(c.String("name"), e.Name)
		old, err := cat.Get(e.Name)
		if err == nil && (old.Origin == nil || old.Origin.Publisher != e.Origin.Publisher) {
			return term.Usage("--name OTHER, or meshctl models rm "+e.Name,
				"models use: the catalogue already has another model named %s", e.Name)
		}
		if err := cat.Put(e); err != nil {
			return fmt.Errorf("models use: %w", err)
		}
		defer t.Hint("next", "meshctl serve, or meshctl run "+e.Name)
		v := viewOf(cat, e)
		v.Stats = p.Stats
		return term.Show(t.Terminal, c, v, v.columns())
	})
}

// findPublished returns the only published model with a name. Anyone can publish under any name, so it never chooses
// among several.
func (t Commands) findPublished(
	ctx context.Context, c *cli.Context, cl *client.Client, name string,
) (p catalogue.Published, err error) {
	all, err := catalogue.ListPublished(ctx, cl, t.warn)
	if err != nil {
		return p, err
	}
	query := name
	if publisher, model, qualified := strings.Cut(name, "/"); qualified {
		var ids []record.NodeID
		for _, p := range all {
			ids = append(ids, p.Entry.Origin.Publisher)
		}
		if publisher, err = members.Expand(ctx, cl, publisher, members.Account, ids); err != nil {
			return p, err
		}
		query = publisher + "/" + model
		if len(catalogue.Select(all, query)) == 0 { // A listing names a key, whose account may have an ID of its own.
			accounts, err := cl.Accounts(ctx, ids...)
			if err != nil {
				return p, err
			}
			all = publishedByAccount(all, accounts, publisher)
			query = "/" + model
		}
	}
	switch all = catalogue.Select(all, query); len(all) {
	case 0:
		return p, notFoundError(c, name, catalogue.ErrNotFound)
	case 1:
		return all[0], nil
	}
	var names []string
	for _, p := range all[:min(len(all), 8)] {
		o := p.Entry.Origin
		if slices.ContainsFunc(all, func(q catalogue.Published) bool {
			return q.Entry.Origin.Publisher != o.Publisher && q.Entry.Origin.String() == o.String()
		}) {
			names = append(names, o.Publisher.String()+"/"+o.Name)
		} else {
			names = append(names, o.String())
		}
	}
	return p, term.Usage("name one of "+strings.Join(names, ", "), "%s%d keys have published a model named %q",
		term.Prefix(term.CommandName(c)), len(all), name)
}

// publishedByAccount returns the models whose publisher's account has an ID with the given prefix.
func publishedByAccount(
	all []catalogue.Published, accounts map[record.NodeID]record.NodeID, prefix string,
) []catalogue.Published {
	return slices.DeleteFunc(slices.Clone(all), func(p catalogue.Published) bool {
		return !strings.HasPrefix(accounts[p.Entry.Origin.Publisher].String(), prefix)
	})
}

func (t Commands) warn(err error) { t.State("warning", term.Clean(err.Error())) }
