package localnode

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/term"
	"idlemesh/cli/internal/usercache"
	"idlemesh/gpu/model/onnx/message"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/wire"
)

const (
	// responseTimeout is how long to wait for a node to respond. It is longer than the dial timeout, so that the more
	// specific dial error is reported.
	responseTimeout = 6 * time.Second
	// PollInterval is the delay between attempts when polling, for example while waiting for a file lock.
	PollInterval = 100 * time.Millisecond
)

// A User holds the path of a meshctl home directory and the account key stored there.
type User struct {
	Home string
	Key  identity.Key
	// If runsJobs is true, an embedded node started by this process also runs tasks. It is false for short read-only
	// commands, which would exit before the tasks had finished.
	runsJobs bool
	// If ledgerOnly is true, the command works through the keepers when no gateway responds.
	ledgerOnly bool
	// Patience is the timeout for an unresponsive node. Zero means responseTimeout.
	Patience time.Duration
	// Name is the public name that the account and the node get when they join with an invitation. Empty means the host
	// name.
	Name string
}

func (u User) timeout() time.Duration { return cmp.Or(u.Patience, responseTimeout) }

// A UseFunc does work with a mesh client. The client is closed when the function returns.
type UseFunc = func(context.Context, *client.Client) error

// Connect calls use with a client of the mesh that the user has joined. If no mesh has been joined, Connect uses a
// local single-node mesh. That node runs in this process, unless another process already runs the node.
func Connect(c *cli.Context, t term.Terminal, use func(context.Context, *client.Client) error) error {
	dir, key, err := HomeAndKey(c)
	if err != nil {
		return err
	}
	u := User{Home: dir, Key: key, runsJobs: needsProvider(c), ledgerOnly: needsOnlyLedger(c)}
	m, ok, err := JoinedMesh(dir)
	use = withNames(c, use)
	if !c.Bool("pipe") { // The program at the other end of call --pipe reads only its errors.
		use = u.withRejections(t, use)
	}
	switch {
	case err != nil:
		return err
	case ok:
		return u.Joined(c.Context, m, use)
	case c.Bool("detach"):
		if err := ensureBackground(c.Context, dir); err != nil {
			return err
		}
	}
	switch name := term.CommandName(c); {
	case c.Command.Name == "submit":
		t.Notice(message.Routine, "local",
			"no mesh joined; running on this machine only · to join one: meshctl mesh join INVITE")
	case strings.HasPrefix(name, "meshctl account ") || strings.HasPrefix(name, "meshctl ledger "):
		t.Hint("local", "no mesh joined; these credits exist only on this machine")
	}
	return u.embedded(c.Context, use)
}

// withNames lets the tables that a callback prints show names. A table is printed without them if they cannot be read.
func withNames(c *cli.Context, use UseFunc) UseFunc {
	return func(ctx context.Context, cl *client.Client) error {
		defer term.SetNamer(c, nil)
		term.SetNamer(c, func(ids []record.NodeID) map[record.NodeID]string { return Names(ctx, cl, ids...) })
		return use(ctx, cl)
	}
}

// Names returns the names of accounts and nodes, or none if no keeper responds in time.
func Names(ctx context.Context, cl *client.Client, ids ...record.NodeID) map[record.NodeID]string {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	names, _ := cl.Names(ctx, ids...)
	return names
}

// ReservePrice returns the most that a tenant can pay for a GPU-hour. If no keeper responds in time, it returns the
// mesh file's.
func ReservePrice(ctx context.Context, cl *client.Client) record.Amount {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	p, _ := cl.Params(ctx)
	return p.Reserve
}

// needsProvider reports whether a command waits for jobs to be run, or calls the provider.
func needsProvider(c *cli.Context) bool {
	switch c.Command.Name {
	case "query", "tail": // for these ledger commands, --follow does not mean waiting for a job
		return false
	case "serve", "run", "batch", "publish", "dashboard", "warm", "erase":
		return true
	case "result": // Saving the outputs of a job without retention erases the provider's copies.
		return c.IsSet("output-dir")
	}
	return c.Command.Name == "submit" || c.Command.Name == "wait" || c.Bool("follow")
}

// needsOnlyLedger reports whether a command can do its work without a gateway.
func needsOnlyLedger(c *cli.Context) bool {
	name := strings.TrimPrefix(term.CommandName(c), "meshctl ")
	group, _, _ := strings.Cut(name, " ")
	return name == "job cancel" || group == "account" || group == "ledger" || group == "mesh" ||
		group == "exchange"
}

// ClientConfig returns the client configuration for the joined mesh.
func (u User) ClientConfig() client.Config {
	cfg := client.Config{Book: AddressBook(u.Home), Members: MembersFile(MeshFile(u.Home)),
		Proxy: http.ProxyFromEnvironment, Hub: HubURL()}
	if h, ok := FindHolder(NodeBase(u.Home)); ok {
		cfg.Addrs = map[record.NodeID]string{h.Node: h.Addr}
	}
	return cfg
}

// Joined passes the callback a client of mesh m, connected to the nearest gateway that responds.
func (u User) Joined(ctx context.Context, m SignedMesh, use UseFunc) error {
	done, err := u.Through(ctx, m, u.ClientConfig(), use)
	if done || ctx.Err() != nil {
		return err
	}
	why := err.Error()
	if g := m.Value.Gateways; len(g) == 1 {
		why = fmt.Sprintf("%s at %s: %v", g[0].Key.ID().Short(), g[0].Addr, err)
	}
	next := "meshctl doctor; if the gateway has moved: meshctl mesh join NEWADDR#" + m.Ref().String()
	if key, ok := ExistingKey(NodeKeyFile(u.Home)); ok && !IsLocked(NodeBase(u.Home)) {
		if _, gateway := m.Value.Gateway(key.ID()); gateway {
			next = "this home's node is a gateway, and is not running: meshctl node run --gateway --keeper"
		}
	}
	return &term.Refusal{Status: 1, Text: fmt.Sprintf("cannot reach any gateway of mesh %s: %s", m.Value.Name, why),
		Next: next}
}

// Through passes a client with the given configuration to the callback. The done result is false only if no gateway
// was available, so that the callback did not run.
func (u User) Through(ctx context.Context, m SignedMesh, cfg client.Config, use UseFunc) (done bool, err error) {
	dir, slot, err := openCache(u.Home)
	if err != nil {
		return true, err
	}
	defer slot.Close()
	cfg.Dir, cfg.HashDir = dir, usercache.Path("hashes")
	cfg.NoHub = os.Getenv(hubVariable) == hubOff
	cl, err := client.Dial(ctx, u.Key, m, cfg)
	if err != nil {
		return true, err
	}
	defer cl.Close()
	if err := u.ping(ctx, cl); err != nil && !u.keepersSuffice(ctx, cl) {
		return !wire.Is(err, wire.Unavailable), err
	}
	return true, use(ctx, cl)
}

// keepersSuffice reports whether the command can go on without a gateway, because it needs only the ledger and the
// keepers have a quorum.
func (u User) keepersSuffice(ctx context.Context, cl *client.Client) bool {
	m := cl.Mesh().Value
	if !u.ledgerOnly || !slices.ContainsFunc(m.Keepers, func(k record.Member) bool {
		_, gateway := m.Gateway(k.Key.ID())
		return !gateway
	}) {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, u.timeout())
	defer cancel()
	_, err := cl.Head(ctx)
	return err == nil
}

// ping waits until a gateway responds.
func (u User) ping(ctx context.Context, cl *client.Client) error {
	short, cancel := context.WithTimeout(ctx, u.timeout())
	defer cancel()
	err := cl.Connect(short)
	if err != nil && short.Err() != nil && ctx.Err() == nil {
		return &wire.Error{Code: wire.Unavailable, Text: fmt.Sprintf("no response within %v", u.timeout())}
	}
	return err
}

// The embedded method calls the callback with a client of the embedded node. It runs the node in this process if no
// other process is running it. If another process holds the node lock but is still starting or was just killed, the
// method waits. The timeout restarts whenever a different process takes the lock.
func (u User) embedded(ctx context.Context, use UseFunc) error {
	base := EmbeddedBase(u.Home)
	var end time.Time
	for pid := -1; ; {
		s, err := TakeNodeLock(base)
		if err == nil {
			return u.hostNode(ctx, s, use)
		}
		if !errors.Is(err, ErrTaken) {
			return fmt.Errorf("embedded node: %w", err)
		}
		if now := LockPID(base); now != pid {
			pid, end = now, time.Now().Add(u.timeout())
		}
		if h, ok := FindHolder(base); ok {
			if done, err := u.useHolder(ctx, h, use); done || ctx.Err() != nil {
				return err
			}
		}
		if time.Now().After(end) && LockPID(base) == pid {
			return Silent(base)
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(PollInterval):
		}
	}
}

// Silent returns the error to report when a process holds the lock on the node directory base but does not respond.
func Silent(base string) error {
	who, next := "another process", "stop it and try again"
	if pid := LockPID(base); pid != 0 {
		who, next = fmt.Sprint("process ", pid), KillCommand(pid, true)+" and try again; no acknowledged data is lost"
	}
	return &term.Refusal{
		Status: 1, Text: fmt.Sprintf("ledger directory %s is locked by %s, which is not responding", base, who),
		Next: next,
	}
}

// hostNode runs a single-node mesh in this process, calls use with a client of the node, and then stops the node.
func (u User) hostNode(ctx context.Context, s *NodeLock, use UseFunc) error {
	r, err := u.Start(ctx, s, u.config(), false)
	if err != nil {
		return errors.Join(err, s.Release())
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() { // This goroutine exits when the node stops.
		<-r.Done
		cancel() // If the node fails, the callback's context is cancelled.
	}()
	_, err = u.Through(ctx, r.Mesh, client.Config{Addrs: r.addrs()}, use)
	if r.failed() {
		return r.Stop()
	}
	u.linger(ctx)
	return errors.Join(err, r.Stop())
}

// The linger method delays the node's shutdown by up to a second while other commands are using the node. A command
// that needs longer retries its request once another process has restarted the node (see client.Retry).
func (u User) linger(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	for ctx.Err() == nil {
		f, err := os.OpenFile(EmbeddedBase(u.Home)+".users", os.O_RDWR|os.O_CREATE, 0o600)
		if err != nil {
			return
		}
		err = tryLock(f)
		f.Close()
		if !errors.Is(err, ErrTaken) {
			return
		}
		select {
		case <-ctx.Done():
		case <-time.After(PollInterval / 4):
		}
	}
}

// useHolder connects to the node that another process, h, is running, and passes the client to the callback. If that
// process exits, this process restarts the node with the same ID and address, so the callback sees only a brief
// outage. The results are those of User.Through.
func (u User) useHolder(ctx context.Context, h Holder, use UseFunc) (bool, error) {
	m, err := ReadMesh(EmbeddedFile(u.Home))
	if err != nil {
		return false, err
	}
	users, err := os.OpenFile(EmbeddedBase(u.Home)+".users", os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return true, err
	}
	defer users.Close()
	if err := shareLock(users); err != nil && !errors.Is(err, ErrTaken) {
		return true, err
	}
	nodeCtx, stopNode := context.WithCancel(ctx)
	defer stopNode()
	useCtx, cancelUse := context.WithCancel(ctx)
	defer cancelUse()
	takeover := make(chan error, 1)
	go func() {
		err := u.takeOverNode(nodeCtx, h)
		if err != nil {
			cancelUse()
		}
		takeover <- err
	}()
	done, err := u.Through(useCtx, m, client.Config{Addrs: map[record.NodeID]string{h.Node: h.Addr}}, use)
	stopNode()
	if failed := <-takeover; failed != nil && ctx.Err() == nil {
		err = failed
	}
	return done, err
}

// takeOverNode waits until the process that runs the local node releases the node's lock. It then runs the node in
// this process, at the same address, until ctx is cancelled.
func (u User) takeOverNode(ctx context.Context, h Holder) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(PollInterval):
		}
		s, err := TakeNodeLock(EmbeddedBase(u.Home))
		if errors.Is(err, ErrTaken) {
			continue
		}
		if err != nil {
			return fmt.Errorf("embedded node: %w", err)
		}
		cfg := u.config()
		cfg.Listen = h.Addr
		r, err := u.Start(ctx, s, cfg, false)
		if err != nil {
			return errors.Join(err, s.Release())
		}
		select {
		case <-ctx.Done():
		case <-r.Done:
		}
		return r.Stop()
	}
}

// NotRunning returns the error for a command that needs the local node when no node is running.
func NotRunning() error {
	return &term.Refusal{Status: 1, Text: "no node is running", Next: "meshctl node run"}
}

// Own calls use with a direct connection to the local node, so that commands such as `meshctl node pause` work even
// when no gateway is reachable.
func (u User) Own(
	ctx context.Context, m SignedMesh, base string, use func(context.Context, *client.Client, record.NodeID) error,
) error {
	h, found := FindHolder(base)
	if !found {
		return NotRunning()
	}
	cl, err := client.Dial(ctx, u.Key, m, client.Config{Addrs: map[record.NodeID]string{h.Node: h.Addr}})
	if err != nil {
		return err
	}
	defer cl.Close()
	ctx, cancel := context.WithTimeout(ctx, u.timeout())
	defer cancel()
	if err := use(ctx, cl, h.Node); !wire.Is(err, wire.Unavailable) && ctx.Err() == nil {
		return err
	}
	return &term.Refusal{Status: 1, Text: fmt.Sprintf("the node (process %d) is not responding", h.PID),
		Next: KillCommand(h.PID, false) + " to reclaim the device"}
}

// HomeAndKey returns the home directory and the user's key, creating the key if necessary.
func HomeAndKey(c *cli.Context) (dir string, key identity.Key, err error) {
	if dir, err = Home(c); err == nil {
		key, err = identity.Open(KeyFile(dir))
	}
	return dir, key, err
}

// OwnIDs returns the IDs of the home's account key and node key, as far as they exist.
func OwnIDs(c *cli.Context) (ids []record.NodeID) {
	dir, err := Home(c)
	if err != nil {
		return nil
	}
	for _, path := range []string{KeyFile(dir), NodeKeyFile(dir)} {
		if key, ok := ExistingKey(path); ok {
			ids = append(ids, key.ID())
		}
	}
	return ids
}

// ExistingKey opens a key file without creating it, and reports whether it could.
func ExistingKey(path string) (key identity.Key, ok bool) {
	_, err := os.Lstat(path)
	if err == nil {
		key, err = identity.Open(path)
	}
	return key, err == nil
}

// OwnOffer returns the device, price and state that the local node advertises. It returns nil if the node is not
// running or not responding.
func OwnOffer(ctx context.Context, c *cli.Context, m SignedMesh) (offer *wire.Offer) {
	dir, key, err := HomeAndKey(c)
	if err != nil {
		return nil
	}
	base := EmbeddedBase(dir)
	if _, joined, _ := JoinedMesh(dir); joined {
		base = NodeBase(dir)
	}
	_ = User{Home: dir, Key: key}.Own(ctx, m, base,
		func(ctx context.Context, cl *client.Client, id record.NodeID) error {
			s, err := cl.Status(ctx, id)
			offer = s.Offer
			return err
		})
	return offer
}
