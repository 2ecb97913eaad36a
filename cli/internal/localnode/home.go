// Package localnode manages the home directory and the node that runs in it.
//
// The home is meshctl's data directory. A file lock ensures that only one process runs the home's node at a time, and
// other processes connect to that one. Commands reach their mesh through Connect. Several processes can use one home
// concurrently.
package localnode

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/atomicfile"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/transport/address"
	"idlemesh/mesh/wire"
)

// Home returns the directory that holds everything meshctl writes for the mesh in use. If it does not exist, Home
// creates it with mode 0700.
func Home(c *cli.Context) (string, error) {
	root, err := RootHome(c)
	if err != nil {
		return "", err
	}
	return currentProfile(root)
}

// RootHome returns the directory that the user has chosen as the home.
func RootHome(c *cli.Context) (string, error) {
	dir := c.String("home")
	if dir == "" {
		base := os.Getenv("XDG_DATA_HOME")
		if !filepath.IsAbs(base) { // The XDG specification says to ignore relative paths.
			user, err := os.UserHomeDir()
			if err != nil {
				return "", term.Usage("meshctl --home DIR …", "cannot determine the home directory: %v", err)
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
		return "", &term.Refusal{
			Status: term.Status(err), Text: "home: " + term.PlainError(err).Error(), Next: "meshctl --home DIR …",
		}
	}
	return dir, nil
}

// A home directory contains:
//
//	key             the user's account key
//	node.key        the node's key
//	mint.key        the key of the embedded mesh's mint
//	policy.yaml     the provider policy, unless --policy names another file
//	alerts.yaml     the alert configuration; alerts-MESH.json holds the alert state
//	mesh.cbor       the mesh that was created or joined; without it, the embedded mesh is used
//	mesh.members    the membership chain, once the mesh's members have changed
//	mesh.members.forks    a team's other forks, and the evidence for the choice between them
//	mesh.new        exists from the creation of a mesh until its first start
//	announced-ID    the ledger index up to which rejected results have been announced
//	addresses.json  gateway and keeper addresses in addition to those in mesh.cbor
//	embedded.cbor   the mesh file of the embedded, single-node mesh
//	embedded.lock   locked by the process that runs the embedded node (see NodeLock)
//	embedded.addr   the embedded node's address, while it runs
//	embedded.users  share-locked by commands that use the embedded node of another process
//	embedded.log    the output of a background node
//	embedded/       the embedded node's ledger, blobs and compiled modules
//	node.lock, node.addr, node/    the same for the node of the joined mesh
//	models/         the model catalogue and downloaded model files
//	api-keys/       the API keys of HTTP clients and their spending
//	serve.lock      locked by the process that serves models
//	cache/          blob caches, one directory per concurrent command
//	invitation      the ID of the invitation with which the home joined
//	read-results/   for each job, the earlier results that it has read from an output directory
//	payees/         the exchange's Stripe account for each payee
//	meshes/N/       a further home for each other mesh; the file "current" names the one in use (see Profile)

// KeyFile returns the path of the user's account key.
func KeyFile(home string) string { return filepath.Join(home, "key") }

// NodeKeyFile returns the path of the node's key.
func NodeKeyFile(home string) string { return filepath.Join(home, "node.key") }

// MeshFile returns the path of the joined mesh's file, which does not exist in single-node mode.
func MeshFile(home string) string { return filepath.Join(home, "mesh.cbor") }

// MembersFile returns the path of the membership chain that belongs to the mesh file at the given path.
func MembersFile(meshFile string) string { return strings.TrimSuffix(meshFile, ".cbor") + ".members" }

// AddressBook returns the file in the home directory that lists the addresses of gateways and keepers (ledger
// replicas).
func AddressBook(home string) address.Book {
	return address.Book(filepath.Join(home, "addresses.json"))
}

// PolicyFile returns the path of the default provider policy.
func PolicyFile(home string) string { return filepath.Join(home, "policy.yaml") }

// EmbeddedFile returns the path of the mesh file that is used in single-node mode.
func EmbeddedFile(home string) string { return filepath.Join(home, "embedded.cbor") }

// EmbeddedBase returns the node's data directory in single-node mode. The path is also the prefix of the node's lock
// and address files.
func EmbeddedBase(home string) string { return filepath.Join(home, "embedded") }

// NodeBase returns the data directory of a node that has joined a mesh. The path is also the prefix of the node's
// lock and address files.
func NodeBase(home string) string { return filepath.Join(home, "node") }

// InitMesh signs m and stores the mesh file in the home directory. A zero m.Quorum means a majority of the keepers
// (ledger replicas), a zero m.Level means the latest feature level, and zero m.Params mean that level's defaults.
func InitMesh(home string, host identity.Key, m record.Mesh, simulated bool) error {
	m.Level = cmp.Or(m.Level, record.LatestLevel)
	m.Params, m.Created = cmp.Or(m.Params, record.ParamsAt(m.Level)), record.At(time.Now())
	m.Params.AllowSimulated = simulated
	m.Quorum = cmp.Or(m.Quorum, uint8(len(m.Keepers)/2+1))
	signed, err := record.Sign(host, m)
	if err != nil {
		return fmt.Errorf("mesh init: %w", err)
	}
	if err := StoreMesh(home, signed); err != nil {
		return err
	}
	return atomicfile.WriteFile(newMeshFile(home), nil)
}

// A SignedMesh is a signed mesh file.
type SignedMesh = record.Signed[record.Mesh]

// ReadMesh reads a mesh file and applies its membership chain. It verifies the signatures even of local files, because
// a modified mesh file could redirect all jobs.
func ReadMesh(path string) (SignedMesh, error) {
	b, err := term.ReadFileLimit(path, MaxMeshFile)
	if err != nil {
		return SignedMesh{}, err
	}
	m, err := record.Open[record.Mesh](b)
	if errors.Is(err, record.ErrNewer) {
		return m, term.Unverified("mesh file "+path, err)
	}
	if err != nil {
		return m, &term.Refusal{
			Status: 7, Text: fmt.Sprintf("mesh file %s: %v", path, err),
			Next: "move it away and join the mesh again: meshctl mesh join ADDR#MESHID",
		}
	}
	return WithMembers(m, path)
}

// WithMembers applies the membership chain that is stored beside the mesh file at path. A damaged chain is an error,
// because ignoring it would restore the trust in removed keepers.
func WithMembers(m SignedMesh, path string) (SignedMesh, error) {
	m, _, err := wire.ReadChain(MembersFile(path), m)
	if err != nil {
		return m, &term.Refusal{Status: 7, Text: err.Error(), Next: "move that file away; it is fetched again"}
	}
	return m, nil
}

// JoinedMesh reads the mesh that the user created or joined from the home directory. ok is false if there is none.
func JoinedMesh(home string) (m SignedMesh, ok bool, err error) {
	m, err = ReadMesh(MeshFile(home))
	if errors.Is(err, fs.ErrNotExist) {
		return m, false, nil
	}
	return m, err == nil, err
}

// StoreMesh saves the mesh file m in the home directory. It fails if the directory already holds a different mesh.
func StoreMesh(home string, m SignedMesh) error {
	old, ok, err := JoinedMesh(home)
	switch {
	case err != nil:
		return err
	case ok && old.Ref() == m.Ref():
		return nil
	case ok:
		return errOtherMesh(old)
	}
	// What is left from a mesh file that was moved away does not belong to m.
	chain := MembersFile(MeshFile(home))
	for _, path := range []string{chain, wire.ForksFile(chain), newMeshFile(home)} {
		if err := removeIfExists(path); err != nil {
			return err
		}
	}
	return atomicfile.WriteFile(MeshFile(home), m.Raw())
}

func errOtherMesh(m SignedMesh) error {
	return term.Usage("meshctl mesh leave, or use another --home", "this home already belongs to mesh %s (%s)",
		m.Value.Name, m.Ref())
}

// CurrentMesh returns the path of the mesh file in use: the joined mesh's file if there is one, or else the file for
// single-node mode.
func CurrentMesh(home string) string {
	if _, err := os.Lstat(MeshFile(home)); err == nil {
		return MeshFile(home)
	}
	return EmbeddedFile(home)
}

// HasLedger reports whether the home has joined a mesh or has run in single-node mode. Connect creates a ledger
// otherwise.
func HasLedger(c *cli.Context) bool {
	dir, err := Home(c)
	if err == nil {
		_, err = os.Lstat(CurrentMesh(dir))
	}
	return !errors.Is(err, fs.ErrNotExist)
}

// OwnMesh returns the local node's mesh file and data directory, given the home directory dir.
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

// MaxMeshFile is the maximum size of a mesh file in bytes.
const MaxMeshFile = 1 << 20
