package proctest

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"

	"idlemesh/ledger/record"
)

// Gateway is the party that StartGateway starts.
const Gateway = "gateway"

// Init has a party create the mesh with flags of `mesh init`. That party holds the mint's key.
func (m *Mesh) Init(name string, flags ...string) {
	m.Helper()
	m.Run(name, append([]string{"mesh", "init"}, flags...)...)
	m.mint = name
	m.ReadJoin(name)
}

// ReadJoin sets Join from a party's current mesh file.
func (m *Mesh) ReadJoin(name string) {
	m.Helper()
	var shown struct{ Join string }
	m.Decode(&shown, name, "mesh", "show")
	m.Join = shown.Join
}

// StartGateway creates a mesh on loopback with flags of `mesh init`, and starts its only gateway and keeper.
func (m *Mesh) StartGateway(flags ...string) {
	m.Helper()
	m.Init(Gateway, append([]string{"--addr", Addr(m)}, flags...)...)
	m.StartNode(Gateway, "--gateway", "--keeper")
}

// StartProvider starts a node that joins the mesh.
func (m *Mesh) StartProvider(name string, flags ...string) *Process {
	m.Helper()
	return m.StartNode(name, append([]string{"--join", m.Join}, flags...)...)
}

// StartNode starts a party's node with flags of `node run`, and waits until it has started. Without flags, it repeats
// those of the party's last node.
func (m *Mesh) StartNode(name string, flags ...string) *Process {
	m.Helper()
	p, err := m.TryNode(name, flags...)
	m.Check(err)
	return p
}

var nodeStarted = regexp.MustCompile(`\bstarted\b`)

// TryNode starts a party's node and waits until it has started. If the node exits instead, the error holds its output.
// Without flags, TryNode repeats those of the party's last node.
func (m *Mesh) TryNode(name string, flags ...string) (*Process, error) {
	m.Helper()
	if len(flags) == 0 {
		flags = m.party(name).flags
	}
	before := len(m.LogOf(name))
	node := m.Start(name, m.Command(name, append([]string{"node", "run"}, flags...)...))
	m.update(name, func(p *party) { p.node, p.flags = node, flags })
	m.Until(name+" to start", func() bool { return node.Exited() || nodeStarted.MatchString(m.LogOf(name)[before:]) })
	if node.Exited() {
		return nil, fmt.Errorf("the node exited: %s", m.LogOf(name)[before:])
	}
	return node, nil
}

// Node returns a party's last node, or nil if it has had none.
func (m *Mesh) Node(name string) *Process { return m.party(name).node }

// StopNode sends a signal to a party's node, if it has one, and waits for it to exit with any status.
func (m *Mesh) StopNode(name string, signal os.Signal) {
	m.Helper()
	node := m.Node(name)
	if node != nil && node.Stop(signal) != nil && !node.Exited() {
		m.Fatalf("%s still runs after the signal %q", name, signal)
	}
}

// Running returns the sorted parties whose node runs and has all of the given flags.
func (m *Mesh) Running(flags ...string) (names []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for name, p := range m.parties {
		lacks := func(flag string) bool { return !slices.Contains(p.flags, flag) }
		if p.node != nil && !p.node.Exited() && !slices.ContainsFunc(flags, lacks) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// Serve starts a party's `meshctl serve` on a free port, and returns the base URL of its API. Its log is named serve.
func (m *Mesh) Serve(name string, flags ...string) (server *Process, url string) {
	m.Helper()
	args := append([]string{"serve", "--http", "0", "-o", "name"}, flags...)
	server, stdout := m.Stream("serve", m.Command(name, args...))
	m.Until("the server's URL", func() bool { return server.Exited() || strings.Contains(stdout(), "\n") })
	url, _, found := strings.Cut(stdout(), "\n")
	if !found {
		m.Fatalf("the server exited: %v", server.Wait())
	}
	return server, url
}

// AddTenant has a party join the mesh, and funds it.
func (m *Mesh) AddTenant(name string, credits int) {
	m.Helper()
	m.Run(name, "mesh", "join", m.Join)
	m.Fund(name, credits)
}

// Fund makes a party's first deposit. It waits for the keepers to elect a leader.
func (m *Mesh) Fund(name string, credits int) {
	m.Helper()
	m.Retry(m.mint, "account", "deposit", m.Account(name), fmt.Sprint(credits), "--external", name)
}

// Account returns the ID of a party's account.
func (m *Mesh) Account(name string) string {
	m.Helper()
	return m.Run(name, "key", "show", "-o", "name")
}

// Free returns the credits that a party can spend.
func (m *Mesh) Free(name string) record.Amount {
	m.Helper()
	var account struct {
		Free record.Amount `json:"free_ucr"`
	}
	m.Decode(&account, name, "account", "show")
	return account.Free
}

// NodeID returns the ID of a party's node.
func (m *Mesh) NodeID(name string) string {
	m.Helper()
	return m.Run(name, "key", "show", "--node", "-o", "name")
}

// NewMember creates a party's node key, and returns it in the form KEY@ADDR that names a keeper or gateway.
func (m *Mesh) NewMember(name, addr string) string {
	m.Helper()
	var key struct {
		Public string `json:"public_key"`
	}
	m.Decode(&key, name, "key", "new", "--node")
	return key.Public + "@" + addr
}
