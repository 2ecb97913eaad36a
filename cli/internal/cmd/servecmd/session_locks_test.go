package servecmd

import (
	"slices"
	"testing"
)

func TestOnlyAKilledSessionIsInherited(t *testing.T) {
	dir := t.TempDir()
	running, ended, killed := takeSessionLocks(dir), takeSessionLocks(dir), takeSessionLocks(dir)
	defer running.release()
	ended.release()
	if err := killed.held[killed.own].Release(); err != nil {
		t.Fatal(err)
	}
	heir, other := takeSessionLocks(dir), takeSessionLocks(dir)
	defer heir.release()
	defer other.release()
	if !slices.Equal(heir.killed, []string{killed.own}) || heir.own != killed.own || other.killed != nil {
		t.Errorf("the next sessions inherit %q and %q, want only %q", heir.killed, other.killed, killed.own)
	}
}
