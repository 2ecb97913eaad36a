package node

import (
	"context"
	"fmt"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/delay"
)

const (
	raiseRetry = time.Second
	// firstEntryDelay lets the other keepers call one that has lost its home. Until then it takes itself for the only
	// keeper, and any entry would fork the ledger.
	firstEntryDelay = 10 * time.Second
)

// raiseRetiredLevel raises a mesh that an earlier release has left at a retired feature level to record.OldestLevel.
// It returns once the mesh has that level or a higher one, or ctx is cancelled.
//
// The upgrade is an ordinary entry, which the leader orders after everything that was acknowledged. Every keeper may
// propose it, because the leader may still run the earlier release. The ledger accepts only the first proposal, so
// neither a race nor a replica that is still catching up can raise the mesh twice.
func (n *Node) raiseRetiredLevel(ctx context.Context) error {
	if n.keeper.Size() == 0 && !n.current().Replicated() && !delay.Sleep(ctx, firstEntryDelay) {
		return nil
	}
	upgrade := record.Entry{
		Kind: record.TypeUpgrade, Idem: blob.Sum(fmt.Append(nil, "upgrade ", record.OldestLevel)),
		Upgrade: &record.Upgrade{Level: record.OldestLevel},
	}
	for {
		level, err := n.ledger.Level()
		if err == nil && !level.IsRetired() {
			return nil
		}
		if err == nil {
			err = n.clockFault() // The entry would carry a wrong time into the ledger.
		}
		if err == nil {
			_, err = n.author.Append(ctx, upgrade)
		}
		if err == nil {
			n.cfg.Log.Info("raised the mesh's feature level", "from", level, "to", record.OldestLevel)
			return nil
		}
		n.cfg.Log.Debug("cannot raise the mesh's feature level yet", "err", err)
		if !delay.Sleep(ctx, raiseRetry) {
			return nil
		}
	}
}
