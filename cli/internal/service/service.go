// Package service installs a node as a systemd, launchd or Windows service.
//
// An installed node starts at boot, is restarted when it fails, and has time to drain when it is stopped. There can
// be one system service and one service per user.
package service

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"time"

	manager "github.com/kardianos/service"
)

// Name is the service's name.
const Name = "idlemesh"

const (
	description = "Idlemesh node"
	restartWait = 10 * time.Second
	// shutdownTime is how long a node may take to exit after it has drained.
	shutdownTime = 20 * time.Second
)

// ErrNotInstalled is returned by Uninstall and InstalledSettings when there is no service.
var ErrNotInstalled = errors.New("no service is installed")

// A Service describes how a service manager runs a node.
type Service struct {
	Program string        // absolute path
	Args    []string      // arguments, without the program name
	Env     []string      // NAME=VALUE
	Home    string        // the node's home directory
	System  bool          // system-wide instead of per-user
	Yields  bool          // gets the CPU only as far as the desktop leaves it
	Account string        // user that a system service runs as
	Drain   time.Duration // how long a stop waits for running tasks
}

// Install registers and starts the service, replacing any existing one. If a step fails, the service is removed
// again.
func (s Service) Install() error {
	m, err := s.open()
	if err != nil {
		return err
	}
	if err := s.Uninstall(); err != nil && !errors.Is(err, ErrNotInstalled) {
		return err
	}
	for _, step := range []func() error{s.checkManager, m.Install, s.grant, m.Start} {
		if err := step(); err != nil {
			s.revoke()
			_ = m.Uninstall() // Best effort: the install may be incomplete.
			s.removeLeftovers()
			return fmt.Errorf("%s: %w", m.Platform(), err)
		}
	}
	return nil
}

// Uninstall stops the service and removes what Install created. The node's home is kept.
func (s Service) Uninstall() error {
	m, err := s.open()
	if err != nil {
		return err
	}
	if !s.installed(m) {
		return ErrNotInstalled
	}
	// Stop returns an error if the service is already stopped, and on Windows it times out after 20 s. Check the
	// service's state before giving up.
	if err := m.Stop(); err != nil {
		if state, _ := m.Status(); state == manager.StatusRunning {
			return fmt.Errorf("%s: stop: %w", m.Platform(), err)
		}
	}
	s.revoke()
	if err := m.Uninstall(); err != nil {
		return fmt.Errorf("%s: %w", m.Platform(), err)
	}
	s.removeLeftovers()
	return nil
}

// InstalledSettings returns the arguments and the environment of the service that Install would replace.
func (s Service) InstalledSettings() (args, env []string, err error) {
	command, env, err := s.readDefinition()
	switch {
	case errors.Is(err, os.ErrNotExist), err == nil && len(command) == 0:
		return nil, nil, ErrNotInstalled
	case err != nil:
		return nil, nil, err
	}
	return command[1:], env, nil
}

func (s Service) installed(m manager.Service) bool {
	if s.File() == "" {
		_, err := m.Status()
		return !errors.Is(err, manager.ErrNotInstalled)
	}
	_, err := os.Lstat(s.File())
	return err == nil
}

func (s Service) open() (manager.Service, error) {
	systems := manager.AvailableSystems()
	i := slices.IndexFunc(systems, func(x manager.System) bool {
		return slices.Contains([]string{"linux-systemd", "darwin-launchd", "windows-service"}, x.String())
	})
	if i < 0 {
		return nil, fmt.Errorf("no supported service manager on %s", runtime.GOOS)
	}
	// Use our own systemd unit and launchd plist, because the library's templates neither wait for a drain nor escape
	// "%".
	return systems[i].New(nil,
		&manager.Config{Name: Name, DisplayName: description, Description: "Sells this machine's idle time.",
			Executable: s.Program, Arguments: s.Args, UserName: s.Account, EnvVars: s.variables(),
			Option: manager.KeyValue{"UserService": !s.System, "SystemdScript": s.Unit(), "LaunchdConfig": s.plist(),
				"OnFailure": "restart", "OnFailureDelayDuration": restartWait.String()}})
}
