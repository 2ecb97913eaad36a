// Package localnode is the home folder and the node that runs in it: its files, the lock that lets
// one process run that node, and Connect, by which a command reaches its mesh.
package localnode

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/address"
	"idlemesh/mesh/durable"
	"idlemesh/mesh/identity"
)

// Home returns the folder that holds everything meshctl writes, and makes it for its
// owner alone when it is not there.
func Home(c *cli.Context) (string, error) {
	dir := c.String("home")
	if dir == "" {
		base := os.Getenv("XDG_DATA_HOME")
		if !filepath.IsAbs(base) { // as the XDG rules have it
			user, err := os.UserHomeDir()
			if err != nil {
				return "", term.Usage("meshctl --home DIR …", "no home folder: %v", err)
			}
			base = filepath.Join(user, ".local", "share")
		}
		dir = filepath.Join(base, "idlemesh")
	}
	dir, err := filepath.Abs(dir)
	if err != nil {
		return "", fmt.Errorf("home: %w", err)
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return "", &term.Refusal{Status: term.Status(err), Text: "home: " + term.PlainError(err).Error(), Next: "meshctl --home DIR …"}
	}
	return dir, nil
}

// What lies in a home:
//
//	key             the user's key, which is the account
//	node.key        the key of this home's node
//	mint.key        the key whose credits the embedded mesh counts in
//	policy.yaml     what the node sells, unless --policy names another
//	alerts.yaml     which alerts go where; alerts-MESH.json has those that were raised
//	mesh.cbor       the mesh that was made or joined; without it the embedded one is used
//	addresses.json  where its gateways and keepers are, beside what mesh.cbor says
//	embedded.cbor   the mesh file of the embedded mesh, a mesh of one node
//	embedded.lock   locked by the process that runs the embedded node (see lock)
//	embedded.addr   where that node is, while it runs
//	embedded.users  locked by the commands that use that node without running it
//	embedded.log    what a node in the background said
//	embedded/       the embedded node's ledger, blobs and compiled modules
//	node.lock, node.addr, node/    the same of this home's node in mesh.cbor
//	models/         the catalogue of serve, and files that were fetched for it
//	api-keys/       the keys of HTTP clients, and what each has spent
//	serve.lock      locked by the process that serves models
//	cache/          blobs of the commands that use a mesh, a folder for each at a time

// KeyFile is the user's own key; the node has another.
func KeyFile(home string) string { return filepath.Join(home, "key") }

func NodeKeyFile(home string) string { return filepath.Join(home, "node.key") }

// MeshFile is the mesh that was joined, absent where the embedded one is used.
func MeshFile(home string) string { return filepath.Join(home, "mesh.cbor") }

func AddressBook(home string) address.Book {
	return address.Book(filepath.Join(home, "addresses.json"))
}

func PolicyFile(home string) string { return filepath.Join(home, "policy.yaml") }

func EmbeddedFile(home string) string { return filepath.Join(home, "embedded.cbor") }

// EmbeddedBase and nodeBase are where the files of a node lock start, and what that node
// keeps.
func EmbeddedBase(home string) string { return filepath.Join(home, "embedded") }

func NodeBase(home string) string { return filepath.Join(home, "node") }

// InitMesh makes m, with the parameters that every mesh begins with, and makes it the home's.
// A quorum of zero is more than half of the keepers.
func InitMesh(home string, host identity.Key, m record.Mesh, simulated bool) error {
	m.Params, m.Created = record.DefaultParams(), record.At(time.Now())
	m.Params.AllowSimulated = simulated
	m.Quorum = cmp.Or(m.Quorum, uint8(len(m.Keepers)/2+1))
	signed, err := record.Sign(host, m)
	if err != nil {
		return fmt.Errorf("mesh init: %w", err)
	}
	return StoreMesh(home, signed)
}

type SignedMesh = record.Signed[record.Mesh]

// ReadMesh reads a mesh file, signed CBOR. Whoever may change it may redirect all jobs,
// so it is checked even though it is ours.
func ReadMesh(path string) (SignedMesh, error) {
	b, err := term.ReadSome(path, MaxMeshFile)
	if err != nil {
		return SignedMesh{}, err
	}
	m, err := record.Open[record.Mesh](b)
	if err != nil {
		return m, &term.Refusal{Status: 7, Text: fmt.Sprintf("mesh file %s: %v", path, err), Next: "move it away and join the mesh again: meshctl mesh join ADDR#MESHID"}
	}
	return m, nil
}

// JoinedMesh returns the mesh that this home has made or joined, if it has.
func JoinedMesh(home string) (m SignedMesh, ok bool, err error) {
	m, err = ReadMesh(MeshFile(home))
	if errors.Is(err, fs.ErrNotExist) {
		return m, false, nil
	}
	return m, err == nil, err
}

// StoreMesh keeps the mesh that this home belongs to from now on. It never replaces
// another.
func StoreMesh(home string, m SignedMesh) error {
	old, ok, err := JoinedMesh(home)
	switch {
	case err != nil:
		return err
	case ok && old.Ref() == m.Ref():
		return nil
	case ok:
		return term.Usage("", "this home belongs to mesh %s (%s) already: use another --home, or move %s away",
			old.Value.Name, old.Ref(), MeshFile(home))
	}
	return durable.WriteFile(MeshFile(home), m.Raw())
}

// CurrentMesh is the file of the mesh that commands of this home use.
func CurrentMesh(home string) string {
	if _, err := os.Lstat(MeshFile(home)); err == nil {
		return MeshFile(home)
	}
	return EmbeddedFile(home)
}

// OwnMesh is the mesh that this home's node is in.
func OwnMesh(dir string) (m SignedMesh, base string, err error) {
	m, joined, err := JoinedMesh(dir)
	if err != nil || joined {
		return m, NodeBase(dir), err
	}
	if m, err = ReadMesh(EmbeddedFile(dir)); errors.Is(err, fs.ErrNotExist) {
		return m, "", NotRunning()
	}
	return m, EmbeddedBase(dir), err
}

// MaxMeshFile bounds a mesh file in bytes.
const MaxMeshFile = 1 << 20
