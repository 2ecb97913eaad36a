package localnode

import (
	"os"
	"path/filepath"
	"time"

	"idlemesh/ledger/quorum"
	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// WatchRoles returns a function that reports whether the home's membership chain gives a node a role that m does
// not, or has ended its roles by a restoration. A keeper that is removed in any other way must go on, because Raft's
// majority may depend on it. The function verifies the chain only after the file has changed.
func WatchRoles(home string, m SignedMesh, node record.NodeID) func() bool {
	var seen time.Time
	return func() bool {
		info, err := os.Stat(MembersFile(MeshFile(home)))
		if err != nil || info.ModTime().Equal(seen) {
			return false
		}
		seen = info.ModTime()
		now, _, err := JoinedMesh(home)
		if err != nil || now.Ref() != m.Ref() || !now.Value.Extends(m.Value) {
			return false
		}
		had, has := wire.RolesIn(m.Value, node), wire.RolesIn(now.Value, node)
		isRestored := now.Value.Founding().MemberChanges() > m.Value.MemberChanges()
		return has&^had != 0 || isRestored && had != wire.Anyone
	}
}

// RetireReplacedLedger moves aside the ledger of a node that a restored team no longer has as a keeper. It may have
// entries that the team lacks, and would contradict the team's ledger if the node became a keeper again.
func RetireReplacedLedger(home string, m SignedMesh, node record.NodeID, now time.Time) error {
	if _, isKeeper := m.Value.Keeper(node); isKeeper || m.Value.Founding().MemberChanges() == 0 {
		return nil
	}
	for _, name := range []string{"quorum", "ledger"} {
		dir := filepath.Join(NodeBase(home), name)
		if err := quorum.Retire(nil, dir, now); err != nil {
			return err
		}
	}
	return nil
}
