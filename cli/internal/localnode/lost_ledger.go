package localnode

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"idlemesh/cli/internal/term"
)

// A keeper without a ledger copies one from the other keepers. The only keeper has nobody to ask, so it must tell its
// first start from a loss by itself. An empty ledger under the same mesh ID would look healthy, and be a fork.

// newMeshFile exists from the creation of a mesh until its first start. Saved keys do not include it.
func newMeshFile(home string) string { return filepath.Join(home, "mesh.new") }

// CheckLedgerNotLost returns an error if the home's keeper is the mesh's only one, and would replace its ledger with an
// empty one.
func CheckLedgerNotLost(home string, m SignedMesh) error {
	dir := filepath.Join(NodeBase(home), "ledger")
	files, err := os.ReadDir(dir)
	if len(m.Value.Keepers) > 1 || len(files) > 0 || err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil // Opening the ledger reports any other problem.
	}
	if _, err := os.Stat(newMeshFile(home)); err == nil {
		return nil
	}
	return &term.Refusal{
		Status: 1,
		Text:   fmt.Sprintf("the ledger of mesh %s is missing from %s, and this node is its only keeper", m.Value.Name, dir),
		Next: "put the directory back, or restore a backup or a member's mirror: meshctl ledger restore DIR; " +
			"without one, create another mesh: meshctl mesh leave, then meshctl mesh init; " +
			"only if this mesh has never run, create the empty file " + newMeshFile(home),
	}
}

// NoteLedgerKept records that the mesh's ledger has begun.
func NoteLedgerKept(home string) error { return removeIfExists(newMeshFile(home)) }

func removeIfExists(path string) error {
	if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
