package record

// A team is a mesh whose members trust each other, and in which nothing costs anything. It has the rules of every other
// mesh, with all amounts at zero: no credits are issued, a job has no budget, and a lease has no rate and no reserve.

// TeamParams returns the parameters with which `mesh init --team` starts a mesh.
func TeamParams() Params {
	p := DefaultParams()
	p.Team = true
	p.Access.InvitedOnly = true
	// No rent is due at a rate of zero, but the receipts of a lease with rent report how long its task has waited.
	rent := defaultRent()
	p.Rent = RentParams{Bronze: rent.Bronze, Silver: rent.Silver, Gold: rent.Gold}
	return p
}

// IsFree reports whether a job that the ledger has accepted belongs to a team. Every other job has a budget.
func (j Job) IsFree() bool { return j.MaxTotal == 0 }
