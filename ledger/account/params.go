package account

import (
	"cmp"

	"idlemesh/ledger/record"
)

// changeNotice is the minimum delay before an announced parameter change takes effect.
const changeNotice = dayMillis

// A Schedule holds the mesh's current parameters and their latest scheduled change.
type Schedule struct {
	N uint32 `cbor:"1,keyasint"` // number of changes so far
	// This field holds the parameters in force until the scheduled change takes effect. Nil means the original
	// parameters from the mesh file.
	Now  *record.Params `cbor:"2,keyasint,omitempty"`
	Next record.Params  `cbor:"3,keyasint"`
	From record.Millis  `cbor:"4,keyasint"`
}

// At returns the parameters that apply at the given time. The first argument holds the original parameters from the
// mesh file.
func (c Schedule) At(file record.Params, now record.Millis) record.Params {
	switch {
	case c.N > 0 && now >= c.From:
		return c.Next
	case c.Now != nil:
		return *c.Now
	}
	return file
}

// After returns the schedule that results from appending change x at the given ledger time.
func (c Schedule) After(at record.Millis, file record.Params, x record.Change) Schedule {
	now := c.At(file, at)
	return Schedule{N: x.N, Now: &now, Next: x.Params, From: x.From}
}

// A stateWithParams is a State whose Mesh method returns the parameters currently in force.
type stateWithParams struct {
	State
	mesh record.Mesh
}

func (r stateWithParams) Mesh() record.Mesh { return r.mesh }

// withCurrentParams returns a view of the state that uses the mesh parameters in force at the given time.
func withCurrentParams(s State, now record.Millis) (State, error) {
	var c Schedule
	if err := s.Fact(Name{Kind: FactParams}, &c); err != nil || c.N == 0 {
		return s, err
	}
	m := s.Mesh()
	m.Params = c.At(m.Params, now)
	return stateWithParams{s, m}, nil
}

// change schedules new mesh parameters. The entry must give advance notice and be approved by a quorum of keepers. If
// an earlier change is still pending, the new one replaces it and the notice period restarts.
func change(t entryContext, e record.Entry) (Effects, error) {
	c := *e.Change
	var s Schedule
	if err := t.Fact(Name{Kind: FactParams}, &s); err != nil {
		return Effects{}, err
	}
	if err := checkApprovals(t.originalMesh(), e); err != nil {
		return Effects{}, err
	}
	switch {
	case c.N <= s.N:
		return Effects{}, rejectf(ErrDuplicate, "change %d was already made", c.N)
	case c.N != s.N+1:
		return Effects{}, rejectf(ErrEntry, "got change %d, want %d", c.N, s.N+1)
	case c.Params.Team != t.Mesh().Params.Team:
		return Effects{}, rejectf(ErrEntry, "the parameter team cannot change; create another mesh instead")
	case c.From < t.now+changeNotice:
		return Effects{}, rejectf(ErrEntry, "a change must take effect at least one day from now")
	}
	level, err := LevelOf(t)
	if err = cmp.Or(err, CheckParams(c.Params, level)); err != nil {
		return Effects{}, err
	}
	f := Effects{}
	f.setFact(FactParams, [32]byte{}, s.After(t.now, t.originalMesh().Params, c))
	return f, nil
}

// CheckParams returns an error if a mesh at the given feature level cannot have the parameters p.
func CheckParams(p record.Params, level record.Level) error {
	var off record.Params
	switch err := cmp.Or(p.Newcomers.Validate(), p.Rent.Validate(), p.Badges.Validate()); {
	case p.FLOPS == 0 || p.Bandwidth == 0 || p.GuestDiv == 0 || p.Reserve == 0:
		return rejectf(ErrEntry, "the reference GPU parameters and the reserve price must be above 0")
	case p.Holdback > 1e6 || p.Fee > 1e6 || p.Slash > 1e6 || p.VestDays > maxVestDays || p.Unbond < 0 ||
		p.Unbond > maxVestDays*dayMillis:
		return rejectf(ErrEntry, "shares are limited to 1,000,000 ppm and periods to %d days", maxVestDays)
	case err != nil:
		return rejectf(ErrEntry, "%v", err)
	case level < record.LevelTrust && (p.Newcomers != off.Newcomers || p.Rent != off.Rent || p.Badges != off.Badges):
		return rejectf(ErrEntry, "a parameter for newcomers, rent or badges needs feature level %d, "+
			"but the mesh is at level %d; run meshctl mesh upgrade", record.LevelTrust, level)
	case level < record.LevelCommerce && p.Access != off.Access:
		return rejectf(ErrEntry, "invited_only needs feature level %d, but the mesh is at level %d; "+
			"run meshctl mesh upgrade", record.LevelCommerce, level)
	}
	return checkTeamParams(p, level)
}

// originalMesh returns the members in force with the parameters of the mesh file. Keepers' approvals are
// verified against this version, so that they stay valid when the parameters change.
func (t entryContext) originalMesh() record.Mesh {
	if r, ok := t.State.(stateWithParams); ok {
		return r.State.Mesh()
	}
	return t.Mesh()
}
