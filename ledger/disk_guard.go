package ledger

import (
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"strings"
	"sync"
	"syscall"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// ballastSize is the size of the ballast file, which reserves disk space. When the disk fills up, the file is deleted
// so that Pebble can still flush the writes that it has acknowledged.
const ballastSize = 8 << 20

// A diskGuard turns Pebble's failure modes into errors. By default Pebble blocks forever on a full disk and exits the
// process on a corrupt file. With the guard, a full disk rejects appends until space is freed, and corruption fails
// the ledger permanently.
type diskGuard struct {
	fs      vfs.FS
	dir     string
	minFree uint64
	log     *slog.Logger

	stuck   chan struct{} // closed once Pebble must not be called again
	stick   sync.Once     // closes stuck
	closing chan struct{} // closed by Close to abort waits for disk space

	mu     sync.Mutex
	broken error         // the permanent failure, if any
	full   bool          // set until disk space is freed
	filled chan struct{} // closed when the disk becomes full
}

func newDiskGuard(fs vfs.FS, dir string, minFree uint64, log *slog.Logger) *diskGuard {
	return &diskGuard{
		fs: fs, dir: dir, minFree: minFree, log: log, stuck: make(chan struct{}), closing: make(chan struct{}),
		filled: make(chan struct{}),
	}
}

// usable returns an error if the ledger has failed permanently.
func (g *diskGuard) usable() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.broken
}

// writable returns an error if the ledger has failed permanently or the disk is full.
func (g *diskGuard) writable() error {
	usage, err := g.fs.GetDiskUsage(g.dir)
	known := !errors.Is(err, vfs.ErrUnsupported)
	if err != nil && known {
		return fmt.Errorf("read free disk space: %w", err)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	switch {
	case g.broken != nil:
		return g.broken
	case known && usage.AvailBytes < g.minFree:
		g.markFullLocked()
		return g.errLocked()
	case known && g.full:
		g.full, g.filled = false, make(chan struct{})
		g.log.Info("ledger: disk space is available again")
	}
	return g.errLocked()
}

func (g *diskGuard) errLocked() error {
	if g.broken == nil && g.full {
		return fmt.Errorf("%w: the ledger needs %d MiB free in %s; free some space and try again",
			ErrFull, g.minFree>>20, g.dir)
	}
	return g.broken
}

// markFullLocked starts rejecting appends and deletes the ballast file. The caller holds g.mu.
func (g *diskGuard) markFullLocked() {
	if g.full {
		return
	}
	g.full = true
	close(g.filled)
	g.log.Warn("ledger: rejecting entries until disk space is freed", "err", g.errLocked())
	if err := g.fs.Remove(ballastName(g.fs, g.dir)); err != nil && !isNotExist(err) {
		g.log.Error("ledger: could not remove the ballast file", "err", err)
	}
}

// fail marks the ledger as permanently failed and returns the first error recorded.
func (g *diskGuard) fail(err error) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.broken == nil {
		g.broken = err
		g.log.Error("ledger: failed permanently", "err", err)
	}
	return g.broken
}

// run calls f, a function that uses Pebble, and waits for it to finish. run returns early if Pebble has a fatal error
// or the given channel is closed. The channel may be nil. Pebble calls cannot be cancelled, so f then keeps running
// in the background.
func (g *diskGuard) run(until <-chan struct{}, f func() error) error {
	done := make(chan error, 1)
	go func() {
		defer func() {
			if r := recover(); r != nil { // Pebble panics on some damaged files
				done <- g.fail(fmt.Errorf("%w: %v", ErrCorrupt, r))
			}
		}()
		done <- f()
	}()
	select {
	case err := <-done:
		return err
	case <-g.stuck:
	case <-until:
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.errLocked()
}

// whenFull returns a channel that is closed when the disk is full.
func (g *diskGuard) whenFull() <-chan struct{} {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.filled
}

// checkRead returns err. If err indicates corruption, it first marks the ledger as permanently failed.
func (g *diskGuard) checkRead(err error) error {
	if err == nil || !pebble.IsCorruptionError(err) && !errors.Is(err, ErrCorrupt) {
		return err
	}
	return g.fail(corrupted(err))
}

// corrupted wraps err in ErrCorrupt, keeping only the first line of Pebble's multi-line messages.
func corrupted(err error) error {
	if errors.Is(err, ErrCorrupt) {
		return err
	}
	line, _, _ := strings.Cut(err.Error(), "\n")
	return fmt.Errorf("%w: %s", ErrCorrupt, line)
}

// listener returns the handlers for Pebble's background events.
func (g *diskGuard) listener() *pebble.EventListener {
	return &pebble.EventListener{
		BackgroundError: func(err error) {
			if isDiskFull(err) {
				g.mu.Lock()
				defer g.mu.Unlock()
				g.markFullLocked()
				return
			}
			_ = g.fail(corrupted(err))
		},
		DataCorruption: func(info pebble.DataCorruptionInfo) {
			_ = g.fail(fmt.Errorf("%s: %w", info.Path, corrupted(info.Details)))
		},
		DiskSlow: func(info pebble.DiskSlowInfo) { g.log.Warn("ledger: slow disk", "info", info.String()) },
	}
}

// Infof implements pebble.Logger. It discards Pebble's informational messages.
func (g *diskGuard) Infof(string, ...any) {}

// Errorf implements pebble.Logger.
func (g *diskGuard) Errorf(format string, args ...any) {
	g.log.Error("ledger: " + fmt.Sprintf(format, args...))
}

// Fatalf implements pebble.Logger. After a fatal error, Pebble must stop but the process must keep running. Fatalf
// therefore blocks forever. Its caller never releases Pebble's locks, so nothing more is written or deleted. Later
// calls to the ledger return the error.
func (g *diskGuard) Fatalf(format string, args ...any) {
	g.park(fmt.Errorf("%w: %s", ErrCorrupt, fmt.Sprintf(format, args...)))
}

func ballastName(fs vfs.FS, dir string) string { return fs.PathJoin(dir, "ballast") }

// createBallast creates the ballast file if the disk has plenty of free space.
func (g *diskGuard) createBallast() error {
	usage, err := g.fs.GetDiskUsage(g.dir)
	if err != nil || usage.AvailBytes < g.minFree+4*ballastSize {
		return nil // Free space is unknown or too low for a ballast file.
	}
	name := ballastName(g.fs, g.dir)
	if st, err := g.fs.Stat(name); err == nil && st.Size() == ballastSize {
		return nil
	}
	f, err := g.fs.Create(name, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	_, err = f.Write(make([]byte, ballastSize)) // Write real bytes, because a sparse file reserves no space.
	return errors.Join(err, f.Close())
}

// isDiskFull reports whether a write failed for lack of space.
func isDiskFull(err error) bool {
	const handleDiskFull, diskFull syscall.Errno = 39, 112 // These numbers mean something else outside Windows.
	return errors.Is(err, syscall.ENOSPC) ||
		runtime.GOOS == "windows" && (errors.Is(err, diskFull) || errors.Is(err, handleDiskFull))
}

// Failure returns the error with which the ledger has failed permanently, or nil.
func (l *Ledger) Failure() error { return l.guard.usable() }
