package node_test

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

// newTeam starts a team, and returns the client of a member for each node, which that member owns.
func newTeam(t *testing.T, nodes ...*meshtest.Node) (m *meshtest.Mesh, owners []*client.Client) {
	t.Helper()
	team := func(p *record.Params) { *p = record.TeamParams() }
	m = meshtest.NewLayout(t, meshtest.Layout{Keepers: 1, Gateways: 1, Params: team})
	for _, n := range nodes {
		n.Key, n.Config.Provider, n.Config.Workers.Device = meshtest.NewKey(t), true, "cpu"
		owner := joinTeam(t, m)
		ownNode(t, owner, n)
		m.Add(n)
		owners = append(owners, owner)
	}
	time.Sleep(time.Second)
	return m, owners
}

func joinTeam(t *testing.T, m *meshtest.Mesh) *client.Client {
	t.Helper()
	invite, member := client.NewInvite(m.File.Ref(), nil), m.Client(meshtest.NewKey(t))
	terms := record.Invitation{Uses: 1, Expires: record.At(time.Now().Add(time.Hour))}
	must(t, m.Client(m.Tenant).Invite(t.Context(), invite, terms))
	must(t, member.Redeem(t.Context(), invite))
	return member
}

// The provider's floor and the job's budget would each stop the job in any other mesh.
func TestTeamRunsJobsForNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, owners := newTeam(t, seller(1e6, 0))
		member, r := joinTeam(t, m), withInput(steps(90), 100)
		r.Shards, r.MaxTotal = 3, 1
		job := submit(t, member, r)
		settled := first(until(t, member, job, wire.Ended), wire.Settled)
		info := jobInfo(t, member, job)
		if info.Reason != record.Finished || info.Failed > 0 || info.Spent != 0 || settled.Receipt.Value.Usage.Work == 0 {
			t.Errorf("the job is %+v, with the receipt %+v", info, settled.Receipt.Value)
		}
		for _, c := range []*client.Client{member, owners[0]} {
			if b := balanceOf(t, c, c.ID()); b.Free+b.Earned+b.Held != 0 {
				t.Errorf("a member has the balance %+v", b)
			}
		}
		checkAudit(t, member, job)
		m.Verify()
	})
}

func TestTeamServesOnlyMembersWithinTheirQuotas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, _ := newTeam(t, seller(0, 0))
		m.Gate.Stop()
		m.Gate.Config.Quota = 1 << 20
		m.Gate.Start()
		if _, err := m.Client(meshtest.NewKey(t)).Submit(t.Context(), steps(1)); !wire.Is(err, wire.Denied) {
			t.Errorf("a stranger's job: got %v, want Denied", err)
		}
		if _, err := joinTeam(t, m).Submit(t.Context(), withInput(steps(1), 2<<20)); !wire.Is(err, wire.Funds) {
			t.Errorf("a job above the quota: got %v, want Funds", err)
		}
	})
}

func TestTeamsOwnerComesFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := seller(0, 0)
		node.Config.SaveEvery = time.Second
		m, owners := newTeam(t, node)
		colleague, long := joinTeam(t, m), longSaving()
		long.Shards, long.Tier, long.Retries, long.Preemptions = 2, record.Gold, 0, 0
		theirs := submit(t, colleague, long)
		time.Sleep(time.Minute)

		until(t, owners[0], submit(t, owners[0], steps(1)), wire.Ended)
		if info := jobInfo(t, colleague, theirs); info.Done > 0 {
			t.Fatal("the owner's job waited until a colleague's task had ended")
		}
		preempted := first(until(t, colleague, theirs, wire.Ended), wire.Preempted)
		if info := jobInfo(t, colleague, theirs); preempted.Node != node.Key.ID() || info.Reason != record.Finished {
			t.Errorf("the colleague's job is %+v after %+v", info, preempted)
		}
		m.Verify()
	})
}

func TestTeamHasNoProbationButFindsAFaultyDevice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		faulty, sound := cpuSeller(0, meshtest.FlipBit(5)), cpuSeller(0, nil)
		m, _ := newTeam(t, sound)
		member := joinTeam(t, m)
		r, right := adding(2, 100, 0)
		checked := 0
		for range record.ProbationChecks {
			_, _, checks := outcomeOf(t, member, submit(t, member, r))
			checked += len(checks)
		}
		if checked == record.ProbationChecks {
			t.Error("every task of a new provider was checked")
		}

		faulty.Key, faulty.Config.Provider, faulty.Config.Workers.Device = meshtest.NewKey(t), true, "cpu"
		ownNode(t, joinTeam(t, m), faulty)
		m.Add(faulty)
		time.Sleep(time.Second)
		r.Verify = true // The node that has never had a task gets this one.
		_, printed, checks := outcomeOf(t, member, submit(t, member, r))
		if len(checks) != 2 || checks[0].Result != record.CheckFailed || printed != right {
			t.Errorf("printed %.4x after the checks %+v", printed, checks)
		}
		m.Verify()
	})
}

func longSaving() client.Request {
	r := steps(0)
	r.Module = meshtest.Guest{Steps: 600, Pause: time.Second, Spin: 1000, Saves: true}.Wasm()
	return r
}

func queueOf(t *testing.T, c *client.Client) []wire.QueuedJob {
	t.Helper()
	q, err := c.Queue(t.Context())
	must(t, err)
	return q.Jobs
}

func TestOperatorEndsAColleaguesJob(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, owners := newTeam(t, seller(0, 0))
		operator, member := m.Client(m.Tenant), joinTeam(t, m)
		for _, stop := range []bool{false, true} {
			job := submit(t, member, longSaving())
			time.Sleep(10 * time.Second)
			queue := queueOf(t, owners[0])
			if len(queue) != 1 || queue[0].Member != member.ID() || queue[0].State != "running" || len(queue[0].Devices) != 1 {
				t.Fatalf("the queue is %+v", queue)
			}
			if err := owners[0].EndJob(t.Context(), queue[0], stop, "mine"); !wire.Is(err, wire.Denied) {
				t.Errorf("a member ends the job: got %v, want Denied", err)
			}
			must(t, operator.EndJob(t.Context(), queue[0], stop, "forgotten"))
			until(t, member, job, wire.Ended)
			m.Gate.Stop()
			m.Gate.Start()
			time.Sleep(30 * time.Second)
			if info := jobInfo(t, member, job); info.Stopped() != stop || !strings.HasSuffix(info.OperatorNote(), "forgotten") {
				t.Errorf("the job is %+v, with the error %v", info, info.Err)
			}
		}
		m.Verify()
	})
}

func TestOperatorLimitsDrainsAndRemoves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := seller(0, 0)
		node.Config.SaveEvery = 10 * time.Microsecond // The interval counts work, of which the guest does little.
		m, _ := newTeam(t, node)
		operator, member, r := m.Client(m.Tenant), joinTeam(t, m), longSaving()
		r.Shards = 2
		direct := func(d record.Directive, running uint32, why string) {
			t.Helper()
			must(t, operator.Direct(t.Context(), d))
			time.Sleep(time.Minute)
			if q := queueOf(t, operator); len(q) != 1 || q[0].Running != running || !strings.Contains(q[0].Why, why) {
				t.Fatalf("after %v, the queue is %+v", d, q)
			}
		}
		limit := record.Directive{Action: record.LimitSlots, Subject: member.ID(), Slots: 1}
		must(t, operator.Direct(t.Context(), limit))
		time.Sleep(time.Second)
		submit(t, member, r)
		direct(limit, 1, "limited the member to 1 slot")
		direct(record.Directive{Action: record.LimitSlots, Subject: member.ID()}, 2, "")
		direct(record.Directive{Action: record.DrainNode, Subject: node.Key.ID(), Reason: "new driver"}, 0, "new driver")
		direct(record.Directive{Action: record.ResumeNode, Subject: node.Key.ID()}, 2, "")

		followed := make(chan error, 1)
		go func() {
			var last error
			for _, last = range member.Query(t.Context(), wire.QueryRequest{Follow: true}) {
			}
			followed <- last
		}()
		time.Sleep(time.Second)
		removal := record.Directive{Action: record.RemoveMember, Subject: member.ID(), Reason: "left"}
		must(t, operator.Direct(t.Context(), removal))
		time.Sleep(time.Minute)
		if q := queueOf(t, operator); len(q) > 0 {
			t.Errorf("the removed member still has %+v", q)
		}
		if _, err := member.Queue(t.Context()); !wire.Is(err, wire.Denied) {
			t.Errorf("the removed member reads the queue: got %v, want Denied", err)
		}
		if len(followed) == 0 || !wire.Is(<-followed, wire.Denied) {
			t.Error("the removed member still follows the ledger")
		}
		m.Verify()
	})
}

func TestTeamChecksTheGatewaysOwnDevice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, _ := newTeam(t)
		m.Gate.Stop()
		m.Gate.Config.Provider, m.Gate.Config.Workers.Device = true, "cpu"
		m.Gate.Start()
		time.Sleep(time.Minute)
		member := joinTeam(t, m)
		r, _ := adding(1, 1, 0)
		r.Shards = 100
		if f := orFatal(member.Forecast(t.Context(), r))(t); f.Check != record.Unchecked {
			t.Errorf("the only machine's quote promises the checks %v", f.Check)
		}

		other := cpuSeller(0, nil)
		other.Key, other.Config.Provider, other.Config.Workers.Device = meshtest.NewKey(t), true, "cpu"
		ownNode(t, joinTeam(t, m), other)
		m.Add(other)
		time.Sleep(time.Second)
		if f := orFatal(member.Forecast(t.Context(), r))(t); f.Check != record.CheckSample {
			t.Errorf("with a second machine, the quote has the checks %v: %s", f.Check, f.CheckNote)
		}
		for range 20 { // The gateway runs about a thousand of these tasks, which escape the sample with a chance of 2e-9.
			job := submit(t, member, r)
			until(t, member, job, wire.Ended)
			for e, err := range member.Entries(t.Context(), wire.QueryRequest{Job: job, Kind: record.TypeCheck}) {
				must(t, err)
				c := e.Value.Check
				if c.Provider != m.Gate.Key.ID() {
					continue
				}
				if c.Checker != other.Key.ID() || !c.Result.Accepts() {
					t.Errorf("the check is %+v", c)
				}
				return
			}
		}
		t.Error("no task was checked")
	})
}

// Below LevelRestoration, the ledger of several keepers rejects the adoption, so a gateway must not keep proposing it.
func TestTeamEndsTheJobOfARemovedGateway(t *testing.T) {
	for _, level := range []record.Level{record.LevelOperators, record.LevelRestoration} {
		synctest.Test(t, func(t *testing.T) {
			team := func(p *record.Params) { *p = record.TeamParams() }
			m := meshtest.NewLayout(t, meshtest.Layout{Keepers: 3, Gateways: 3, Separate: true, Level: level, Params: team})
			gateways, c := m.Members()[:3], m.ClientOf(m.Gate)
			r := steps(1)
			r.Delegates = []record.NodeID{gateways[1].Key.ID()}
			job := submit(t, c, r)

			var warnings bytes.Buffer
			last := gateways[2]
			last.Stop()
			last.Config.Log = slog.New(slog.NewTextHandler(&warnings, &slog.HandlerOptions{Level: slog.LevelWarn}))
			last.Start()
			setGateways(t, m, last)
			gateways[0].Stop()
			gateways[1].Stop()
			time.Sleep(30 * time.Second)
			hasEnded := jobInfo(t, m.ClientOf(last), job).Reason == record.GivenUp
			last.Stop()
			if hasEnded != (level >= record.LevelRestoration) || strings.Contains(warnings.String(), "cannot adopt") {
				t.Errorf("at level %d, the job has ended: %v, and the gateway has logged %.500s", level, hasEnded, &warnings)
			}
		})
	}
}
