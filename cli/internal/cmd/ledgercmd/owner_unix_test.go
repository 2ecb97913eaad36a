//go:build unix

package ledgercmd

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"testing/fstest"
)

func TestRootLeavesTheNodesFilesToTheHomesOwner(t *testing.T) {
	dir, owner := t.TempDir(), os.Geteuid()
	at := func(name string) string { return filepath.Join(dir, name) }
	err := errors.Join(os.CopyFS(dir, fstest.MapFS{
		"home/node/ledger/store/table": {}, "home/node.key": {}, "home/policy.yaml": {}, "outside": {}, "linked": {},
	}), os.Symlink(at("outside"), at("home/node/symlink")), os.Link(at("linked"), at("home/node/link")))
	if owner == 0 { // For any other user, nothing may change.
		owner = 65534
		err = errors.Join(err, os.Chown(at("home"), owner, owner))
	}
	if err = errors.Join(err, returnToOwner(at("home"), at("home/node"))); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]int{
		"home/node": owner, "home/node/ledger/store/table": owner, "home/node.key": owner,
		"home/policy.yaml": os.Geteuid(), "outside": os.Geteuid(), "linked": os.Geteuid(),
	} {
		if info, err := os.Stat(at(name)); err != nil || int(info.Sys().(*syscall.Stat_t).Uid) != want {
			t.Errorf("%s does not belong to user %d: %v", name, want, err)
		}
	}
}
