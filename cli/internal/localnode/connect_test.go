package localnode

import (
	"bytes"
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/wire"
)

func newUser(t *testing.T) User {
	t.Helper()
	home := t.TempDir()
	key, err := identity.Open(KeyFile(home))
	if err != nil {
		t.Fatal(err)
	}
	return User{Home: home, Key: key, runsJobs: true, Patience: 20 * time.Second}
}

// recordGateway returns a UseFunc that stores the gateway's ID and the user's free balance.
func (u User) recordGateway(into *record.NodeID, free *record.Amount) UseFunc {
	return func(ctx context.Context, cl *client.Client) error {
		s, err := cl.Status(ctx, record.NodeID{})
		if err != nil {
			return err
		}
		b, err := cl.Balance(ctx, u.Key.ID())
		*into, *free = s.ID, b.Free
		return err
	}
}

func TestEmbeddedNodePersistsAcrossRuns(t *testing.T) {
	u := newUser(t)
	var ids [2]record.NodeID
	for i := range ids {
		var free record.Amount
		if err := u.embedded(t.Context(), u.recordGateway(&ids[i], &free)); err != nil {
			t.Fatal(err)
		}
		if free != Welcome {
			t.Errorf("start %d: %v credits, want %v", i+1, free, Welcome)
		}
		if _, ok := FindHolder(EmbeddedBase(u.Home)); ok {
			t.Error("the node is still announced after it stopped")
		}
	}
	if ids[0] != ids[1] || ids[0] == (record.NodeID{}) {
		t.Errorf("nodes are %s and %s", ids[0].Short(), ids[1].Short())
	}
}

func TestEmbeddedNodeRefusesOtherHomes(t *testing.T) {
	u, other := newUser(t), newUser(t)
	err := u.embedded(t.Context(), func(ctx context.Context, cl *client.Client) error {
		h, _ := FindHolder(EmbeddedBase(u.Home))
		cfg := client.Config{Addrs: map[record.NodeID]string{h.Node: h.Addr}}
		_, err := other.Through(ctx, cl.Mesh(), cfg, func(ctx context.Context, stranger *client.Client) error {
			_, err := stranger.Balance(ctx, u.Key.ID())
			return err
		})
		return err
	})
	if !wire.Is(err, wire.Denied) {
		t.Errorf("another home reads the owner's balance: got %v, want Denied", err)
	}
}

// A second command uses the node that the first one runs. When the first exits, the second takes over with the same
// node ID and address.
func TestSecondCommandTakesOverNode(t *testing.T) {
	u := newUser(t)
	holding, leave, left := make(chan record.NodeID), make(chan bool), make(chan error, 1)
	go func() {
		left <- u.embedded(t.Context(), func(ctx context.Context, cl *client.Client) error {
			holding <- cl.Gateway()
			<-leave
			return nil
		})
	}()
	var first record.NodeID
	select {
	case first = <-holding:
	case err := <-left:
		t.Fatal(err)
	}
	err := u.embedded(t.Context(), func(ctx context.Context, cl *client.Client) error {
		if cl.Gateway() != first {
			t.Errorf("the second uses %s, want %s", cl.Gateway().Short(), first.Short())
		}
		before, _ := FindHolder(EmbeddedBase(u.Home))
		close(leave)
		if err := <-left; err != nil {
			return err
		}
		for {
			short, cancel := context.WithTimeout(ctx, time.Second)
			s, err := cl.Status(short, record.NodeID{})
			cancel()
			if h, ok := FindHolder(EmbeddedBase(u.Home)); err == nil && ok && s.ID == first && h == before {
				return nil
			}
			select {
			case <-ctx.Done():
				return errors.Join(ctx.Err(), err)
			case <-time.After(10 * time.Millisecond):
			}
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	s, err := TakeNodeLock(EmbeddedBase(u.Home))
	if err != nil {
		t.Fatalf("the second command did not release the lock: %v", err)
	}
	if err := s.Release(); err != nil {
		t.Error(err)
	}
}

func TestUnresponsiveLockHolder(t *testing.T) {
	for name, announced := range map[string]bool{"no address announced": false, "announced but unresponsive": true} {
		t.Run(name, func(t *testing.T) {
			u := newUser(t)
			u.Patience = 300 * time.Millisecond
			s, err := TakeNodeLock(EmbeddedBase(u.Home))
			if err != nil {
				t.Fatal(err)
			}
			defer s.Release()
			if announced {
				quiet, err := net.ListenPacket("udp", "127.0.0.1:0")
				if err != nil {
					t.Fatal(err)
				}
				defer quiet.Close()
				key, err := identity.Open(NodeKeyFile(u.Home))
				if err != nil {
					t.Fatal(err)
				}
				if _, err := u.embeddedMesh(key, u.Key); err != nil {
					t.Fatal(err)
				}
				if err := s.Announce(Holder{Addr: quiet.LocalAddr().String(), Node: key.ID()}); err != nil {
					t.Fatal(err)
				}
			}
			err = u.embedded(t.Context(), func(context.Context, *client.Client) error {
				t.Error("used")
				return nil
			})
			if term.Status(err) != 1 || !strings.Contains(err.Error(), "which is not responding") {
				t.Errorf("status %d, %v", term.Status(err), err)
			}
		})
	}
}

// A killed process leaves an address file and an unlocked lock file, which must not block the next command.
func TestKilledHolder(t *testing.T) {
	u := newUser(t)
	base := EmbeddedBase(u.Home)
	for ext, text := range map[string]string{
		".addr": `{"addr":"127.0.0.1:9","node":"` + record.NodeID{1}.String() + `","pid":1}`, ".lock": "1",
	} {
		if err := os.WriteFile(base+ext, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	var id record.NodeID
	var free record.Amount
	if err := u.embedded(t.Context(), u.recordGateway(&id, &free)); err != nil || free != Welcome {
		t.Errorf("%v credits, %v", free, err)
	}
}

func TestEmbeddedRejectsBadFiles(t *testing.T) {
	for name, tc := range map[string]struct {
		corrupt func(t *testing.T, u User)
		status  int
		want    string
	}{
		"node key open to others": {func(t *testing.T, u User) {
			if runtime.GOOS == "windows" {
				t.Skip("Windows has no Unix permission bits")
			}
			if _, err := identity.Open(NodeKeyFile(u.Home)); err != nil {
				t.Fatal(err)
			}
			if err := os.Chmod(NodeKeyFile(u.Home), 0o644); err != nil {
				t.Fatal(err)
			}
		}, 4, "chmod 600"},
		"mesh file damaged": {func(t *testing.T, u User) {
			if err := os.WriteFile(EmbeddedFile(u.Home), []byte("no mesh"), 0o600); err != nil {
				t.Fatal(err)
			}
		}, 7, "embedded.cbor"},
		"mesh file of another node": {func(t *testing.T, u User) {
			if _, err := u.embeddedMesh(u.Key, u.Key); err != nil {
				t.Fatal(err)
			}
		}, 2, "do not match"},
	} {
		t.Run(name, func(t *testing.T) {
			u := newUser(t)
			tc.corrupt(t, u)
			err := u.embedded(t.Context(), func(context.Context, *client.Client) error { return nil })
			if term.Status(err) != tc.status || !strings.Contains(err.Error(), tc.want) {
				t.Errorf("status %d, %v; want %d, %q", term.Status(err), err, tc.status, tc.want)
			}
			s, err := TakeNodeLock(EmbeddedBase(u.Home))
			if err != nil {
				t.Fatalf("the lock was not released: %v", err)
			}
			s.Release()
		})
	}
}

func TestInterruptedUse(t *testing.T) {
	u := newUser(t)
	ctx, cancel := context.WithCancel(t.Context())
	err := u.embedded(ctx, func(ctx context.Context, cl *client.Client) error {
		cancel()
		<-ctx.Done()
		return ctx.Err()
	})
	if !errors.Is(err, context.Canceled) {
		t.Errorf("ended with %v", err)
	}
	if _, err := os.Lstat(filepath.Join(u.Home, "embedded.addr")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the node is still announced: %v", err)
	}
}

func TestNoGateway(t *testing.T) {
	u := newUser(t)
	u.Patience = 200 * time.Millisecond
	quiet, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer quiet.Close()
	far := []record.Member{{Key: u.Key.PublicKey(), Addr: quiet.LocalAddr().String()}}
	if err := InitMesh(u.Home, u.Key, record.Mesh{Name: "far", Keepers: far, Gateways: far, Mint: u.Key.PublicKey()},
		false); err != nil {
		t.Fatal(err)
	}
	m, ok, err := JoinedMesh(u.Home)
	if err != nil || !ok {
		t.Fatal(ok, err)
	}
	err = u.Joined(t.Context(), m, func(context.Context, *client.Client) error { return nil })
	var out bytes.Buffer
	term.Terminal{Err: &out}.PrintError(err)
	if term.Status(err) != 1 || !strings.Contains(out.String(), "cannot reach any gateway of mesh far") ||
		!strings.Contains(out.String(), "try: meshctl doctor") {
		t.Errorf("status %d, %s", term.Status(err), out.String())
	}
}
