package servecmd

import (
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"strings"

	"idlemesh/cli/internal/localnode"
)

// sessionLocks tell running sessions of meshctl serve from killed ones. A session locks a file that is named after the
// label of its replicas, and removes the file when it has stopped them. A file that nobody has locked therefore names
// replicas that were left behind.
type sessionLocks struct {
	dir    string
	own    string   // the label of this session's replicas
	killed []string // the labels of the killed sessions, whose replicas are now this session's concern
	held   map[string]*localnode.NodeLock
}

// takeSessionLocks takes the locks of all killed sessions, or else a new one. A session can run without any lock,
// because the gateway also ends replicas that were left behind.
func takeSessionLocks(dir string) *sessionLocks {
	l := &sessionLocks{dir: dir, held: map[string]*localnode.NodeLock{}}
	files, _ := os.ReadDir(dir) // The first session finds no directory.
	for _, file := range files {
		if name, ok := strings.CutSuffix(file.Name(), ".lock"); ok && l.take(name) {
			l.killed = append(l.killed, name)
			l.own = name
		}
	}
	if l.own == "" {
		l.own = rand.Text()
		if os.MkdirAll(dir, 0o700) == nil {
			l.take(l.own)
		}
	}
	return l
}

func (l *sessionLocks) take(name string) bool {
	lock, err := localnode.TakeNodeLock(filepath.Join(l.dir, name))
	if err == nil {
		l.held[name] = lock
	}
	return err == nil
}

func (l *sessionLocks) release() {
	for name, lock := range l.held {
		_ = errors.Join(lock.Release(), os.Remove(filepath.Join(l.dir, name+".lock"))) // A file that stays is harmless.
	}
}
