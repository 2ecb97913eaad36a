package localnode

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"

	"idlemesh/cli/internal/report/alert"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/atomicfile"
	"idlemesh/mesh/client"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/provider/history"
)

const alertEvery = 15 * time.Second

// AlertsFile returns the path of the alert configuration file in the home directory.
func AlertsFile(home string) string { return filepath.Join(home, "alerts.yaml") }

// ReadHistory reads the device history that the local node has recorded in the home directory.
func ReadHistory(home string, since record.Millis) ([]history.Line, error) {
	_, base, err := OwnMesh(home)
	if err != nil {
		return nil, err
	}
	return history.Read(historyDir(base), since)
}

func historyDir(base string) string { return filepath.Join(base, "leases", history.DirName) }

func alertStateFile(home string, m SignedMesh) string {
	return filepath.Join(home, "alerts-"+m.Ref().String()[:12]+".json")
}

// ReadAlertConfig reads alerts.yaml from the home directory.
func ReadAlertConfig(home string) (alert.Config, error) {
	text, err := term.ReadFileLimit(AlertsFile(home), MaxSmall)
	if errors.Is(err, fs.ErrNotExist) {
		return alert.Config{}, term.Usage("echo 'desktop: true' > "+term.ShellWord(AlertsFile(home)),
			"no alerts are configured")
	} else if err != nil {
		return alert.Config{}, term.PlainError(err)
	}
	c, err := alert.Parse(text)
	if err != nil {
		return c, term.Usage("see docs/reference/alerts.md", "%s: %v", AlertsFile(home), err)
	}
	return c, nil
}

// ReadAlerts reads the current mesh's saved alert state from the home directory.
func ReadAlerts(home string) (s alert.State, _ error) {
	m, err := ReadMesh(CurrentMesh(home))
	var text []byte
	if err == nil {
		text, err = os.ReadFile(alertStateFile(home, m))
	}
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return s, nil
	case err == nil && json.Unmarshal(text, &s) != nil:
		err = &term.Refusal{
			Status: 1, Text: alertStateFile(home, m) + " is damaged",
			Next: "move the file away to reset the alert state",
		}
	}
	return s, err
}

// WatchAlerts periodically checks for alerts and sends them, until ctx is cancelled. It does nothing while the home
// directory has no alerts.yaml.
func WatchAlerts(ctx context.Context, home string, log *slog.Logger) {
	var w alert.Watcher
	for lastErr := ""; ; {
		if _, err := os.Stat(AlertsFile(home)); err == nil {
			if err := LookForAlerts(ctx, home, &w); err != nil && ctx.Err() == nil && err.Error() != lastErr {
				lastErr = err.Error()
				log.Warn("checking or sending alerts failed; will retry", "err", err)
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(alertEvery):
		}
	}
}

// watchAlerts runs WatchAlerts in the background until stop is called.
func watchAlerts(ctx context.Context, home string, log *slog.Logger) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		select {
		case <-ctx.Done():
		case <-time.After(time.Second): // Give the node time to announce its address.
			WatchAlerts(ctx, home, cmp.Or(log, slog.Default()))
		}
	})
	return func() {
		cancel()
		wg.Wait()
	}
}

// LookForAlerts raises and sends the alerts that are due now. A file lock serialises the processes that share a home
// directory.
func LookForAlerts(ctx context.Context, home string, w *alert.Watcher) error {
	lock, err := TakeNodeLock(filepath.Join(home, "alerts"))
	for errors.Is(err, ErrTaken) && ctx.Err() == nil {
		time.Sleep(PollInterval)
		lock, err = TakeNodeLock(filepath.Join(home, "alerts"))
	}
	if err != nil {
		return fmt.Errorf("alerts: %w", err)
	}
	defer lock.Release()
	m, base, err := OwnMesh(home)
	if err != nil {
		return err
	}
	w.InTeam = m.Value.Params.Team
	u, err := loadWatcher(home, w)
	if err != nil {
		return err
	}
	saved, _ := json.Marshal(w.State)
	save := func() error {
		b, err := json.Marshal(w.State)
		if err != nil || bytes.Equal(b, saved) {
			return err
		}
		saved = b
		return atomicfile.WriteFile(alertStateFile(home, m), b)
	}
	// Deliver device alerts first, so that an unresponsive gateway does not delay them.
	return errors.Join(w.LookAtDevice(historyDir(base), record.At(time.Now())), w.Deliver(ctx, time.Now(), save),
		u.checkMesh(ctx, m, base, w), w.Deliver(ctx, time.Now(), save))
}

func loadWatcher(home string, w *alert.Watcher) (u User, err error) {
	if w.Config, err = ReadAlertConfig(home); err != nil {
		return u, err
	}
	if w.State, err = ReadAlerts(home); err != nil {
		return u, err
	}
	key, err := identity.Open(KeyFile(home))
	if err != nil {
		return u, err
	}
	node, err := identity.Open(NodeKeyFile(home))
	if err != nil {
		return u, err
	}
	w.Account, w.Node = key.ID(), node.ID()
	return User{Home: home, Key: key}, nil
}

// checkMesh raises the alerts that depend on the ledger. It never starts a node to read the ledger, because that node
// would hold the lock that `meshctl node run` needs.
func (u User) checkMesh(ctx context.Context, m SignedMesh, base string, w *alert.Watcher) (err error) {
	reached := false
	look := func(ctx context.Context, cl *client.Client) error {
		reached = true
		ctx, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		return w.LookAtMesh(ctx, cl, record.At(time.Now()))
	}
	if base == NodeBase(u.Home) {
		err = u.Joined(ctx, m, look)
	} else if h, runs := FindHolder(base); runs {
		_, err = u.Through(ctx, m, client.Config{Addrs: map[record.NodeID]string{h.Node: h.Addr}}, look)
	} else {
		err = NotRunning()
	}
	if !reached && ctx.Err() == nil {
		w.Unreachable(record.At(time.Now()))
	}
	return err
}
