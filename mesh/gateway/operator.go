package gateway

import (
	"context"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// mayCancel reports whether a cancellation has the right signer: a team's operator if it has a reason, and otherwise
// the job's tenant.
func (g *Gateway) mayCancel(j *job, c record.Signed[record.Cancel]) bool {
	if c.Value.Reason == "" {
		return c.By() == j.signed.By()
	}
	return g.isOperator(c.By())
}

func (g *Gateway) isOperator(key record.NodeID) bool {
	return g.env.IsTeam() && g.env.Mesh().IsOperator(key)
}

// endJob handles the EndJob RPC. Only a stop waits for the tasks' steps, so that no module can delay a cancellation.
func (g *Gateway) endJob(ctx context.Context, c wire.Caller, q wire.FinishRequest) (wire.Ack, error) {
	switch err := record.CheckReason(q.Cancel.Value.Reason); {
	case c.ID != q.Cancel.By() || !g.isOperator(c.ID):
		return wire.Ack{}, &wire.Error{Code: wire.Denied, Text: "only a team's operator can end another member's job",
			Next: "meshctl mesh operator list"}
	case err != nil:
		return wire.Ack{}, wire.Refuse(wire.Invalid, err.Error())
	case g.env.Level() < record.LevelOperators:
		return wire.Ack{}, &wire.Error{Code: wire.Invalid, Next: "meshctl mesh upgrade",
			Text: "the team's feature level does not let an operator end a job"}
	case !q.Stop:
		return g.cancel(ctx, c, wire.CancelRequest{Cancel: q.Cancel})
	}
	j, err := g.findCurrent(ctx, q.Object())
	if err != nil {
		return wire.Ack{}, err
	}
	if j.signed.Value.Check == record.CheckAll {
		return wire.Ack{}, &wire.Error{Code: wire.Invalid, Next: "meshctl job cancel " + j.ref.JobID(),
			Text: "the job was submitted with --verify, which does not cover the outputs of a checkpoint"}
	}
	return g.finishJob(ctx, c, q)
}
