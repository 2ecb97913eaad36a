package quorum

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"idlemesh/ledger/record"
)

// An emptyRequest is the body of an RPC that takes no arguments.
type emptyRequest struct{}

// A peerState is the status that a keeper reports about itself.
type peerState struct {
	Name  string        `cbor:"1,keyasint"`
	Blank bool          `cbor:"2,keyasint,omitempty"` // the keeper has no raft configuration yet
	Last  uint64        `cbor:"3,keyasint,omitempty"` // last index of its raft log
	Size  uint64        `cbor:"4,keyasint,omitempty"` // number of entries in its ledger
	Now   record.Millis `cbor:"5,keyasint,omitempty"` // current time on its clock
}

// members returns raft's latest cluster configuration.
func members(r *raft.Raft) raft.Configuration {
	f := r.GetConfiguration()
	if f.Error() != nil { // This fails only after raft has shut down.
		return raft.Configuration{}
	}
	return f.Configuration()
}

func (m *Member) state() peerState {
	s := peerState{Name: m.name.String(), Size: m.cfg.Ledger.Head().Size, Now: record.At(m.cfg.Now())}
	if r := m.running(); r != nil {
		s.Last, s.Blank = r.LastIndex(), len(members(r).Servers) == 0
	} else {
		s.Blank = m.snaps.index() == 0
	}
	return s
}

// pollInterval is how often a keeper checks for pending membership work.
func (m *Member) pollInterval() time.Duration { return m.cfg.Heartbeat }

// join bootstraps the raft cluster with the other keepers of the mesh file, or joins an existing cluster. It returns
// when this keeper is a member or ctx is cancelled.
func (m *Member) join(ctx context.Context) {
	why := ""
	for ctx.Err() == nil {
		r := m.running()
		if r == nil || m.name.in(members(r)) {
			return
		}
		if err := m.joinOnce(ctx, r); err != nil && err.Error() != why {
			why = err.Error()
			m.cfg.Log.Info("quorum: waiting to join the cluster", "for", why)
		}
		select {
		case <-time.After(m.pollInterval()):
		case <-ctx.Done():
		}
	}
}

func (m *Member) joinOnce(ctx context.Context, r *raft.Raft) error {
	var first raft.Configuration
	var missing error
	var entries uint64
	mesh := m.cfg.current().Value
	for _, k := range mesh.Keepers {
		id := k.Key.ID()
		s, err := m.stateOf(ctx, id)
		if err != nil {
			missing = cmp.Or(missing, fmt.Errorf("keeper %s: %w", id.Short(), err))
			continue
		}
		n, err := parseName(s.Name)
		if err != nil || n.id != id {
			return fmt.Errorf("keeper %s reports an unexpected name %.80q", id.Short(), s.Name)
		}
		if !s.Blank {
			return m.requestJoin(ctx, id)
		}
		entries = max(entries, s.Size)
		first.Servers = append(first.Servers, raft.Server{ID: n.server(), Address: n.address()})
	}
	if missing != nil || mesh.MemberChanges() > 0 { // A membership change proves that a ledger exists elsewhere.
		return missing
	}
	// All keepers are up and none has a raft log, so the first keeper bootstraps the cluster. Bootstrapping requires
	// all keepers and not just a majority. Otherwise two keepers that lost their disks could start a new ledger while
	// the third still has the old one. If any keeper has entries, it founds the cluster in awaitCluster.
	if first.Servers[0].ID != m.name.server() || entries > 0 {
		return nil
	}
	return r.BootstrapCluster(first).Error()
}

// A joinRequest asks the leader to add the sender to the cluster.
type joinRequest struct {
	Name string `cbor:"1,keyasint"`
}

// A joinReply is the answer to a joinRequest. It is empty on success. Otherwise it contains either an error message
// or the ID of the leader, to which the request should be sent instead.
type joinReply struct {
	Leader record.NodeID `cbor:"1,keyasint,omitzero"`
	Why    string        `cbor:"2,keyasint,omitempty"`
}

// requestJoin asks another keeper to add this keeper to the cluster. It follows at most one redirect to the leader.
func (m *Member) requestJoin(ctx context.Context, id record.NodeID) error {
	for range 2 {
		rep, err := call[joinRequest, joinReply](ctx, m, id, streamJoin, joinRequest{m.name.String()})
		if err != nil {
			return err
		}
		if rep.Leader == (record.NodeID{}) || rep.Leader == id {
			return cmp.Or(errorOf(rep.Why), nil)
		}
		id = rep.Leader
	}
	return ErrNoLeader
}

func errorOf(why string) error {
	if why == "" {
		return nil
	}
	return errors.New(why)
}

// admit handles a joinRequest. It readmits a keeper that is already a member but has lost its raft log, and
// admits one that a membership change has added.
func (m *Member) admit(ctx context.Context, from record.NodeID, q joinRequest) joinReply {
	n, err := parseName(q.Name)
	if err != nil || n.id != from {
		return joinReply{Why: "the name belongs to another keeper"}
	}
	r, err := m.leading()
	var notLeader *NotLeaderError
	switch {
	case errors.As(err, &notLeader):
		return joinReply{Leader: notLeader.Leader}
	case err != nil:
		return joinReply{Why: err.Error()}
	}
	if _, ok := m.cfg.current().Value.Keeper(from); !ok {
		return joinReply{Why: "this key was removed from the mesh's keepers"}
	}
	if _, ok := findServer(members(r), n.id); !ok && !m.isNewKeeper(ctx, from) {
		return joinReply{Why: "not a member; add it with: meshctl mesh keeper add " + n.id.String()}
	}
	if err := m.addNonvoter(r, n); err != nil {
		return joinReply{Why: err.Error()}
	}
	return joinReply{}
}

// findServer looks up a keeper in a raft configuration by node ID alone. It ignores the part of the server name that
// changes when a keeper loses its raft log.
func findServer(c raft.Configuration, id record.NodeID) (raft.Server, bool) {
	for _, s := range c.Servers {
		if n, err := parseName(string(s.ID)); err == nil && n.id == id {
			return s, true
		}
	}
	return raft.Server{}, false
}

// addNonvoter adds a keeper to the raft cluster as a non-voter. If the keeper is still listed under an older server
// name, that entry is replaced. promoteLoop makes the keeper a voter once it has caught up.
func (m *Member) addNonvoter(r *raft.Raft, n serverName) error {
	old, there := findServer(members(r), n.id)
	switch {
	case there && n.is(old):
		return nil
	case there && old.Suffrage == raft.Voter && len(voters(members(r))) <= 1:
		return fmt.Errorf("%w: the only keeper that has the log cannot be replaced", ErrMember)
	case there:
		m.cfg.Log.Info("quorum: replacing a keeper that has lost its raft log", "keeper", n.id.Short())
		if err := membershipError(r.RemoveServer(old.ID, 0, changeTimeout).Error()); err != nil {
			return err
		}
	}
	return membershipError(r.AddNonvoter(n.server(), n.address(), 0, changeTimeout).Error())
}

const changeTimeout = 10 * time.Second

func voters(c raft.Configuration) (out []raft.Server) {
	for _, s := range c.Servers {
		if s.Suffrage == raft.Voter {
			out = append(out, s)
		}
	}
	return out
}

// promoteLoop promotes non-voters that have caught up and evicts removed keepers, whenever this keeper is the leader.
// It also logs leader changes.
func (m *Member) promoteLoop(ctx context.Context) {
	var before record.NodeID
	var learners []raft.Server // the non-voters at the previous poll
	var size uint64            // the ledger's size at that poll
	for ctx.Err() == nil {
		if id, ok := m.Leader(); ok && id != before {
			before = id
			m.cfg.Log.Info("quorum: new leader", "keeper", id.Short(), "here", id == m.id)
		}
		known, target := learners, size
		learners, size = nil, m.cfg.Ledger.Head().Size
		if r, err := m.leading(); err == nil {
			for _, s := range members(r).Servers {
				if id, removed := m.isRemoved(s); removed {
					m.evict(ctx, id)
				} else if s.Suffrage != raft.Voter {
					learners = append(learners, s)
					if slices.Contains(known, s) {
						m.promote(ctx, r, s, target)
					}
				}
			}
		}
		select {
		case <-time.After(m.pollInterval()):
		case <-ctx.Done():
		}
	}
}

// maxVoterLag is how many batches a keeper may lag behind and still be promoted to voter.
const maxVoterLag = 64

// promote makes a keeper a voter once its ledger has the given size, which the leader's had one poll earlier. A keeper
// receives the raft log long before it has applied it, and cannot sign tree heads or answer reads until then.
func (m *Member) promote(ctx context.Context, r *raft.Raft, s raft.Server, size uint64) {
	n, err := parseName(string(s.ID))
	if err != nil {
		return
	}
	st, err := call[emptyRequest, peerState](ctx, m, n.id, streamState, emptyRequest{})
	if err != nil || st.Name != n.String() || st.Last+maxVoterLag < r.CommitIndex() || st.Size < size {
		return
	}
	if err := r.AddVoter(s.ID, s.Address, 0, changeTimeout).Error(); err != nil {
		m.cfg.Log.Info("quorum: could not promote keeper to voter yet", "keeper", n.id.Short(), "err", err)
		return
	}
	m.cfg.Log.Info("quorum: keeper has caught up and is now a voter", "keeper", n.id.Short())
}

// Add adds one of the mesh's keepers to the cluster. It must be called on the leader.
func (m *Member) Add(ctx context.Context, id record.NodeID) error {
	r, err := m.leading()
	if err != nil {
		return err
	}
	if _, ok := m.cfg.current().Value.Keeper(id); !ok {
		return fmt.Errorf("%w: the mesh file does not name %s as a keeper", ErrMember, id.Short())
	}
	st, err := call[emptyRequest, peerState](ctx, m, id, streamState, emptyRequest{})
	if err != nil {
		return fmt.Errorf("%w: keeper %s is not responding; start it first: %w", ErrMember, id.Short(), err)
	}
	n, err := parseName(st.Name)
	if err != nil || n.id != id {
		return fmt.Errorf("%w: keeper %s reports an unexpected name %.80q", ErrMember, id.Short(), st.Name)
	}
	return m.addNonvoter(r, n)
}

// Remove removes a keeper from the cluster. It must be called on the leader. It fails if too few reachable voters
// would remain to commit batches and sign tree heads, because a cluster without a quorum could not undo the removal.
func (m *Member) Remove(ctx context.Context, id record.NodeID) error {
	r, err := m.leading()
	if err != nil {
		return err
	}
	s, ok := findServer(members(r), id)
	if !ok {
		return fmt.Errorf("%w: %s is not a member", ErrMember, id.Short())
	}
	quorum := m.cfg.current().Value.Quorum
	if left := len(voters(members(r))) - 1; s.Suffrage == raft.Voter && left < max(1, int(quorum)) {
		return fmt.Errorf("%w: removing %s would leave %d voters, but a tree head needs %d signatures; "+
			"add another keeper first",
			ErrMember, id.Short(), left, quorum)
	}
	if s.Suffrage == raft.Voter {
		if err := m.checkRemovable(ctx, id); err != nil {
			return err
		}
	}
	return membershipError(r.RemoveServer(s.ID, 0, changeTimeout).Error())
}

// checkRemovable returns an error if removing the given keeper would leave too few reachable voters.
func (m *Member) checkRemovable(ctx context.Context, id record.NodeID) error {
	left, up := 0, 0
	for _, s := range m.Members(ctx) {
		if s.Votes && s.ID != id {
			left++
			if s.Up {
				up++
			}
		}
	}
	if need := max(left/2+1, int(m.cfg.current().Value.Quorum)); up < need {
		return fmt.Errorf("%w: removing %s would leave %d of %d keepers up, but %d are needed; start another keeper first",
			ErrMember, id.Short(), up, left, need)
	}
	return nil
}

// membershipError converts a raft error from a membership change to one of this package's errors. If leadership was
// lost during the change, the change may have been committed despite the error.
func membershipError(err error) error {
	if errors.Is(err, raft.ErrLeadershipLost) || errors.Is(err, raft.ErrNotLeader) {
		return fmt.Errorf("%w: the leader was lost; the change may or may not have been made", ErrNoLeader)
	}
	return err
}

// A Status describes one keeper of the mesh.
type Status struct {
	ID     record.NodeID
	Member bool          // part of the raft configuration
	Votes  bool          // a voting member
	Leads  bool          // the current leader
	Up     bool          // reachable
	Size   uint64        // number of entries in its ledger, if Up
	Ahead  time.Duration // offset of its clock from this keeper's, if Up
}

// Members returns the status of every keeper of the mesh, as seen from this keeper.
func (m *Member) Members(ctx context.Context) []Status {
	var conf raft.Configuration
	if r := m.running(); r != nil {
		conf = members(r)
	}
	leader, _ := m.Leader()
	ctx, cancel := context.WithTimeout(ctx, m.probeTimeout())
	defer cancel()
	keepers := m.cfg.current().Value.Keepers
	all := make([]Status, len(keepers))
	var wg sync.WaitGroup
	for i, k := range keepers {
		s := &all[i]
		s.ID = k.Key.ID()
		server, ok := findServer(conf, s.ID)
		s.Member, s.Votes, s.Leads = ok, ok && server.Suffrage == raft.Voter, s.ID == leader
		wg.Go(func() {
			st, err := m.stateOf(ctx, s.ID)
			if s.Up = err == nil; s.Up {
				s.Size, s.Ahead = st.Size, (st.Now - record.At(m.cfg.Now())).Duration()
				// A keeper that has lost its raft log has a new server name, and cannot cast the old one's vote.
				s.Votes = s.Votes && raft.ServerID(st.Name) == server.ID
			}
		})
	}
	wg.Wait()
	return all
}

// probeTimeout is how long a keeper has to answer before it is reported as down.
func (m *Member) probeTimeout() time.Duration { return max(time.Second, m.cfg.Heartbeat) }

// stateOf asks the given keeper for its status. The ID may be this keeper's own.
func (m *Member) stateOf(ctx context.Context, id record.NodeID) (peerState, error) {
	if id == m.id {
		return m.state(), nil
	}
	return call[emptyRequest, peerState](ctx, m, id, streamState, emptyRequest{})
}
