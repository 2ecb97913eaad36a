package wire

import (
	"context"
	"crypto/ed25519"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"testing"

	"golang.org/x/mod/sumdb/tlog"

	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
)

var (
	splitSeeds = flag.Int("splits", 60, "number of histories in TestSplitsEnd")
	firstSplit = flag.Uint64("first-split", 1, "seed of the first of them")
)

// A history is a team's log, with nothing but the entries that the choice between forks reads.
type history struct {
	mesh   record.Signed[record.Mesh]
	leaves [][]byte
	hashes []tlog.Hash
	places []uint64                 // of the membership changes
	owners map[record.NodeID]uint64 // the place of each node's Own entry
	team   *team
}

func (h history) with(by ed25519.PrivateKey, e record.Entry) history {
	e.V, e.Seq = 1, uint64(len(h.leaves))
	signed, errSign := record.Sign(by, e)
	leaf, errLeaf := record.Encode(record.Leaf{Entry: signed.Raw()})
	hashes, err := tlog.StoredHashes(int64(len(h.leaves)), leaf, h)
	h.team.check(errors.Join(errSign, errLeaf, err))
	if e.Membership != nil {
		h.mesh.Value = h.mesh.Value.WithMembers(*e.Membership, uint64(len(h.leaves)))
		h.places = append(slices.Clip(h.places), uint64(len(h.leaves)))
	}
	h.leaves, h.hashes = append(slices.Clip(h.leaves), leaf), append(slices.Clip(h.hashes), hashes...)
	return h
}

func (h history) withChange(by ed25519.PrivateKey, c record.Membership) history {
	e, err := record.ApproveAsOperator(h.mesh.Value, c, by)
	h.team.check(err)
	return h.with(by, e)
}

func (h history) withNode(m *machine) history {
	consent, err := record.Sign(m.key, record.Owned{Owner: publicKey(m.owner).ID()})
	h.team.check(err)
	h.owners[m.id] = uint64(len(h.leaves))
	return h.with(m.owner, record.Entry{Kind: record.TypeOwn, Own: &record.Own{Node: &consent}})
}

func (h history) ReadHashes(at []int64) (hashes []tlog.Hash, _ error) {
	for _, i := range at {
		hashes = append(hashes, h.hashes[i])
	}
	return hashes, nil
}

func (h history) ProveUnder(head tree.Head, index uint64) (tree.Proof, error) {
	if head.Size > uint64(len(h.leaves)) || index >= head.Size {
		return tree.Proof{}, errors.New("out of range")
	}
	path, err := tlog.ProveRecord(int64(head.Size), int64(index), h)
	p := tree.Proof{Index: index, Leaf: h.leaves[index], Head: head}
	for _, hash := range path {
		p.Path = append(p.Path, record.Ref(hash))
	}
	return p, err
}

func (h history) chain(keeper ed25519.PrivateKey) []byte {
	root, errRoot := tlog.TreeHash(int64(len(h.leaves)), h)
	head, err := tree.Sign(keeper, h.mesh.Ref(), uint64(len(h.leaves)), record.Ref(root))
	var proofs []tree.Proof
	for _, place := range h.places {
		p, errProof := h.ProveUnder(head, place)
		proofs, err = append(proofs, p), errors.Join(err, errProof)
	}
	chain, errChain := tree.EncodeChain(proofs)
	h.team.check(errors.Join(errRoot, err, errChain))
	return chain
}

// A machine is a member's node.
type machine struct {
	owner, key ed25519.PrivateKey
	id         record.NodeID
	view       *View
	mux        Mux
	copy       history   // as of its last poll
	ledgers    []history // one for each fork that it has kept
	side       int       // of the partition
	team       *team
}

// ledger returns the history that the machine keeps, if it takes itself for the keeper.
func (m *machine) ledger() *history {
	chosen := m.view.Mesh().Value
	for i, h := range m.ledgers {
		if own := h.mesh.Value.Founding(); own.Extends(chosen.Founding()) && chosen.Founding().Extends(own) {
			return &m.ledgers[i]
		}
	}
	return nil
}

// A runningLog is the ledger with which a machine has last started.
type runningLog struct{ *history }

func (l runningLog) Admission(key record.NodeID) (index uint64, member record.NodeID, found bool) {
	index, found = l.owners[key]
	if !found || index >= uint64(len(l.leaves)) {
		return 0, member, false
	}
	return index, publicKey(l.team.machines[l.team.indexOf(key)].owner).ID(), true
}

// restart gives the machine the roles of the fork that it follows.
func (m *machine) restart() {
	if h := m.ledger(); h != nil {
		m.view.ProveWith(runningLog{h})
	} else {
		m.view.ProveWith(nil)
	}
}

func (m *machine) Open(ctx context.Context, to record.NodeID, _ string) (io.ReadWriteCloser, error) {
	peer := m.team.machines[m.team.indexOf(to)]
	if peer.side != m.side {
		return nil, errors.New("unreachable")
	}
	here, there := net.Pipe()
	m.team.serving.Go(func() { peer.mux.Serve(ctx, m.id, there) })
	return here, nil
}

// poll does what a node does every few seconds.
func (m *machine) poll() {
	ctx := m.team.t.Context()
	var others []record.NodeID
	for _, x := range m.team.machines[:1+m.team.operators] {
		if x != m {
			others = append(others, x.id)
		}
	}
	keeper := m.team.machines[m.team.indexOf(m.view.Mesh().Value.Keepers[0].Key.ID())]
	switch {
	case keeper == m && m.view.Forks().HasRestoration():
		for _, id := range others {
			_ = m.view.Exchange(ctx, m, id)
		}
	case keeper == m:
	case m.view.Fetch(ctx, m, keeper.id) != nil:
		for _, id := range others {
			_ = m.view.Fetch(ctx, m, id)
		}
	case keeper.ledger() != nil && m.view.Mesh().Value.Extends(keeper.ledger().mesh.Value):
		m.copy = *keeper.ledger()
	}
	for _, x := range m.team.machines {
		x.restart()
	}
}

// record adds an entry to the ledger that the machine keeps.
func (m *machine) record(h history) {
	*m.ledger() = h
	m.copy = h
	if len(h.places) > 0 {
		m.team.check(m.view.Accept(h.chain(m.key)))
	}
}

// setOperator has the first operator appoint or dismiss a member.
func (m *machine) setOperator(member *machine, isOperator bool) {
	h, key := m.ledger(), publicKey(member.owner)
	if h == nil || member == m || h.mesh.Value.IsOperator(key.ID()) == isOperator {
		return
	}
	c := h.mesh.Value.NextMembership()
	c.Operators = slices.DeleteFunc(c.Operators, func(k record.PublicKey) bool { return k == key })
	if isOperator {
		c.Operators = append(c.Operators, key)
	}
	m.record(h.withChange(m.owner, c))
}

// restore is mesh restore --force. It reports whether the command would accept.
func (m *machine) restore() bool {
	known := m.copy.mesh.Value
	if m.ledger() != nil || !known.Extends(m.view.Mesh().Value) || !known.IsOperator(publicKey(m.owner).ID()) {
		return false
	}
	m.copy = m.copy.withChange(m.owner, known.Restoration(publicKey(m.owner), record.Member{Key: publicKey(m.key)}))
	m.ledgers = append(m.ledgers, m.copy)
	m.team.check(m.view.Accept(m.copy.chain(m.key)))
	m.restart()
	return true
}

// A team's first machine is its founder's, and the next ones are those of its other operators.
type team struct {
	soloMesh
	machines  []*machine
	operators int
	serving   sync.WaitGroup
}

func publicKey(key ed25519.PrivateKey) record.PublicKey {
	return record.PublicKey(key.Public().(ed25519.PublicKey))
}

func (t *team) indexOf(node record.NodeID) int {
	return slices.IndexFunc(t.machines, func(m *machine) bool { return m.id == node })
}

func (t *team) newKey(n int) ed25519.PrivateKey {
	return ed25519.NewKeyFromSeed(fmt.Appendf(nil, "%32d", n))
}

func newTeam(t *testing.T, operators, members int) *team {
	x := &team{soloMesh: soloMesh{t: t}, operators: operators}
	t.Cleanup(x.serving.Wait)
	first := []record.Member{{Key: publicKey(x.newKey(1))}}
	var err error
	x.file, err = record.Sign(x.newKey(1), record.Mesh{
		Keepers: first, Gateways: first, Quorum: 1, Mint: publicKey(x.newKey(0)), Params: record.TeamParams(),
	})
	x.check(err)
	for range 1 + operators + members {
		x.join()
	}
	for _, m := range x.machines[1:][:operators] {
		x.machines[0].setOperator(m, true)
	}
	x.heal()
	return x
}

// join adds a member through the first machine.
func (t *team) join() *machine {
	n := len(t.machines)
	m := &machine{owner: t.newKey(2 * n), key: t.newKey(2*n + 1), team: t}
	m.id, t.machines = publicKey(m.key).ID(), append(t.machines, m)
	var err error
	m.view, err = NewView(t.file, "", func(record.Mesh) {})
	t.check(err)
	m.view.WitnessAs(m.key, publicKey(m.owner).ID())
	m.mux.Roles = func(record.NodeID) Role { return Anyone }
	Handle(&m.mux, Members, func(_ context.Context, _ Caller, q MembersRequest) (MembersReply, error) {
		return m.view.Reply(q), nil
	})
	Handle(&m.mux, ExchangeForks, func(_ context.Context, _ Caller, e ForkEvidence) (ForkEvidence, error) {
		_ = m.view.Merge(e)
		return m.view.Forks().Evidence(), nil
	})
	first := t.machines[0]
	if n == 0 {
		m.ledgers = make([]history, 1, 64) // A runningLog points into it.
		m.ledgers[0] = history{mesh: t.file, owners: map[record.NodeID]uint64{}, team: t}
		m.restart()
	}
	m.side = first.side
	first.record(first.ledger().withNode(m))
	return m
}

// heal ends the partition, and returns the keeper that each machine then follows.
func (t *team) heal() (keepers []int) {
	for _, m := range t.machines {
		m.side = 0
	}
	for range 4 {
		for _, m := range t.machines {
			m.poll()
		}
	}
	for _, m := range t.machines {
		keepers = append(keepers, t.indexOf(m.view.Mesh().Value.Keepers[0].Key.ID()))
	}
	return keepers
}

func TestForkChoice(t *testing.T) {
	for name, tc := range map[string]struct {
		play func(t *team, first, bob, carl, ann *machine)
		want []int
	}{
		"a restoration replaces a keeper that returns": {
			func(_ *team, _, bob, _, _ *machine) { bob.restore() }, []int{1, 1, 1, 1},
		},
		"the senior operator wins": {
			func(_ *team, _, bob, carl, _ *machine) { carl.restore(); bob.restore() }, []int{1, 1, 1, 1},
		},
		"the replaced machine's word voids nothing": {func(_ *team, first, bob, _, _ *machine) {
			first.side = 1
			first.setOperator(bob, false)
			bob.restore()
			bob.poll()
			first.side = 0
			bob.poll()
		}, []int{1, 1, 1, 1}},
		"a member's word does": {func(_ *team, first, bob, carl, ann *machine) {
			first.setOperator(bob, false)
			ann.poll()
			first.side, ann.side = 1, 1
			bob.restore()
			carl.poll()
		}, []int{0, 0, 0, 0}},
		"so does a late one": {func(_ *team, first, bob, carl, ann *machine) {
			first.setOperator(bob, false)
			first.side, ann.side = 1, 1
			_ = ann.view.Accept(first.ledger().chain(first.key))
			first.side = 0
			bob.restore()
			bob.poll()
			carl.poll()
		}, []int{0, 0, 0, 0}},
		"a void restoration voids no other": {func(_ *team, first, bob, carl, ann *machine) {
			first.setOperator(bob, false)
			ann.poll()
			carl.restore()
			bob.restore()
			bob.setOperator(carl, false)
		}, []int{2, 2, 2, 2}},
		"a restored team's dismissal voids a stale restoration": {func(_ *team, first, bob, carl, ann *machine) {
			first.side, bob.side = 1, 2
			carl.restore()
			carl.setOperator(bob, false)
			ann.poll()
			bob.restore()
		}, []int{2, 2, 2, 2}},
		"the replaced machine cannot invent a witness": {func(t *team, first, bob, carl, ann *machine) {
			first.side = 1
			bob.restore()
			carl.poll()
			ann.poll()
			first.setOperator(bob, false)
			t.join().poll()
		}, []int{0, 1, 1, 1, 0}},
	} {
		t.Run(name, func(t *testing.T) {
			x := newTeam(t, 2, 1)
			tc.play(x, x.machines[0], x.machines[1], x.machines[2], x.machines[3])
			if got := x.heal(); !slices.Equal(got, tc.want) {
				t.Errorf("the machines follow the keepers %v, want %v", got, tc.want)
			}
		})
	}
}

func TestLosersDismissalsCarryOver(t *testing.T) {
	x := newTeam(t, 2, 1)
	first, bob, carl, ann := x.machines[0], x.machines[1], x.machines[2], x.machines[3]
	first.setOperator(carl, false)
	ann.poll()
	bob.restore()
	x.heal()
	if got := bob.view.Forks().Undismissed(); !slices.Equal(got, []record.PublicKey{publicKey(carl.owner)}) {
		t.Fatalf("the keeper would dismiss %v", got)
	}
	bob.setOperator(carl, false)
	bob.setOperator(carl, true)
	if got := bob.view.Forks().Undismissed(); got != nil {
		t.Errorf("after a new appointment, the keeper would dismiss %v", got)
	}
}

// TestSplitsEnd plays partitions, appointments, dismissals and restorations from stale copies. Afterwards all machines
// follow one running keeper, and no restoration stands whose author a member has seen the founder dismiss.
func TestSplitsEnd(t *testing.T) {
	for seed := *firstSplit; seed < *firstSplit+uint64(*splitSeeds); seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			r, x := rand.New(rand.NewPCG(seed, 0)), newTeam(t, 3, 2)
			var seen []record.Mesh // what the other members have followed of the founder's fork
			for range 40 {
				m, operator := x.machines[r.IntN(len(x.machines))], x.machines[1+r.IntN(x.operators)]
				switch r.IntN(8) {
				case 0, 1:
					m.side = r.IntN(3)
				case 2:
					operator.restore()
				case 3, 4:
					x.machines[r.IntN(1+x.operators)].setOperator(operator, r.IntN(3) == 0)
				default:
					m.poll()
				}
				if v := m.view.Mesh().Value; m != x.machines[0] && v.Founding().MemberChanges() == 0 {
					seen = append(seen, v)
				}
			}
			keepers := x.heal()
			if len(slices.Compact(slices.Clone(keepers))) > 1 || x.machines[keepers[0]].ledger() == nil {
				t.Fatalf("the machines follow the keepers %v", keepers)
			}
			chosen := x.machines[0].view.Mesh().Value
			for _, m := range x.machines {
				if v := m.view.Mesh().Value; !v.Extends(chosen) || !chosen.Extends(v) {
					t.Fatal("the machines follow one keeper, but know different members")
				}
			}
			restored := firstRestoration(chosen)
			for _, v := range seen {
				if !restored.Extends(v) && restored.Mint != v.Mint && !v.IsOperator(restored.Mint.ID()) {
					t.Fatal("a dismissed operator has taken the team")
				}
			}
		})
	}
}

// firstRestoration returns the version of m after its first restoration, or m if it has none.
func firstRestoration(m record.Mesh) record.Mesh {
	for _, v := range slices.Backward(m.Since(0)) {
		if v.Founding().MemberChanges() > 0 {
			return v
		}
	}
	return m
}
