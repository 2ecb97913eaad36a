// Package meshhealth asks a mesh's gateways and keepers for their condition, and judges whether the mesh is healthy.
package meshhealth

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"idlemesh/ledger"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/wire"
)

// A State is the verdict on a mesh.
type State string

// States of a mesh.
const (
	Healthy  State = "healthy"
	Degraded State = "degraded" // the mesh takes jobs, but something needs attention
	Down     State = "down"     // the mesh takes no jobs
)

// A Report describes a mesh's health.
type Report struct {
	Mesh  string `json:"mesh"`
	State State  `json:"state"`
	// Findings says why the mesh is not healthy, the most serious reason first.
	Findings []Finding `json:"findings"`
	Members  []Member  `json:"members"`
	// Copies lists the other nodes that have a team's ledger.
	Copies []Copy `json:"copies"`
	// Unchecked counts the results that the gateways could not check since they started, by cause.
	Unchecked map[string]uint64 `json:"unchecked"`
	// CheckLimit says which tasks the mesh cannot check, according to the gateway that can check the least. It is nil if
	// every task has a checker.
	CheckLimit *wire.CheckLimitReply `json:"check_limit,omitempty"`
}

// A Finding is one reason why a mesh is not healthy.
type Finding struct {
	Node   *record.NodeID `json:"node,omitempty"` // nil if the finding concerns the whole mesh
	Kind   string         `json:"kind"`
	Detail string         `json:"detail"`
}

// A Member is the condition of a gateway or keeper. The fields after Up are zero unless it is up.
type Member struct {
	ID      record.NodeID `json:"node"`
	Addr    string        `json:"addr,omitempty"`
	Gateway bool          `json:"gateway"`
	Keeper  bool          `json:"keeper"`
	Up      bool          `json:"up"`
	Version string        `json:"version,omitempty"`
	Leads   bool          `json:"leads"`
	Entries uint64        `json:"entries"`
	Jobs    uint32        `json:"jobs"`
	// ClockAhead is how far the member's system clock is ahead of the caller's.
	ClockAhead record.Millis `json:"clock_ahead_ms"`
	// Health is nil for a release that does not report it.
	Health *wire.HealthReply `json:"health,omitempty"`
	// Loss says what it would cost to lose the member's machine for good. It is set for a member that is down too.
	Loss string `json:"loss"`

	notRun     []string // roles for which the mesh lists the node, but which it does not run
	nonVoter   bool
	unchecked  map[string]uint64
	checkLimit wire.CheckLimitReply
}

const (
	timeout = 3 * time.Second
	// lowDisk is the free space below which a member is reported, long before it refuses data.
	lowDisk = 1 << 30
	// maxLag is the number of entries by which a keeper may trail. The keepers of a busy mesh are never asked at once.
	maxLag = 5000
)

// Check asks all members at once, and takes at most a few seconds.
func Check(ctx context.Context, cl *client.Client) Report {
	refresh, cancel := context.WithTimeout(ctx, timeout/3)
	_ = cl.RefreshMembers(refresh) // If no member answers, the report covers the known ones.
	cancel()
	ctx, cancel = context.WithTimeout(ctx, timeout)
	defer cancel()
	m := cl.Mesh().Value
	members := membersOf(m)
	var (
		asked    sync.WaitGroup
		seats    []wire.KeeperInfo
		copies   []Copy
		errFresh error
	)
	for i := range members {
		asked.Go(func() { members[i].ask(ctx, cl) })
	}
	asked.Go(func() { _, errFresh = cl.Head(ctx) }) // A keeper answers only after a quorum has confirmed its log.
	asked.Go(func() {
		for k, err := range cl.Keepers(ctx) {
			if err == nil {
				seats = append(seats, k)
			}
		}
	})
	asked.Go(func() { copies = copiesOf(ctx, cl) })
	asked.Wait()
	for _, k := range seats {
		if i := slices.IndexFunc(members, func(x Member) bool { return x.ID == k.ID }); i >= 0 && members[i].Up {
			members[i].Leads, members[i].nonVoter = k.Leads, !k.Votes
		}
	}
	r := Report{Mesh: m.Name, Members: members, Copies: copies, Unchecked: map[string]uint64{}}
	for i, x := range members {
		members[i].Loss = lossOf(m, x, members, copies)
		for cause, n := range x.unchecked {
			r.Unchecked[cause] += n
		}
		if limit := x.checkLimit; limit.Uncovered > 0 && (r.CheckLimit == nil || limit.Checked < r.CheckLimit.Checked) {
			r.CheckLimit = &limit
		}
	}
	r.State, r.Findings = judge(members, errFresh == nil)
	return r
}

func membersOf(m record.Mesh) (all []Member) {
	for _, x := range slices.Concat(m.Gateways, m.Keepers) {
		if id := x.Key.ID(); !slices.ContainsFunc(all, func(y Member) bool { return y.ID == id }) {
			roles := wire.RolesIn(m, id)
			all = append(all, Member{ID: id, Addr: x.Addr, Gateway: roles&wire.Gateway != 0, Keeper: roles&wire.Keeper != 0})
		}
	}
	return all
}

func (m *Member) ask(ctx context.Context, cl *client.Client) {
	s, err := cl.Status(ctx, m.ID)
	if err != nil {
		return
	}
	m.Up, m.Version, m.Entries, m.Jobs = true, s.Version, s.Entries, s.Jobs
	if h, err := cl.Health(ctx, m.ID); err == nil {
		m.Health, m.ClockAhead = &h, h.SystemTime-record.At(time.Now())
	}
	if m.Gateway {
		m.unchecked, _ = cl.UncheckedResults(ctx, m.ID) // An older release does not count them.
		m.checkLimit, _ = cl.CheckLimit(ctx, m.ID)
	}
	for role, listed := range map[string]bool{"gateway": m.Gateway, "keeper": m.Keeper} {
		if listed && !slices.Contains(s.Roles, role) {
			m.notRun = append(m.notRun, role)
		}
	}
	slices.Sort(m.notRun)
}

// blocked reports whether a problem keeps the member from working.
func (m Member) blocked() bool {
	return m.Health != nil && slices.ContainsFunc(m.Health.Problems, func(p wire.Problem) bool { return p.Blocking })
}

// judge returns the verdict on a mesh with these members, whose ledger can or cannot be read.
func judge(members []Member, readable bool) (State, []Finding) {
	var (
		keepers, storing, gateways, providers int
		longest                               uint64
	)
	for _, m := range members {
		longest = max(longest, m.Entries)
		if m.Keeper {
			keepers++
			if m.stores() {
				storing++
			}
		}
		if m.Gateway && m.Up && !slices.Contains(m.notRun, "gateway") && !m.blocked() {
			gateways++
			if m.Health == nil || m.Health.Providers > 0 {
				providers++
			}
		}
	}
	state, findings := Down, []Finding{}
	switch {
	case !readable || storing <= keepers/2:
		findings = append(findings, Finding{Kind: "no_quorum", Detail: fmt.Sprintf(
			"the ledger takes no entries: %d of %d %s can store them, and a majority must elect a leader",
			storing, keepers, humanize.Plural(keepers, "keeper"))})
	case gateways == 0:
		findings = append(findings, Finding{Kind: "no_gateway", Detail: "no gateway can take jobs"})
	case providers == 0:
		findings = append(findings, Finding{Kind: "no_provider", Detail: "no provider is connected, so no job can run"})
	default:
		state = Degraded
	}
	for _, m := range members {
		findings = append(findings, m.findings(longest)...)
	}
	if len(findings) == 0 {
		state = Healthy
	}
	return state, findings
}

// stores reports whether a keeper is running and has the disk space for entries, which is less than uploads need.
func (m Member) stores() bool {
	return m.Up && !slices.Contains(m.notRun, "keeper") && (m.Health == nil || m.Health.DiskFree >= ledger.DefaultMinFree)
}

func (m Member) findings(longest uint64) (all []Finding) {
	add := func(kind, format string, args ...any) {
		all = append(all, Finding{Node: &m.ID, Kind: kind, Detail: fmt.Sprintf(format, args...)})
	}
	if !m.Up {
		add("down", "it does not answer; start it, or check the network")
		return all
	}
	for _, role := range m.notRun {
		add("role", "it is listed as a %s, but runs without --%[1]s", role)
	}
	if h := m.Health; h != nil {
		for _, p := range h.Problems {
			add(string(p.Kind), "%s", p.Detail)
		}
		full := slices.ContainsFunc(h.Problems, func(p wire.Problem) bool { return p.Kind == wire.ProblemDiskFull })
		if h.DiskFree < lowDisk && !full {
			add("disk_low", "only %s of disk space is free", humanize.Size(h.DiskFree))
		}
	}
	if m.nonVoter {
		add("not_voting", "it does not vote; it is still catching up, or was removed from the Raft group")
	}
	if m.Keeper && longest-m.Entries > maxLag {
		add("lag", "it is %d entries behind", longest-m.Entries)
	}
	return all
}
