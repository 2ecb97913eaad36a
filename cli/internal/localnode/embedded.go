package localnode

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"idlemesh/cli/internal/term"
	"idlemesh/cli/internal/toolchain/bundled"
	"idlemesh/ledger/record"
	"idlemesh/mesh/atomicfile"
	"idlemesh/mesh/client"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/node"
	"idlemesh/mesh/provider/policy"
	"idlemesh/sandbox"
)

const (
	// Welcome is the starting balance that a user gets, once, in single-node mode.
	Welcome = 100 * record.Credit
	// CloseTime is how long a node may take to shut down.
	CloseTime = 2 * time.Second
)

// EmbeddedConfig returns the node configuration for single-node mode: all roles, the lowest possible floor price and
// a large storage quota.
func EmbeddedConfig() node.Config {
	c := node.Config{
		Gateway: true, Provider: true, Keeper: true, MinQuota: 10 << 30,
		Policy: policy.Policy{Floor: 1, OwnKernels: policy.KernelsAllowed}, Log: slog.New(slog.DiscardHandler),
	}
	c.Workers.CPUMemory, c.CheckMemory = OwnMemory(), OwnMemory()
	c.Workers.Cache = 512 << 20 // Each edit of a module adds an entry. The largest module still fits.
	c.Workers.Memory = min(max(OwnMemory(), 2<<30), 4<<30) + sandbox.WorkerOverhead
	return c
}

func (u User) config() node.Config {
	c := EmbeddedConfig()
	c.Provider = u.runsJobs
	return c
}

// A Running is a node that this process runs while it holds the node lock.
type Running struct {
	*node.Node
	Mesh   SignedMesh
	lock   *NodeLock
	cancel context.CancelFunc
	Done   chan struct{} // closed after the node has stopped and Err is set
	Err    error
	// HasNewRoles is set if a change of members can need a restart. See WatchRoles and WatchLedger.
	HasNewRoles func() bool

	stopAlerts func()
}

// Run starts a node of mesh m in the directory locked by s, and returns when the node is ready. After Run returns,
// cancelling ctx has no effect, and the node runs until Stop is called.
func Run(ctx context.Context, s *NodeLock, key identity.Key, m SignedMesh, c node.Config) (*Running, error) {
	c.Dir, c.Version = s.base, Version().Version
	c.Workers.Private = cmp.Or(c.Workers.Private, filepath.Dir(s.base))
	if c.Workers.Release == nil {
		c.Workers.Release = bundled.Release(c.Dir, false)
	}
	n, err := node.Open(key, m, c)
	if err != nil {
		return nil, Explain(err, c)
	}
	nodeCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	r := &Running{Node: n, Mesh: m, lock: s, cancel: cancel, Done: make(chan struct{})}
	go func() {
		defer close(r.Done)
		r.Err = n.Run(nodeCtx)
	}()
	select {
	case <-n.Ready():
		r.stopAlerts = watchAlerts(nodeCtx, filepath.Dir(s.base), c.Log)
		return r, nil
	case <-r.Done:
	case <-ctx.Done():
		cancel()
		<-r.Done
		r.Err = ctx.Err()
	}
	cancel()
	return nil, Explain(r.Err, c)
}

// Start runs the node of the local single-node mesh and deposits the user's starting balance. It then publishes the
// node's address to other meshctl processes.
func (u User) Start(ctx context.Context, s *NodeLock, c node.Config, background bool) (*Running, error) {
	key, err := identity.Open(NodeKeyFile(u.Home))
	if err != nil {
		return nil, err
	}
	mint, err := identity.Open(MintKeyFile(u.Home))
	if err != nil {
		return nil, err
	}
	m, err := u.embeddedMesh(key, mint)
	if err != nil {
		return nil, err
	}
	c.Operator = u.Key.ID()
	c.SingleNode = true
	c.Closed = true // Any user of this machine can reach the node, and could otherwise bid for the owner's jobs.
	c.Suspended = foregroundJobs(u.Home)
	useAllGPUs(ctx, &c)
	r, err := Run(ctx, s, key, m, c)
	if err != nil {
		return nil, err
	}
	err = u.depositWelcome(ctx, r, mint)
	if err == nil {
		err = s.Announce(Holder{Addr: r.Addr().String(), Node: r.ID(), Background: background})
	}
	if err != nil {
		return nil, errors.Join(err, r.shutdown())
	}
	return r, nil
}

// MintKeyFile returns the path of the key that issues credits in single-node mode.
func MintKeyFile(home string) string { return filepath.Join(home, "mint.key") }

// embeddedMesh returns the mesh file for single-node mode, creating the file on first use.
func (u User) embeddedMesh(key, mint identity.Key) (SignedMesh, error) {
	path := EmbeddedFile(u.Home)
	m, err := ReadMesh(path)
	if errors.Is(err, fs.ErrNotExist) {
		if m, err = node.Solo(key, mint.PublicKey(), time.Now()); err != nil {
			return m, err
		}
		return m, atomicfile.WriteFile(path, m.Raw())
	}
	if _, ours := m.Value.Gateway(key.ID()); err == nil && !ours {
		err = &term.Refusal{Status: 2,
			Text: fmt.Sprintf("%s and %s do not match: the mesh file belongs to another node",
				path, NodeKeyFile(u.Home)),
			Next: "restore the file that was changed"}
	}
	return m, err
}

// depositWelcome deposits the starting balance. It is safe to call on every start, because the ledger ignores a
// repeated deposit with the same reference.
func (u User) depositWelcome(ctx context.Context, r *Running, mint identity.Key) error {
	cl, err := client.Dial(ctx, mint, r.Mesh, client.Config{Addrs: r.addrs()})
	if err != nil {
		return err
	}
	defer cl.Close()
	b, err := cl.Balance(ctx, u.Key.ID())
	if err != nil || b.Free > 0 {
		return err
	}
	if _, err = cl.Deposit(ctx, u.Key.ID(), Welcome, "embedded-welcome:"+u.Key.ID().String()); err != nil {
		return fmt.Errorf("deposit starting balance: %w", err)
	}
	return nil
}

func (r *Running) addrs() map[record.NodeID]string {
	return map[record.NodeID]string{r.ID(): r.Addr().String()}
}

// Stop shuts the node down and releases the node lock. It waits at most CloseTime. Giving up is safe, because
// acknowledged entries are already durable. In that case the lock stays held until the node does stop, so that no
// other node tries to use its port and ledger.
func (r *Running) Stop() error {
	err := r.shutdown()
	select {
	case <-r.Done:
		return errors.Join(err, r.lock.Release())
	default:
		err = r.lock.withdraw()
		go func() { <-r.Done; r.lock.lock.Close() }()
		return err
	}
}

func (r *Running) shutdown() error {
	r.cancel()
	r.stopAlerts()
	select {
	case <-r.Done:
		return r.Err
	case <-time.After(CloseTime):
		return nil
	}
}

// Explain adds a hint to an error from starting a node.
func Explain(err error, c node.Config) error {
	if damaged, ok := errors.AsType[*node.StateError](err); ok {
		return &term.Refusal{Status: term.Status(err), Text: err.Error(), Next: damaged.Next}
	}
	const winsockInUse, winsockNotAvailable syscall.Errno = 10048, 10049 // Windows has its own numbers for these.
	if errors.Is(err, syscall.EADDRINUSE) || errors.Is(err, winsockInUse) {
		return &term.Refusal{
			Status: 1, Text: err.Error(),
			Next: "stop the process that listens there, or choose another address with --listen",
		}
	}
	if errors.Is(err, syscall.EACCES) && errors.As(err, new(*net.OpError)) {
		return &term.Refusal{
			Status: 4, Text: err.Error(),
			Next: "ports below 1024 need privileges: on Linux run sysctl net.ipv4.ip_unprivileged_port_start=443, " +
				"or forward the port to 7117",
		}
	}
	if errors.Is(err, syscall.EADDRNOTAVAIL) || errors.Is(err, winsockNotAvailable) {
		return term.Usage("meshctl node run --help", "%v: %s is not an address of this machine", err, c.Listen)
	}
	return err
}

// failed reports whether the node has stopped on its own with an error.
func (r *Running) failed() bool {
	select {
	case <-r.Done:
		return r.Err != nil
	default:
		return false
	}
}

const (
	// IdleTime is how long a background node stays idle before it exits.
	IdleTime = 10 * time.Minute
	maxLog   = 1 << 20 // size in bytes above which embedded.log is truncated
)

func backgroundLog(home string) string { return filepath.Join(home, "embedded.log") }

// ensureBackground makes sure that a background process runs the local single-node mesh. If a foreground command is
// running the node, the background process takes over when that command exits.
func ensureBackground(ctx context.Context, home string) error {
	base := EmbeddedBase(home)
	s, err := TakeNodeLock(base)
	switch {
	case errors.Is(err, ErrTaken):
		if h, ok := FindHolder(base); ok && h.Background {
			return nil
		}
		_, _, err := spawn(home)
		return err
	case err != nil:
		return fmt.Errorf("embedded node: %w", err)
	}
	if err := s.Release(); err != nil {
		return err
	}
	pid, ended, err := spawn(home)
	if err != nil {
		return err
	}
	for end := time.Now().Add(2 * responseTimeout); time.Now().Before(end); {
		if h, ok := FindHolder(base); ok && (h.PID == pid || h.Background) {
			return nil
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-ended:
			return fmt.Errorf("background node: %s", lastLine(backgroundLog(home)))
		case <-time.After(PollInterval / 2):
		}
	}
	return &term.Refusal{
		Status: 1, Text: fmt.Sprintf("background node: process %d is not responding", pid),
		Next: "see " + backgroundLog(home),
	}
}

// spawn starts a node as a background process that can outlive this process. The ended channel is closed when the
// background process exits.
func spawn(home string) (pid int, ended <-chan struct{}, err error) {
	exe, err := os.Executable()
	if err != nil {
		return 0, nil, fmt.Errorf("background node: %w", err)
	}
	flags := os.O_WRONLY | os.O_CREATE | os.O_APPEND
	if i, err := os.Stat(backgroundLog(home)); err == nil && i.Size() > maxLog {
		flags |= os.O_TRUNC
	}
	log, err := os.OpenFile(backgroundLog(home), flags, 0o600)
	if err != nil {
		return 0, nil, fmt.Errorf("background node: %w", err)
	}
	defer log.Close()
	// Only the user's own `node run` may join a mesh, and so share the machine.
	env := slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, JoinVariable+"=") })
	cmd := &exec.Cmd{Path: exe, Args: []string{"meshctl", "--home", home, "node", "run", "--idle", IdleTime.String()},
		Env: env, Dir: home, Stdout: log, Stderr: log, SysProcAttr: detached()}
	if err := cmd.Start(); err != nil {
		return 0, nil, fmt.Errorf("background node: %w", err)
	}
	gone := make(chan struct{})
	go func() { // This goroutine lives until the child or this process exits.
		_ = cmd.Wait()
		close(gone)
	}()
	return cmd.Process.Pid, gone, nil
}

// lastLine returns the last line of a log file.
func lastLine(path string) string {
	b, err := os.ReadFile(path)
	if err != nil {
		return err.Error()
	}
	lines := bytes.Split(bytes.TrimSpace(b), []byte("\n"))
	return string(lines[len(lines)-1])
}
