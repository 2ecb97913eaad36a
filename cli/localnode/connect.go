package localnode

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/wire"
)

const (
	// answerTime is how long a process that holds the embedded node may be silent: longer
	// than a dial takes to fail, which says why.
	answerTime = 6 * time.Second
	// LookAgain is how often a node lock that is taken is looked at.
	LookAgain = 100 * time.Millisecond
)

// A User is a person's use of a home: its folder and key.
type User struct {
	Home string
	Key  identity.Key
	// sells is whether the embedded node, should this process run it, runs jobs too. A
	// command that only looks would begin what it cannot end.
	sells bool
	// Patience is how long a silent node is waited for. Zero means answerTime.
	Patience time.Duration
}

func (u User) wait() time.Duration { return cmp.Or(u.Patience, answerTime) }

// A UseFunc uses a mesh. Its client is closed when it returns.
type UseFunc = func(context.Context, *client.Client) error

// Connect runs use with a client of the mesh that this home joined or, where it joined
// none, of the embedded one, whose node this process runs meanwhile unless another does.
func Connect(c *cli.Context, t term.Terminal, use func(context.Context, *client.Client) error) error {
	dir, key, err := HomeAndKey(c)
	if err != nil {
		return err
	}
	u := User{Home: dir, Key: key, sells: needsProvider(c)}
	m, ok, err := JoinedMesh(dir)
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
	if c.Command.Name == "submit" {
		t.State("local", "no mesh was joined, so this runs on this machine alone · to use others: meshctl mesh join ADDR#MESHID")
	}
	return u.embedded(c.Context, use)
}

// needsProvider reports whether a command waits for jobs to be run.
func needsProvider(c *cli.Context) bool {
	switch c.Command.Name {
	case "query", "tail": // what they follow is the log
		return false
	case "serve", "dashboard":
		return true
	}
	return c.Command.Name == "submit" || c.Command.Name == "wait" || c.Bool("follow")
}

// ClientConfig says how this home's commands reach the mesh that it has joined.
func (u User) ClientConfig() client.Config {
	cfg := client.Config{Book: AddressBook(u.Home), Proxy: http.ProxyFromEnvironment}
	if h, ok := FindHolder(NodeBase(u.Home)); ok {
		cfg.Addrs = map[record.NodeID]string{h.Node: h.Addr}
	}
	return cfg
}

// Joined uses the first gateway of m that answers.
func (u User) Joined(ctx context.Context, m SignedMesh, use UseFunc) error {
	cfg := u.ClientConfig()
	var why []string
	for _, g := range m.Value.Gateways {
		cfg.Gateway = g.Key.ID()
		done, err := u.Through(ctx, m, cfg, use)
		if done || ctx.Err() != nil {
			return err
		}
		why = append(why, fmt.Sprintf("%s at %s: %v", cfg.Gateway.Short(), g.Addr, err))
	}
	return &term.Refusal{Status: 1, Text: fmt.Sprintf("no gateway reachable of mesh %s: %s", m.Value.Name, strings.Join(why, "; ")),
		Next: "meshctl doctor; if the gateway has moved: meshctl mesh join NEWADDR#" + m.Ref().String()}
}

// Through runs use with a client of one gateway, and reports whether it came to that.
func (u User) Through(ctx context.Context, m SignedMesh, cfg client.Config, use UseFunc) (done bool, err error) {
	dir, slot, err := openCache(u.Home)
	if err != nil {
		return true, err
	}
	defer slot.Close()
	cfg.Dir = dir
	cl, err := client.Dial(ctx, u.Key, m, cfg)
	if err != nil {
		return true, err
	}
	defer cl.Close()
	if err := u.ping(ctx, cl); err != nil {
		return !wire.Is(err, wire.Unavailable), err
	}
	return true, use(ctx, cl)
}

// ping returns once the gateway has answered.
func (u User) ping(ctx context.Context, cl *client.Client) error {
	short, cancel := context.WithTimeout(ctx, u.wait())
	defer cancel()
	err := cl.Connect(short)
	if err != nil && short.Err() != nil && ctx.Err() == nil {
		return &wire.Error{Code: wire.Unavailable, Text: fmt.Sprintf("no answer within %v", u.wait())}
	}
	return err
}

// embedded uses the node of the embedded mesh: its own, or the one that another process
// runs. A process that is just starting one, or has been killed, is given some time; a
// lock that passes from one to another is not held by a silent process.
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
			pid, end = now, time.Now().Add(u.wait())
		}
		if h, ok := FindHolder(base); ok {
			if done, err := u.follow(ctx, h, use); done || ctx.Err() != nil {
				return err
			}
		}
		if time.Now().After(end) && LockPID(base) == pid {
			return Silent(base)
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(LookAgain):
		}
	}
}

func Silent(base string) error {
	who, next := "another process", "end it and try again"
	if pid := LockPID(base); pid != 0 {
		who, next = fmt.Sprintf("process %d", pid), fmt.Sprintf("kill -9 %d, then try again: nothing that was acknowledged is lost", pid)
	}
	return &term.Refusal{Status: 1, Text: fmt.Sprintf("ledger folder %s is held by %s, which does not answer", base, who), Next: next}
}

// hostNode runs the embedded node for as long as use takes.
func (u User) hostNode(ctx context.Context, s *NodeLock, use UseFunc) error {
	r, err := u.Start(ctx, s, u.config(), false)
	if err != nil {
		return errors.Join(err, s.Release())
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() { // ends with the node
		<-r.Done
		cancel() // a node that fails by itself ends use
	}()
	_, err = u.Through(ctx, r.Mesh, client.Config{Addrs: r.addrs()}, use)
	if r.failed() {
		return r.Stop()
	}
	u.linger(ctx)
	return errors.Join(err, r.Stop())
}

// linger gives the commands that use this process's node a moment to be done with what
// cannot wait. What takes longer is repeated when the node is back (see again).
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
		case <-time.After(LookAgain / 4):
		}
	}
}

// follow uses the node that h runs, and runs it in its place should it end: then it has
// the same name and address, and use sees no more than a gateway that was gone for a
// moment. It reports whether it came to use.
func (u User) follow(ctx context.Context, h Holder, use UseFunc) (bool, error) {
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
	life, end := context.WithCancel(ctx)
	defer end()
	using, lost := context.WithCancel(ctx)
	defer lost()
	heir := make(chan error, 1)
	go func() {
		err := u.takeOverNode(life, h)
		if err != nil {
			lost()
		}
		heir <- err
	}()
	done, err := u.Through(using, m, client.Config{Addrs: map[record.NodeID]string{h.Node: h.Addr}}, use)
	end()
	if failed := <-heir; failed != nil && ctx.Err() == nil {
		err = failed
	}
	return done, err
}

// takeOverNode waits for the node lock and runs the node in it until ctx ends.
func (u User) takeOverNode(ctx context.Context, h Holder) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(LookAgain):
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

func NotRunning() error {
	return &term.Refusal{Status: 1, Text: "this home's node does not run", Next: "meshctl node run"}
}

// Own speaks with this home's node alone: its owner is obeyed when no gateway is there.
func (u User) Own(ctx context.Context, m SignedMesh, base string, use func(context.Context, *client.Client, record.NodeID) error) error {
	h, found := FindHolder(base)
	if !found {
		return NotRunning()
	}
	cl, err := client.Dial(ctx, u.Key, m, client.Config{Addrs: map[record.NodeID]string{h.Node: h.Addr}})
	if err != nil {
		return err
	}
	defer cl.Close()
	ctx, cancel := context.WithTimeout(ctx, u.wait())
	defer cancel()
	if err := use(ctx, cl, h.Node); !wire.Is(err, wire.Unavailable) && ctx.Err() == nil {
		return err
	}
	return &term.Refusal{Status: 1, Text: fmt.Sprintf("this home's node, process %d, does not answer", h.PID),
		Next: fmt.Sprintf("kill %d takes the device back in any case", h.PID)}
}

// HomeAndKey returns the home folder and the user's key, which is made if there is none.
func HomeAndKey(c *cli.Context) (dir string, key identity.Key, err error) {
	if dir, err = Home(c); err == nil {
		key, err = identity.Open(KeyFile(dir))
	}
	return dir, key, err
}

// OwnOffer asks this home's node what it sells in a mesh; nil where none runs or answers.
func OwnOffer(ctx context.Context, c *cli.Context, m SignedMesh) (offer *wire.Offer) {
	dir, key, err := HomeAndKey(c)
	if err != nil {
		return nil
	}
	base := EmbeddedBase(dir)
	if _, joined, _ := JoinedMesh(dir); joined {
		base = NodeBase(dir)
	}
	_ = User{Home: dir, Key: key}.Own(ctx, m, base, func(ctx context.Context, cl *client.Client, id record.NodeID) error {
		s, err := cl.Status(ctx, id)
		offer = s.Offer
		return err
	})
	return offer
}

// Submit uploads a job and hands it over. However often that takes, it is one job.
func Submit(ctx context.Context, cl *client.Client, r client.Request) (a wire.Admitted, err error) {
	var job client.Signed
	err = client.Retry(ctx, func() (err error) {
		job, err = cl.Prepare(ctx, r)
		return err
	})
	if err != nil {
		return a, fmt.Errorf("submit: %w", err)
	}
	err = client.Retry(ctx, func() (err error) {
		a, err = cl.Send(ctx, job)
		return err
	})
	return a, err
}
