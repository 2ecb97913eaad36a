package servecmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/handover"
	"idlemesh/cli/internal/jobspec"
	"idlemesh/cli/internal/lender"
	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/serving/apikey"
	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/cli/internal/serving/replica"
	"idlemesh/cli/internal/term"
	"idlemesh/gpu/model/protocol"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
)

// A session keeps a model's replicas for the length of a command, without an HTTP server. There is one replica, unless
// the command has the flag --max-replicas.
type session struct {
	model catalogue.Entry
	pool  *replica.Pool
}

// replicaFlags returns the flags for the price and the placement of a session's replica.
func replicaFlags() []cli.Flag { return jobFlags("For the replica, ") }

// jobFlags returns the flags of jobOptions, whose usage starts with the given words.
func jobFlags(lead string) (flags []cli.Flag) {
	for _, o := range jobspec.Known {
		usage := lead + strings.ToLower(o.Usage[:1]) + o.Usage[1:]
		switch {
		case !slices.Contains(jobOptions, o.Name):
		case o.Many:
			flags = append(flags, &cli.StringSliceFlag{Name: o.Name, Usage: usage})
		default:
			flags = append(flags, &cli.StringFlag{Name: o.Name, Usage: usage})
		}
	}
	return flags
}

func readReplicaFlags(c *cli.Context) (*jobspec.Options, error) {
	var settings []jobspec.Setting
	for _, o := range jobspec.Known {
		if !slices.Contains(jobOptions, o.Name) || !c.IsSet(o.Name) {
			continue
		}
		texts, where := []string{c.String(o.Name)}, term.Prefix(term.CommandName(c))+"--"+o.Name
		if o.Many {
			texts = c.StringSlice(o.Name)
		}
		for _, text := range texts {
			settings = append(settings, jobspec.Setting{Option: o.Name, Text: text, Where: where})
		}
	}
	return jobspec.Read(settings)
}

// sessionOptions configure withSession. All fields but ownReplica are required.
type sessionOptions struct {
	model      catalogue.Entry
	events     io.Writer // receives the replicas' events, which come at any time
	ownReplica bool      // the session must not use the replica of another command
}

// withSession starts to load a model, calls use, and stops the replica. The bill is valid even with an error.
func (t Commands) withSession(
	ctx context.Context, c *cli.Context, cl *client.Client, o sessionOptions, use func(session) error,
) (bill sessionBill, _ error) {
	log := term.NewEventLog(o.events)
	mesh, err := t.sessionMesh(ctx, c, cl, o.model)
	if err != nil {
		return bill, err
	}
	home, err := localnode.Home(c)
	if err != nil {
		return bill, err
	}
	var jobs jobList
	mesh.Log, mesh.Submitted = slog.New(log), jobs.add
	locks := takeSessionLocks(filepath.Join(lender.Dir(home, cl), "sessions"))
	defer locks.release()
	mesh.Server = locks.own
	adoptable := max(c.Int("max-replicas"), 1)
	if o.ownReplica {
		adoptable = 0
	}
	orphans, err := mesh.TakeOver(ctx, locks.killed, &o.model, adoptable)
	if err != nil {
		return bill, err
	}
	defer orphans.Cancel(ctx)
	launch := explainWaits(mesh.Launch, o.events)
	// Another command's replica need not meet the terms that these flags ask for.
	if !o.ownReplica && !c.IsSet("trace") && !slices.ContainsFunc(jobOptions, c.IsSet) {
		launch = lender.BorrowFirst(lender.Dir(home, cl), launch, o.events)
	}
	launch = orphans.Before(launch)
	cfg := replica.Config{Max: c.Int("max-replicas"), Demand: &mesh, Log: slog.New(warningsOnly{log})}
	handover.Report(ctx, "replicas", mesh.Terms, cfg.Max)
	s := session{o.model, replica.New(func() []catalogue.Entry { return []catalogue.Entry{o.model} }, launch, cfg)}
	stopLending := lender.Start(lender.Dir(home, cl), s.pool, cfg.Log)
	poolCtx, stopPool := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() { s.pool.Run(poolCtx) })
	// An empty group starts the replica, which then stops again if the session stays idle.
	if _, err = s.pool.Submit(o.model.Name, "", nil, nil); err == nil {
		err = localnode.WithCreditHint(ctx, cl, use(s))
	}
	stopLending()
	stopPool()
	running.Wait()
	return jobs.bill(ctx, cl, s.pool), err
}

// sessionMesh returns the launcher of a model's replicas, with the terms of the command's flags.
func (t Commands) sessionMesh(
	ctx context.Context, c *cli.Context, cl *client.Client, model catalogue.Entry,
) (replica.Mesh, error) {
	job, err := readReplicaFlags(c)
	if err != nil {
		return replica.Mesh{}, err
	}
	if model.Pipeline == nil {
		err = t.loadModule(c, job)
	} else {
		job.Module, err = new(inferModule).load(ctx, t.Terminal)
	}
	if err != nil {
		return replica.Mesh{}, err
	}
	splitter, err := t.newSplitter(c)
	if err = errors.Join(err, job.ResolveMembers(ctx, cl), job.ResolveNode(ctx, cl)); err != nil {
		return replica.Mesh{}, err
	}
	job.WarnOfRegion(t.Terminal, cl.Mesh().Value)
	return replica.Mesh{Client: cl, Terms: job.Request, Splitter: splitter}, nil
}

// printBill says what a session has cost, unless that is nothing.
func (t Commands) printBill(b sessionBill) {
	if b.credits > 0 || b.partial {
		t.State("bill", b.String()+" · with loading and rent"+b.uncheckedText())
	}
}

// explainWaits says why no node can start the first replica, once for each reason. It is silent for the first second,
// in which a local node starts.
func explainWaits(launch replica.Launcher, events io.Writer) replica.Launcher {
	began := time.Now()
	var last atomic.Value
	return func(ctx context.Context, model *catalogue.Entry, avoid []record.NodeID) (replica.Job, error) {
		job, err := launch(ctx, model, avoid)
		if why := fmt.Sprint(err); len(avoid) == 0 && time.Since(began) > time.Second && last.Swap(why) != why &&
			errors.Is(err, replica.ErrNoNode) {
			term.Terminal{Err: events}.State("waiting", why)
		}
		return job, err
	}
}

// warningsOnly keeps routine events from interrupting a reply.
type warningsOnly struct{ slog.Handler }

func (warningsOnly) Enabled(_ context.Context, level slog.Level) bool { return level >= slog.LevelWarn }

// Handle drops the warning that no node is free, which is usual while a local node starts. See explainWaits.
func (h warningsOnly) Handle(ctx context.Context, r slog.Record) error {
	for a := range r.Attrs {
		if err, _ := a.Value.Any().(error); errors.Is(err, replica.ErrNoNode) {
			return nil
		}
	}
	return h.Handler.Handle(ctx, r)
}

func (h warningsOnly) WithAttrs(attrs []slog.Attr) slog.Handler {
	return warningsOnly{h.Handler.WithAttrs(attrs)}
}

// A completion is the reply to one request of a session.
type completion struct {
	Text   string `json:"text"`
	Finish string `json:"finish_reason"`
	Usage  struct {
		Prompt     int     `json:"prompt_tokens"`
		Completion int     `json:"completion_tokens"`
		Cost       float64 `json:"cost"`
	} `json:"usage"`
	// PerSecond is the rate of the tokens after the first.
	PerSecond float64 `json:"tokens_per_second"`
}

var errTooLong = errors.New("the prompt is too long")

// complete runs a request, and passes each token's text to a callback. That text may end within a UTF-8 character.
func (s session) complete(ctx context.Context, r protocol.Request, onText func([]byte)) (a completion, err error) {
	handover.Report(ctx, "request", r)
	r.Time = time.Now().Unix()
	group, err := s.pool.Submit(s.model.Name, "", []protocol.Request{r}, func(apikey.Picocredits) error { return nil })
	if errors.Is(err, replica.ErrTooLarge) {
		a.Usage.Prompt = protocol.EstimateTokens(protocol.Encode(r))
		return a, errTooLong
	} else if err != nil {
		return a, err
	}
	defer group.Close()
	var first time.Time
	var cost apikey.Picocredits
	for a.Finish == "" && err == nil {
		var events []replica.Event
		events, err = group.Next(ctx, nil)
		for _, ev := range events {
			cost += ev.Cost
			a.Usage.Prompt, a.Usage.Cost = ev.Prompt, cost.Credits()
			switch ev.Kind {
			case protocol.Read:
			case protocol.Wrote:
				a.Usage.Completion++
				if first.IsZero() {
					first = time.Now()
				} else {
					a.PerSecond = float64(a.Usage.Completion-1) / max(time.Since(first), time.Microsecond).Seconds()
				}
				a.Text += string(ev.Text)
				onText(ev.Text)
			case protocol.Stopped:
				a.Finish = "stop"
			case protocol.Cut:
				a.Finish = "length"
			case protocol.TooLong:
				return a, errTooLong
			default:
				return a, term.Usage("", "%s", term.Clean(string(ev.Text)))
			}
		}
	}
	a.Text = strings.ToValidUTF8(a.Text, "\uFFFD")
	if errors.Is(err, replica.ErrNoNode) {
		err = &term.Refusal{Status: 3, Text: err.Error(), Next: "meshctl market offers"}
	}
	return a, err
}
