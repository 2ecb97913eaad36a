package localnode

import (
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"idlemesh/ledger"
	"idlemesh/ledger/quorum"
	"idlemesh/ledger/record"
	"idlemesh/mesh/node"
	"idlemesh/mesh/wire"
)

// WatchRoles returns a function that reports whether the home's membership chain gives a node a role that m does
// not, or has ended its roles by a change of fork. A keeper that is removed in any other way must go on, because Raft's
// majority may depend on it. The function verifies the chain only after the file has changed.
func WatchRoles(home string, m SignedMesh, id record.NodeID) func() bool {
	return watchChain(home, m, func(now record.Mesh) bool {
		had, has := wire.RolesIn(m.Value, id), wire.RolesIn(now, id)
		return has&^had != 0 || node.ForkName(now) != node.ForkName(m.Value) && had != wire.Anyone
	})
}

// WatchLedger is like WatchRoles for a keeper whose roles are fixed. It reports that the node is a keeper of another
// fork now. The members would trust it as such, so it must not go on with its present ledger.
func WatchLedger(home string, m SignedMesh, id record.NodeID) func() bool {
	return watchChain(home, m, func(now record.Mesh) bool {
		_, isKeeper := now.Keeper(id)
		return isKeeper && node.ForkName(now) != node.ForkName(m.Value)
	})
}

func watchChain(home string, m SignedMesh, needsRestart func(now record.Mesh) bool) func() bool {
	var seen time.Time
	return func() bool {
		info, err := os.Stat(MembersFile(MeshFile(home)))
		if err != nil || info.ModTime().Equal(seen) {
			return false
		}
		seen = info.ModTime()
		now, _, err := JoinedMesh(home)
		return err == nil && now.Ref() == m.Ref() && !m.Value.Extends(now.Value) && needsRestart(now.Value)
	}
}

// SwitchLedger gives the node of a restored team the ledger of the chosen fork, or none. It sets that of another fork
// aside under the fork's name, because the team returns to it if a restoration proves void.
func SwitchLedger(home string, m SignedMesh, id record.NodeID) error {
	_, errForks := os.Stat(wire.ForksFile(MembersFile(MeshFile(home))))
	if errForks != nil && m.Value.Founding().MemberChanges() == 0 {
		return nil
	}
	base, chosen := NodeBase(home), node.ForkName(m.Value)
	if held, ok := forkOfLedger(filepath.Join(base, "ledger"), m); ok && held != chosen {
		for _, name := range []string{"quorum", "ledger"} {
			dir := filepath.Join(base, name)
			if err := moveIfExists(dir, dir+"."+held); err != nil {
				return err
			}
		}
	}
	_, isKeeper := m.Value.Keeper(id)
	if _, err := os.Stat(filepath.Join(base, "ledger")); err == nil || !isKeeper {
		return nil
	}
	for _, name := range []string{"quorum", "ledger"} {
		dir := filepath.Join(base, name)
		if err := moveIfExists(dir+"."+chosen, dir); err != nil {
			return err
		}
	}
	return nil
}

// forkOfLedger reports false for a ledger that is missing, empty or damaged. Opening the keeper reports the damage.
func forkOfLedger(dir string, m SignedMesh) (name string, ok bool) {
	m.Value = m.Value.File()
	l, err := ledger.OpenReadOnly(dir, m, ledger.Config{Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		return "", false
	}
	defer l.Close()
	return node.ForkName(l.Mesh().Value), l.UnsignedHead().Size > 0
}

// moveIfExists renames a directory, and first moves aside any that has the new name.
func moveIfExists(from, to string) error {
	if _, err := os.Stat(from); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err := quorum.Retire(nil, to, time.Now()); err != nil {
		return err
	}
	return os.Rename(from, to)
}
