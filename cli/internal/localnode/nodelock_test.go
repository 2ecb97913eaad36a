package localnode

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"idlemesh/ledger/record"
)

func TestNodeLockIsExclusive(t *testing.T) {
	base := filepath.Join(t.TempDir(), "embedded")
	s, err := TakeNodeLock(base)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := TakeNodeLock(base); !errors.Is(err, ErrTaken) {
		t.Fatalf("second TakeNodeLock: got %v, want ErrTaken", err)
	}
	if _, ok := FindHolder(base); ok {
		t.Error("found a holder that has not announced an address")
	}
	if pid := LockPID(base); pid != os.Getpid() {
		t.Errorf("got lock PID %d, want %d", pid, os.Getpid())
	}
	want := Holder{Addr: "127.0.0.1:1", Node: record.NodeID{1}, PID: os.Getpid(), Background: true}
	if err := s.Announce(want); err != nil {
		t.Fatal(err)
	}
	if h, ok := FindHolder(base); !ok || h != want {
		t.Errorf("found %+v, %v; want %+v", h, ok, want)
	}
	if err := s.Release(); err != nil {
		t.Fatal(err)
	}
	if _, ok := FindHolder(base); ok {
		t.Error("found a holder after Release")
	}
	if s, err = TakeNodeLock(base); err != nil {
		t.Fatalf("TakeNodeLock after Release: %v", err)
	}
	if err := s.Release(); err != nil {
		t.Error(err)
	}
}

func TestStaleAnnouncement(t *testing.T) {
	whole := `{"addr":"127.0.0.1:1","node":"` + record.NodeID{1}.String() + `","pid":%d}`
	for name, tc := range map[string]struct {
		addr, lock string
		want       bool
	}{
		"PID matches the lock":      {fmt.Sprintf(whole, 77), "77", true},
		"PID of an earlier process": {fmt.Sprintf(whole, 76), "77", false},
		"no PID":                    {fmt.Sprintf(whole, 0), "", false},
		"lock file without a PID":   {fmt.Sprintf(whole, 77), "x", false},
		"cut":                       {`{"addr":"127.0`, "77", false},
		"not JSON":                  {"hello", "77", false},
		"no node id":                {`{"addr":"127.0.0.1:1","node":"x","pid":77}`, "77", false},
		"endless":                   {string(make([]byte, 2<<20)), "77", false},
	} {
		t.Run(name, func(t *testing.T) {
			base := filepath.Join(t.TempDir(), "embedded")
			for ext, text := range map[string]string{".addr": tc.addr, ".lock": tc.lock} {
				if err := os.WriteFile(base+ext, []byte(text), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			if _, ok := FindHolder(base); ok != tc.want {
				t.Errorf("found = %v, want %v", ok, tc.want)
			}
			s, err := TakeNodeLock(base) // No process holds the lock, so taking it succeeds.
			if err != nil {
				t.Fatal(err)
			}
			defer s.Release()
			if _, err := os.Lstat(base + ".addr"); !errors.Is(err, os.ErrNotExist) {
				t.Errorf("the stale address file was not removed: %v", err)
			}
		})
	}
}

func TestConcurrentCommandsGetSeparateCaches(t *testing.T) {
	home := t.TempDir()
	a, slot, err := openCache(home)
	if err != nil {
		t.Fatal(err)
	}
	b, other, err := openCache(home)
	if err != nil || a == b {
		t.Fatalf("two commands use %s and %s, %v", a, b, err)
	}
	other.Close()
	slot.Close()
	again, slot, err := openCache(home)
	if err != nil || again != a {
		t.Errorf("the next command uses %s, %v; want %s", again, err, a)
	}
	slot.Close()
}

// With a read-only home, the cache is a temporary directory.
func TestCacheWithReadOnlyHome(t *testing.T) {
	home := t.TempDir()
	if err := os.Chmod(home, 0o500); err != nil {
		t.Fatal(err)
	}
	if os.Mkdir(filepath.Join(home, "any"), 0o700) == nil {
		t.Skip("this user can write to read-only directories")
	}
	dir, slot, err := openCache(home)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "blob"), nil, 0o600); err != nil {
		t.Error(err)
	}
	slot.Close()
	if _, err := os.Lstat(dir); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the temporary directory was not removed: %v", err)
	}
}
