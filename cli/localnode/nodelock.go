package localnode

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"strconv"
	"strings"

	"idlemesh/cli/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/durable"
)

// A NodeLock is the right to run one of this home's nodes, which one process has at a
// time. NAME.lock is locked by that process and has its number; NAME.addr says where it
// is reached, once it is.
type NodeLock struct {
	base string
	lock *os.File
}

// A Holder is who has a node lock, as NAME.addr tells it.
type Holder struct {
	Addr       string        `json:"addr"`
	Node       record.NodeID `json:"node"`
	PID        int           `json:"pid"`
	Background bool          `json:"background,omitempty"`
}

// MaxSmall bounds what is read of a file that meshctl or a person wrote, in bytes.
const MaxSmall = 1 << 20

// ErrTaken is returned when another process has the node lock.
var ErrTaken = errors.New("taken by another process")

// TakeNodeLock takes the node lock whose files start with base, or returns errTaken.
func TakeNodeLock(base string) (*NodeLock, error) {
	f, err := os.OpenFile(base+".lock", os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	if err := tryLock(f); err != nil {
		f.Close()
		return nil, err
	}
	// What a killed holder left is not true any more.
	if err := os.Remove(base + ".addr"); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, errors.Join(err, f.Close())
	}
	err = f.Truncate(0)
	if err == nil {
		_, err = f.WriteAt([]byte(strconv.Itoa(os.Getpid())), 0)
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return &NodeLock{base, f}, nil
}

// Announce tells others where the node is.
func (s *NodeLock) Announce(h Holder) error {
	h.PID = os.Getpid()
	b, err := json.Marshal(h)
	if err != nil {
		return err
	}
	return durable.WriteFile(s.base+".addr", b)
}

// Release gives the node lock up.
func (s *NodeLock) Release() error { return errors.Join(s.withdraw(), s.lock.Close()) }

// withdraw takes back what Announce said.
func (s *NodeLock) withdraw() error {
	if err := os.Remove(s.base + ".addr"); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// FindHolder returns who has the node lock and says that it can be reached. An announcement
// of another process than the one that has the lock is an old one.
func FindHolder(base string) (Holder, bool) {
	var h Holder
	b, err := term.ReadSome(base+".addr", MaxSmall)
	if err != nil || json.Unmarshal(b, &h) != nil {
		return h, false
	}
	return h, h.PID != 0 && h.PID == LockPID(base)
}

// LockPID returns the process that locked the node lock last, 0 if that is not known.
func LockPID(base string) int {
	b, err := term.ReadSome(base+".lock", MaxSmall)
	if err != nil {
		return 0
	}
	pid, err := strconv.Atoi(strings.TrimSpace(string(b)))
	if err != nil {
		return 0
	}
	return pid
}
