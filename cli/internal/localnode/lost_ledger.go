package localnode

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"idlemesh/cli/internal/term"
	"idlemesh/mesh/atomicfile"
)

// A keeper without a ledger copies one from the other keepers. The only keeper has nobody to ask, so it must tell its
// first start from a loss by itself. An empty ledger under the same mesh ID would look healthy, and be a fork.

// firstStartWithin is the age of a mesh from which a home without any trace of a ledger counts as rebuilt from saved
// keys. A younger mesh may be starting for the first time, with keys that were copied from where it was created.
const firstStartWithin = 7 * 24 * time.Hour

// keptFile names the mesh whose ledger the home has held. It lies outside the node's directory, to outlive that.
func keptFile(home string) string { return filepath.Join(home, "mesh.kept") }

func hasKept(home string, m SignedMesh) bool {
	id, _ := os.ReadFile(keptFile(home))
	return string(id) == m.Ref().String()
}

// CheckLedgerNotLost returns an error if the home's keeper is the mesh's only one, and would replace its ledger with an
// empty one.
func CheckLedgerNotLost(home string, m SignedMesh, now time.Time) error {
	dir := filepath.Join(NodeBase(home), "ledger")
	files, err := os.ReadDir(dir)
	if len(m.Value.Keepers) > 1 || len(files) > 0 || err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil // Opening the ledger reports any other problem.
	}
	if !hasKept(home, m) && now.Sub(m.Value.Created.Time()) < firstStartWithin {
		return nil
	}
	return &term.Refusal{
		Status: 1,
		Text:   fmt.Sprintf("the ledger of mesh %s is missing from %s, and this node is its only keeper", m.Value.Name, dir),
		Next: "put the directory back, or restore a backup or a member's mirror: meshctl ledger restore DIR; " +
			"without one, create another mesh: meshctl mesh leave, then meshctl mesh init",
	}
}

// NoteLedgerKept records that the home holds the mesh's ledger.
func NoteLedgerKept(home string, m SignedMesh) error {
	if hasKept(home, m) {
		return nil
	}
	return atomicfile.WriteFile(keptFile(home), []byte(m.Ref().String()))
}
