// Package dashboard serves the web pages for providers, tenants, auditors and operators.
//
// A page consists of parts, each with a loader function and a template of the same name. Pages are complete without
// JavaScript; with it, changed parts arrive as server-sent events. Every route requires the owner's token.
package dashboard

import (
	"cmp"
	"context"
	"embed"
	"errors"
	"html/template"
	"io"
	"iter"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/report/ledgerview"
	"idlemesh/cli/internal/serving/web"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/ledger/sales"
	"idlemesh/mesh/badge"
	"idlemesh/mesh/client"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/market/explain"
	"idlemesh/mesh/wire"
)

//go:embed templates scripts
var files embed.FS

// Config configures a Dashboard.
type Config struct {
	// Policy is the policy file that the calendar edits. Empty means that of the running node, or else the one in the
	// home directory.
	Policy string
	// Floor is the node's --floor flag (its minimum price), which overrides the policy file. Empty means that of the
	// running node, if it has one.
	Floor string
	// Refused lists the requests that this process's node has rejected. Nil means that no node runs in this process.
	Refused *Refusals
	// Commands serves the forms that move credits or add models. Nil means that they fail.
	Commands CommandRunner
}

// A CommandRunner runs subcommands of `meshctl account` and `meshctl models` in the dashboard's home, so that a form
// follows the same rules as its command. It must be safe for concurrent use.
type CommandRunner interface {
	Run(ctx context.Context, t term.Terminal, args ...string) error
}

func (d *Dashboard) command(ctx context.Context, out io.Writer, args ...string) error {
	if d.cfg.Commands == nil {
		return term.Usage("meshctl "+strings.Join(args, " "), "this dashboard cannot run commands")
	}
	return d.cfg.Commands.Run(ctx, term.Terminal{Out: out, Err: io.Discard}, args...)
}

// A Dashboard serves the pages for one home directory.
type Dashboard struct {
	cfg       Config
	user      localnode.User
	templates *template.Template
	root      string // the path below which a browser sees the pages
	conn      atomic.Pointer[connection]
	work      chan func(context.Context) // background work that outlives the request that started it
	submitted sync.Map                   // job submissions by form nonce
	invited   sync.Map                   // new invitations by form nonce
	state     atomic.Value               // device state as last displayed
	addition  atomic.Pointer[addition]   // the model that is being added, or whose addition has failed
	inTeam    atomic.Bool                // the home's mesh is a team
	saving    sync.Mutex                 // held from comparing the policy file until it is written

	income memo[incomeView]
	idle   memo[explain.Node]
	market memo[[]sales.Sale]
	costs  memo[costsView]
	totals memo[totalsView]
	badge  memo[badge.Standing]
	usage  memo[usageView]
	reader ledgerview.UsageReader // belongs to the computation of usage
}

// A connection is the client that all requests share, or the error that prevented connecting.
type connection struct {
	client *client.Client
	err    error
}

// New returns a dashboard for a user's home directory.
func New(u localnode.User, c Config) *Dashboard {
	d := &Dashboard{cfg: c, user: u, work: make(chan func(context.Context))}
	d.templates = d.parseTemplates()
	m, _, _ := localnode.JoinedMesh(u.Home) // The pages report a damaged mesh file.
	d.inTeam.Store(m.Value.Params.Team)
	return d
}

// Run registers the pages on s, and runs s until ctx is cancelled.
func (d *Dashboard) Run(ctx context.Context, s *web.Server) error {
	d.mount(s)
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	ended := make(chan error)
	wg.Go(func() { d.stayConnected(ctx) })
	wg.Go(func() { ended <- s.Run(ctx) })
	for {
		select {
		case f := <-d.work:
			wg.Go(func() { f(ctx) })
		case err := <-ended:
			return err
		}
	}
}

func (d *Dashboard) mount(s *web.Server) {
	d.root = s.SessionPath()
	for pattern, h := range map[string]http.HandlerFunc{
		"GET /{$}": d.page("overview", part{"roles", fastRefresh, d.overview}),
		"GET /scripts/{name}": func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", "text/javascript; charset=utf-8")
			http.ServeFileFS(w, r, files, "scripts/"+r.PathValue("name"))
		},

		"GET /provider": d.page("provider", part{"now", 2 * tick, d.now}, part{"gpus", 2 * tick, d.gpus},
			part{"running", 2 * tick, d.running}, part{"resources", 2 * tick, d.resources},
			part{"deliveries", 2 * tick, d.deliveries}, part{"earnings", slowRefresh, d.online(d.earnings)},
			part{"income", tick, d.online(d.earned)},
			part{"idle", tick, d.online(d.whyIdle)}, part{"device", slowRefresh, d.device}, part{"calendar", once,
				d.calendar}, part{"estimate", once, d.online(d.estimate)}),
		"POST /provider/withdraw": d.withClient(d.withdraw),
		"POST /provider/payout":   d.action(d.payoutDetails),
		"POST /provider/wish":     d.action(d.setAvailability),
		"POST /provider/policy":   d.action(d.savePolicy),

		"GET /tenant": d.page("tenant", part{"jobs", fastRefresh, d.online(jobs)},
			part{"buy", once, d.online(exchangeTerms)},
			part{"funds", slowRefresh, d.online(funds)}, part{"costs", tick, d.online(d.costsByLabel)}),
		"GET /tenant/jobs/{job}": d.page("job", part{"tasks", tick, d.online(tasks)},
			part{"metrics", tick, d.online(ofKnownJob(metrics))},
			part{"results", slowRefresh, d.online(ofKnownJob(results))},
			part{"story", fastRefresh, d.online(ofKnownJob(timeline))}),
		"GET /tenant/jobs/{job}/log":     d.withClient(followLog),
		"GET /tenant/jobs/{job}/file":    d.withClient(sendFile),
		"GET /tenant/jobs.csv":           d.withClient(sendJobs),
		"POST /tenant/buy":               d.action(d.buy),
		"POST /tenant/jobs":              d.withClient(d.submit),
		"POST /tenant/jobs/{job}/cancel": d.withClient(cancelJob),

		"GET /market": d.page("market", part{"classes", fastRefresh, d.online(d.deviceClasses)},
			part{"offers", fastRefresh, d.online(offers)}),
		"GET /team": d.page("team", part{"queue", tick, d.online(queue)}, part{"usage", tick, d.online(d.teamUsage)},
			part{"offers", fastRefresh, d.online(offers)}),
		"GET /team/usage.csv": d.withClient(sendUsage),
		"GET /models": d.page("models", part{"server", fastRefresh, d.server}, part{"catalogue", fastRefresh, d.catalogue},
			part{"published", slowRefresh, d.online(published)}, part{"addition", tick, d.lastAddition}),
		"POST /models/add":     d.action(d.addModel),
		"POST /models/serving": d.action(d.setServing),

		"GET /auditor": d.page("auditor", part{"entries", once, d.online(entries)},
			part{"balances", once, d.online(balances)}, part{"totals", tick, d.verifyResult}),
		"GET /auditor/entries/{index}":       d.page("entry", part{"proof", once, d.online(proof)}),
		"GET /auditor/entries/{index}/proof": d.withClient(sendProof),
		"GET /auditor/statement":             d.withClient(sendStatement),
		"POST /auditor/check":                d.withClient(d.startVerify),

		"GET /operator": d.page("operator", part{"health", fastRefresh, d.online(health)},
			part{"nodes", fastRefresh, d.online(nodes)},
			part{"gateways", fastRefresh, d.online(gateways)},
			part{"keepers", fastRefresh, d.online(keepers)}, part{"refused", fastRefresh, d.refused},
			part{"forms", once, d.online(operatorForms)}, part{"invitations", fastRefresh, d.online(invitations)},
			part{"members", slowRefresh, d.online(memberList)}, part{"withdrawals", slowRefresh, d.online(withdrawals)}),
		"POST /operator/invitations":             d.withClient(d.invite),
		"POST /operator/invitations/{id}/revoke": d.withClient(revokeInvitation),
		"POST /operator/deposits":                d.withClient(deposit),
		"POST /operator/withdrawals/{id}":        d.withClient(endWithdrawal),
	} {
		s.Handle(pattern, web.Owner, h)
	}
}

// stayConnected maintains the shared client, and reconnects when a gateway stops responding.
func (d *Dashboard) stayConnected(ctx context.Context) {
	pauses := delay.Backoff(localnode.PollInterval, tick)
	for {
		d.conn.Store(&connection{err: d.connect(ctx)})
		if !delay.Sleep(ctx, pauses.NextBackOff()) {
			return
		}
	}
}

func (d *Dashboard) connect(ctx context.Context) error {
	m, base, err := localnode.OwnMesh(d.user.Home)
	if err != nil {
		return err
	}
	d.inTeam.Store(m.Value.Params.Team)
	if base == localnode.NodeBase(d.user.Home) {
		return d.user.Joined(ctx, m, d.share)
	}
	h, found := localnode.FindHolder(base)
	if !found {
		return localnode.NotRunning()
	}
	_, err = d.user.Through(ctx, m, client.Config{Addrs: map[record.NodeID]string{h.Node: h.Addr}}, d.share)
	return err
}

func (d *Dashboard) share(ctx context.Context, cl *client.Client) error {
	d.conn.Store(&connection{client: cl})
	for delay.Sleep(ctx, fastRefresh) {
		if _, err := status(ctx, cl, cl.Gateway(), fastRefresh); err != nil {
			return err
		}
	}
	return ctx.Err()
}

func status(ctx context.Context, cl *client.Client, id record.NodeID, timeout time.Duration) (wire.StatusReply, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return cl.Status(ctx, id)
}

// client returns the shared client, waiting briefly if a connection is being established.
func (d *Dashboard) client(ctx context.Context) (*client.Client, error) {
	for end := time.Now().Add(tick); ; {
		l := cmp.Or(d.conn.Load(), &connection{err: errors.New("the mesh has not answered yet")})
		if l.err == nil || time.Now().After(end) || !delay.Sleep(ctx, 10*time.Millisecond) {
			return l.client, l.err
		}
	}
}

// collect returns up to limit values of an iterator.
func collect[T any](all iter.Seq2[T, error], limit int) (list []T, _ error) {
	for v, err := range all {
		if err != nil || len(list) == limit {
			return list, err
		}
		list = append(list, v)
	}
	return list, nil
}
