package localnode

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"strconv"
	"strings"

	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/atomicfile"
)

// A NodeLock is a file lock that lets only one process run a node from a data directory NAME. The process locks
// NAME.lock and writes its PID there. Once the node is reachable, NAME.addr holds the node's address.
type NodeLock struct {
	base string
	lock *os.File
}

// A Holder describes the process that holds a node lock, as recorded in NAME.addr.
type Holder struct {
	Addr       string        `json:"addr"`
	Node       record.NodeID `json:"node"`
	PID        int           `json:"pid"`
	Background bool          `json:"background,omitempty"`
	// Policy is the absolute path of the node's --policy file, and Floor its --floor flag. Either may be empty.
	Policy string `json:"policy,omitempty"`
	Floor  string `json:"floor,omitempty"`
}

// MaxSmall is the maximum size in bytes of a configuration or state file.
const MaxSmall = 1 << 20

// ErrTaken is returned when another process holds the lock.
var ErrTaken = errors.New("locked by another process")

// TakeNodeLock takes the node lock, or returns ErrTaken. The base parameter is the path prefix of the lock's files.
func TakeNodeLock(base string) (*NodeLock, error) {
	f, err := os.OpenFile(base+".lock", os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	if err := tryLock(f); err != nil {
		f.Close()
		return nil, err
	}
	// Remove any address file left behind by a killed process that held the lock.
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

// IsLocked reports whether some process holds the lock with the given path prefix.
func IsLocked(base string) bool {
	f, err := os.OpenFile(base+".lock", os.O_RDWR, 0)
	if err != nil {
		return false
	}
	defer f.Close()
	return errors.Is(tryLock(f), ErrTaken)
}

// Announce publishes the node's address to other processes.
func (s *NodeLock) Announce(h Holder) error {
	h.PID = os.Getpid()
	b, err := json.Marshal(h)
	if err != nil {
		return err
	}
	return atomicfile.WriteFile(s.base+".addr", b)
}

// Release removes the announced address and unlocks.
func (s *NodeLock) Release() error { return errors.Join(s.withdraw(), s.lock.Close()) }

// withdraw removes the address that Announce published.
func (s *NodeLock) withdraw() error {
	if err := os.Remove(s.base + ".addr"); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// FindHolder reads the node address that the process holding the node lock has published, if any. An address file
// whose PID differs from the PID in the lock file is stale and is ignored.
func FindHolder(base string) (Holder, bool) {
	var h Holder
	b, err := term.ReadFileLimit(base+".addr", MaxSmall)
	if err != nil || json.Unmarshal(b, &h) != nil {
		return h, false
	}
	return h, h.PID != 0 && h.PID == LockPID(base)
}

// LockPID returns the PID of the last process that took the lock, or 0 if it is unknown.
func LockPID(base string) int {
	b, err := term.ReadFileLimit(base+".lock", MaxSmall)
	if err != nil {
		return 0
	}
	pid, err := strconv.Atoi(strings.TrimSpace(string(b)))
	if err != nil {
		return 0
	}
	return pid
}
