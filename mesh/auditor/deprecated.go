package auditor

import (
	"context"

	"idlemesh/ledger/record"
)

// Deprecated: Use [Case.MissingSecret].
func (c *Case) Missing() string { return c.MissingSecret() }

// Deprecated: Use [Case.GPUModel].
func (c *Case) Card() string { return c.GPUModel() }

// Deprecated: Use [Case.OutputHashes].
func (c *Case) Left() map[string][32]byte { return c.OutputHashes() }

// Deprecated: Use [Witness.Check].
func (w *Witness) Look(ctx context.Context, keeper record.NodeID) (Verdict, error) {
	return w.Check(ctx, keeper)
}
