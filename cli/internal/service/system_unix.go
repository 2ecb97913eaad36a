//go:build unix

package service

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
)

// Run runs the node function under the service manager. Unix managers send signals and capture the log themselves, so
// Run just calls the function.
func Run(ctx context.Context, log io.Writer, node func(context.Context, io.Writer) error) error {
	return node(ctx, log)
}

// AccountFor returns the user that a system service runs as, which is the owner of home.
func AccountFor(home string) (string, error) {
	var s syscall.Stat_t
	if err := syscall.Stat(home, &s); err != nil {
		return "", fmt.Errorf("%s: %w", home, err)
	}
	u, err := user.LookupId(fmt.Sprint(s.Uid))
	if err != nil {
		return "", fmt.Errorf("look up the owner of %s: %w", home, err)
	}
	return u.Username, nil
}

// checkManager checks that systemd is usable. It calls systemctl directly, because the service library discards
// systemd's error messages.
func (s Service) checkManager() error {
	if runtime.GOOS != "linux" {
		return nil
	}
	if strings.ContainsAny(s.Program, "\"'\\\n\t") {
		return fmt.Errorf("systemd cannot run a program with a quote or backslash in its path; move %s", s.Program)
	}
	return s.systemctl("show", "--property=Version")
}

func (s Service) systemctl(args ...string) error {
	scope := "--user"
	if s.System {
		scope = "--system"
	}
	_, err := command("systemctl", append(args, scope)...)
	return err
}

// The grant method creates the log file for a launchd daemon. The daemon cannot create the file itself, because it
// has no write access to the log directory.
func (s Service) grant() error {
	if runtime.GOOS != "darwin" || !s.System {
		return nil
	}
	f, err := os.OpenFile(s.logFile(), os.O_CREATE|os.O_WRONLY|syscall.O_NOFOLLOW, 0o640)
	if err != nil {
		return err
	}
	defer f.Close()
	var home syscall.Stat_t
	if err := syscall.Stat(s.Home, &home); err != nil {
		return err
	}
	return f.Chown(int(home.Uid), -1)
}

// Linger makes a per-user service run from boot, not only while the user is logged in. Uninstall reverts this, unless
// lingering was already enabled.
func (s Service) Linger() error {
	switch {
	case s.System:
		return nil
	case runtime.GOOS != "linux":
		return errors.New("launchd starts a user's service at login")
	}
	if is, _ := command("loginctl", "show-user", fmt.Sprint(os.Getuid()), "--property=Linger"); is == "Linger=yes" {
		return nil
	}
	if _, err := command("loginctl", "enable-linger"); err != nil {
		return err
	}
	return os.WriteFile(s.lingerFile(), nil, 0o600)
}

// lingerFile returns the path of a marker file. The file exists if this package, and not the user, turned on systemd
// lingering.
func (s Service) lingerFile() string { return filepath.Join(s.Home, "service.linger") }

// revoke clears systemd's failed state, which would otherwise stay listed after the unit is removed.
func (s Service) revoke() {
	if runtime.GOOS == "linux" {
		_ = s.systemctl("reset-failed", Name+".service")
	}
}

// removeLeftovers deletes what the service library leaves behind, such as a rejected definition and empty
// directories, and reverts Linger.
func (s Service) removeLeftovers() {
	_ = os.Remove(s.File())
	if s.System || runtime.GOOS != "linux" {
		return
	}
	for _, dir := range []string{"default.target.wants", ".", "..", "../.."} {
		_ = syscall.Rmdir(filepath.Join(filepath.Dir(s.File()), dir))
	}
	if os.Remove(s.lingerFile()) == nil {
		_, _ = command("loginctl", "disable-linger")
	}
}

func command(name string, args ...string) (string, error) {
	out, err := exec.Command(name, args...).CombinedOutput()
	out = bytes.TrimSpace(out)
	if err != nil {
		return "", fmt.Errorf("%s %s: %s (%w)", name, strings.Join(args, " "), out, err)
	}
	return string(out), nil
}
