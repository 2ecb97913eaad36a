package service

import (
	"context"
	"fmt"
	"io"
	"os/exec"
	"strings"

	manager "github.com/kardianos/service"
)

// account is a virtual service account, which has few privileges and exists only while the service does.
const account = `NT SERVICE\` + Name

// Run runs the node function under the Windows service manager: a stop request cancels the function's context, and
// its log goes to the event log. If the function fails, Run returns without reporting a stop, so that the manager
// sees the exit as a failure.
func Run(ctx context.Context, log io.Writer, node func(context.Context, io.Writer) error) error {
	if manager.Interactive() {
		return node(ctx, log)
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	h := handler{stop, make(chan struct{})}
	m, err := manager.New(h, &manager.Config{Name: Name})
	if err != nil {
		return err
	}
	events, err := m.SystemLogger(nil)
	if err != nil {
		return err
	}
	reported := make(chan error, 1)
	go func() {
		reported <- m.Run()
		stop()
	}()
	err = node(ctx, eventLog{events})
	close(h.ended)
	if err != nil {
		_ = events.Error(err)
	}
	if ctx.Err() == nil {
		return err
	}
	return <-reported
}

type handler struct {
	stop  func()
	ended chan struct{}
}

func (handler) Start(manager.Service) error { return nil }

func (h handler) Stop(manager.Service) error {
	h.stop()
	<-h.ended
	return nil
}

type eventLog struct{ manager.Logger }

func (l eventLog) Write(line []byte) (int, error) {
	write, text := l.Info, strings.TrimSpace(string(line))
	switch {
	case strings.Contains(text, "  error: "):
		write = l.Error
	case strings.Contains(text, "  warn: "):
		write = l.Warning
	}
	return len(line), write(text)
}

// AccountFor returns the user that a system service runs as.
func AccountFor(string) (string, error) { return account, nil }

// Linger does nothing, because Windows services always start at boot.
func (Service) Linger() error { return nil }

func (Service) checkManager() error { return nil }

// grant gives the service's account access to the home and the program.
func (s Service) grant() error {
	for path, rights := range map[string]string{s.Home: "(OI)(CI)M", s.Program: "RX"} {
		if said, err := exec.Command("icacls", path, "/grant", account+":"+rights).CombinedOutput(); err != nil {
			return fmt.Errorf("icacls %s: %s (%w)", path, said, err)
		}
	}
	return nil
}

// The revoke method removes the access rights that the grant method added. It must run before the service is removed,
// while the account's name still resolves.
func (s Service) revoke() {
	for _, path := range []string{s.Home, s.Program} {
		_ = exec.Command("icacls", path, "/remove", account).Run() // Leftover rights of a deleted account are harmless.
	}
}

func (Service) removeLeftovers() {}
