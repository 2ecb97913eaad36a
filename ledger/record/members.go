package record

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// A Membership replaces the mesh's keepers, quorum, mint and gateways from the next entry on. It needs approvals from
// a quorum of the keepers in force before it, so these entries form a chain of trust that starts at the mesh file.
type Membership struct {
	N        uint32    `cbor:"1,keyasint"` // sequence number of the change, from 1
	Keepers  []Member  `cbor:"2,keyasint"`
	Quorum   uint8     `cbor:"3,keyasint"` // number of keepers that must sign a tree head; see Mesh.MinQuorum
	Mint     PublicKey `cbor:"4,keyasint"`
	Gateways []Gateway `cbor:"5,keyasint"`
	// Operators lists a team's operators besides the mint. The field requires LevelOperators.
	Operators []PublicKey `cbor:"6,keyasint,omitempty"`
	// Restores marks a Mesh.Restoration. The field requires LevelOperators.
	Restores bool `cbor:"7,keyasint,omitempty"`
}

// A Gateway is a gateway listed in a Membership.
type Gateway struct {
	Key    PublicKey `cbor:"1,keyasint"`
	Addr   string    `cbor:"2,keyasint,omitempty"` // host:port
	Region string    `cbor:"3,keyasint,omitempty"`
}

// Limits on a Membership.
const (
	MaxGateways = 64
	MaxKeepers  = 9
	MaxRegion   = 64  // bytes
	maxAddr     = 261 // bytes in the longest DNS name and port
)

// ErrQuorum is returned for an entry that a quorum of the keepers has not approved.
var ErrQuorum = errors.New("no quorum")

// A memberHistory is an immutable list of the membership changes that were applied to a mesh file, newest first.
type memberHistory struct {
	change Membership
	index  uint64 // position of the change in the log
	before Mesh
}

// WithMembers returns m after the membership change c, which is the log's entry at the given index. It verifies
// nothing; see CheckMembership. A Signed[Mesh] whose Value is replaced by the result keeps its Ref, the mesh ID.
func (m Mesh) WithMembers(c Membership, index uint64) Mesh {
	m.history = &memberHistory{change: c, index: index, before: m}
	m.Keepers, m.Quorum, m.Mint, m.Gateways = c.Keepers, c.Quorum, c.Mint, make([]Member, len(c.Gateways))
	for i, g := range c.Gateways {
		m.Gateways[i] = Member{Key: g.Key, Addr: g.Addr}
	}
	return m
}

// File returns the mesh as its file defines it, without the changes that WithMembers applied.
func (m Mesh) File() Mesh {
	for m.history != nil {
		m = m.history.before
	}
	return m
}

// MemberChanges returns the sequence number of the last membership change, or zero if there was none.
func (m Mesh) MemberChanges() uint32 {
	if m.history == nil {
		return 0
	}
	return m.history.change.N
}

// Region returns the region of a gateway. It is empty if the gateway declares none.
func (m Mesh) Region(gateway NodeID) string {
	if m.history != nil {
		for _, g := range m.history.change.Gateways {
			if g.Key.ID() == gateway {
				return g.Region
			}
		}
	}
	return ""
}

// NextMembership returns a change that follows m's last one and leaves the members as they are. The caller may
// modify its slices.
func (m Mesh) NextMembership() Membership {
	c := Membership{N: m.MemberChanges() + 1, Keepers: slices.Clone(m.Keepers), Quorum: m.Quorum, Mint: m.Mint}
	c.Operators = m.Operators()[1:]
	for _, g := range m.Gateways {
		c.Gateways = append(c.Gateways, Gateway{Key: g.Key, Addr: g.Addr, Region: m.Region(g.Key.ID())})
	}
	return c
}

// Since returns the versions of m that may sign a tree head of the given size, newest first. They are the version in
// force at that size and all later ones, because new keepers also vouch for the log that they inherited.
func (m Mesh) Since(size uint64) []Mesh {
	versions := []Mesh{m}
	for h := m.history; h != nil && size <= h.index; h = h.before.history {
		versions = append(versions, h.before)
	}
	return versions
}

// AllKeepers returns the current keepers, followed by those that were removed.
func (m Mesh) AllKeepers() []Member { return m.union(func(m Mesh) []Member { return m.Keepers }) }

// AllGateways returns the current gateways, followed by those that were removed.
func (m Mesh) AllGateways() []Member { return m.union(func(m Mesh) []Member { return m.Gateways }) }

func (m Mesh) union(role func(Mesh) []Member) (all []Member) {
	for _, version := range m.Since(0) {
		for _, k := range role(version) {
			if !slices.ContainsFunc(all, func(x Member) bool { return x.Key == k.Key }) {
				all = append(all, k)
			}
		}
	}
	return all
}

// Extends reports whether m has all the membership changes of older, at the same positions in the log.
func (m Mesh) Extends(older Mesh) bool {
	for m.MemberChanges() > older.MemberChanges() {
		m = m.history.before
	}
	a, b := m.history, older.history
	for ; a != nil && b != nil; a, b = a.before.history, b.before.history {
		if a.index != b.index || !a.change.Equal(b.change) {
			return false
		}
	}
	return a == b
}

// Equal reports whether c and d have the same number and members.
func (c Membership) Equal(d Membership) bool {
	return c.N == d.N && c.Quorum == d.Quorum && c.Mint == d.Mint && slices.Equal(c.Keepers, d.Keepers) &&
		slices.Equal(c.Gateways, d.Gateways) && slices.Equal(c.Operators, d.Operators) && c.Restores == d.Restores
}

// CheckMembership verifies that e is a valid next membership change of m, and that a quorum of m's keepers approved
// it. A change of only a team's operators may instead be approved by one of them, and a Restoration must be.
func (m Mesh) CheckMembership(e Entry) error {
	if e.Kind != TypeMembership || !e.HasBody() {
		return fmt.Errorf("a %v entry is not a membership change", e.Kind)
	}
	if err := e.Membership.Check(m); err != nil {
		return err
	}
	if e.Membership.Restores {
		return m.checkRestoration(e)
	}
	if m.changesOnlyOperators(*e.Membership) && m.isApprovedByOperator(e) {
		return nil
	}
	return m.CheckApprovals(e)
}

// CheckApprovals verifies that a quorum of m's keepers approved the body of e. If they did not, the error is
// ErrQuorum.
func (m Mesh) CheckApprovals(e Entry) error {
	matter, err := Matter(m, e)
	if err != nil {
		return err
	}
	have := map[NodeID]bool{}
	for _, a := range e.Approvals {
		switch _, keeper := m.Keeper(a.By()); {
		case a.Value.Matter != matter:
			return errors.New("an approval is for a different entry")
		case !keeper:
			return fmt.Errorf("%w: approver %s is not a keeper", ErrQuorum, a.By().Short())
		case have[a.By()]:
			return fmt.Errorf("duplicate approval by keeper %s", a.By().Short())
		}
		have[a.By()] = true
	}
	if need := int(max(m.Quorum, 1)); len(have) < need {
		return fmt.Errorf("%w: approved by %d keepers, need %d", ErrQuorum, len(have), need)
	}
	return nil
}

// MinQuorum returns the smallest quorum that m's next membership change may set for the given number of keepers. It is
// a majority, except that a mesh with a quorum of one may keep it for two keepers. The second keeper could otherwise
// never start, because it needs a signed tree head both to learn that it is a keeper and to verify its copy of the log.
func (m Mesh) MinQuorum(keepers int) int {
	if keepers == 2 && len(m.Keepers) <= 2 && m.Quorum <= 1 {
		return 1
	}
	return keepers/2 + 1
}

// Check verifies that c is well formed and is the next membership change of m.
func (c Membership) Check(m Mesh) error {
	keepers, quorum := len(c.Keepers), int(c.Quorum)
	// A mesh file may name any quorum, which must not prevent changes to its gateways and mint.
	sameKeepers := c.Quorum == m.Quorum && slices.Equal(c.Keepers, m.Keepers)
	switch {
	case c.N != m.MemberChanges()+1:
		return fmt.Errorf("got membership change %d, want %d", c.N, m.MemberChanges()+1)
	case len(c.Gateways) == 0:
		return errors.New("the last gateway cannot be removed")
	case len(c.Gateways) > MaxGateways:
		return fmt.Errorf("%d gateways: want at most %d", len(c.Gateways), MaxGateways)
	case c.Mint == PublicKey{}:
		return errors.New("the mint needs a key")
	case !sameKeepers && (keepers == 0 || keepers > MaxKeepers):
		return fmt.Errorf("%d keepers: want 1 to %d", keepers, MaxKeepers)
	case !sameKeepers && (quorum < m.MinQuorum(keepers) || quorum > keepers):
		return fmt.Errorf("a quorum of %d is not a majority of %d keepers", quorum, keepers)
	}
	for _, g := range c.Gateways {
		if !isToken(g.Region, MaxRegion) {
			return fmt.Errorf("region %.40q: want at most %d ASCII characters without spaces", g.Region, MaxRegion)
		}
	}
	for _, k := range c.Keepers {
		if _, witness := m.Witness(k.Key.ID()); witness && !sameKeepers {
			return fmt.Errorf("witness %s cannot be a keeper", k.Key.ID().Short())
		}
	}
	if err := c.checkOperators(m); err != nil {
		return err
	}
	if err := checkMembers("keeper", c.Keepers); err != nil {
		return err
	}
	return checkMembers("gateway", m.WithMembers(c, 0).Gateways)
}

func checkMembers(role string, list []Member) error {
	for i, x := range list {
		switch {
		case x.Key == PublicKey{}:
			return fmt.Errorf("a %s needs a key", role)
		case !isToken(x.Addr, maxAddr):
			return fmt.Errorf("%s address %.40q: want at most %d ASCII characters without spaces",
				role, x.Addr, maxAddr)
		case slices.ContainsFunc(list[:i], func(y Member) bool { return y.Key == x.Key }):
			return fmt.Errorf("%s %s is listed twice", role, x.Key.ID().Short())
		}
	}
	return nil
}

// isToken reports whether s has at most limit bytes, all of them visible ASCII characters.
func isToken(s string, limit int) bool {
	return len(s) <= limit && !strings.ContainsFunc(s, func(r rune) bool { return r <= ' ' || r > '~' })
}
