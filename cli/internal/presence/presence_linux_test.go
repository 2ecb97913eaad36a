package presence

import (
	"bufio"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/godbus/dbus/v5"
	"github.com/godbus/dbus/v5/prop"
)

// isolate hides this machine's desktop and buses from the test.
func isolate(t *testing.T) {
	for _, name := range []string{"DISPLAY", "WAYLAND_DISPLAY", "XDG_SESSION_TYPE"} {
		t.Setenv(name, "")
	}
	t.Setenv("HOME", t.TempDir())
	for _, name := range []string{"DBUS_SESSION_BUS_ADDRESS", "DBUS_SYSTEM_BUS_ADDRESS"} {
		t.Setenv(name, "unix:path="+filepath.Join(t.TempDir(), "none"))
	}
}

func require(t *testing.T, programs ...string) {
	for _, name := range programs {
		if _, err := exec.LookPath(name); err != nil {
			t.Skipf("%s is required", name)
		}
	}
}

// start runs a program until the returned function is called or the test ends.
func start(t *testing.T, name string, args ...string) (stdout *bufio.Scanner, stop func()) {
	t.Helper()
	cmd := exec.Command(name, args...)
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	stop = func() { _ = cmd.Process.Signal(syscall.SIGTERM); _ = cmd.Wait() }
	t.Cleanup(stop)
	return bufio.NewScanner(out), stop
}

// serve starts a server, and returns the address that it prints once it is ready.
func serve(t *testing.T, name string, args ...string) (address string, stop func()) {
	t.Helper()
	out, stop := start(t, name, args...)
	if !out.Scan() {
		t.Fatalf("%s printed no address", name)
	}
	return out.Text(), stop
}

// await repeats the action, if there is one, until the signal has the wanted state.
func await(t *testing.T, read func() Reading, want Reading, action ...string) {
	t.Helper()
	for deadline := time.Now().Add(2 * time.Minute); ; time.Sleep(100 * time.Millisecond) {
		if len(action) > 0 {
			_ = exec.Command(action[0], action[1:]...).Run() // The window may not exist yet.
		}
		if got := read(); got == want {
			return
		} else if time.Now().After(deadline) {
			t.Fatalf("after %q: got %+v, want %+v", action, got, want)
		}
	}
}

func wantError(t *testing.T, r Reading, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if r.Err == nil || !strings.Contains(r.Err.Error(), text) {
			t.Errorf("got %+v, want an error containing %q", r, text)
		}
	}
}

// fakeService starts a message bus, points the variable at it, and takes the name on it.
func fakeService(t *testing.T, variable, name string) *dbus.Conn {
	t.Helper()
	address, _ := serve(t, "dbus-daemon", "--session", "--nofork", "--print-address")
	t.Setenv(variable, address)
	bus, err := dbus.Connect(address)
	if err == nil {
		t.Cleanup(func() { bus.Close() })
		_, err = bus.RequestName(name, 0)
	}
	if err != nil {
		t.Fatal(err)
	}
	return bus
}

func TestInputFallsBackToBuses(t *testing.T) {
	require(t, "dbus-daemon")
	isolate(t)
	wantError(t, readInput(), "X11: DISPLAY is not set", "GNOME: ", "logind: ")

	const manager = "org.freedesktop.login1.Manager"
	logind, err := prop.Export(fakeService(t, "DBUS_SYSTEM_BUS_ADDRESS", "org.freedesktop.login1"),
		"/org/freedesktop/login1", prop.Map{manager: {"IdleHint": {Value: true}}})
	if err != nil {
		t.Fatal(err)
	}
	await(t, readInput, Reading{Source: "logind"})
	logind.SetMust(manager, "IdleHint", false)
	await(t, readInput, Reading{Present: true, Source: "logind"})

	const monitor = "org.gnome.Mutter.IdleMonitor"
	var idle atomic.Uint64
	if err := fakeService(t, "DBUS_SESSION_BUS_ADDRESS", monitor).ExportMethodTable(map[string]any{
		"GetIdletime": func() (uint64, *dbus.Error) { return idle.Load(), nil },
	}, "/org/gnome/Mutter/IdleMonitor/Core", monitor); err != nil {
		t.Fatal(err)
	}
	await(t, readInput, Reading{Present: true, Source: "GNOME"})
	idle.Store(60_000)
	await(t, readInput, Reading{Source: "GNOME"})
}

func TestOnBattery(t *testing.T) {
	const draining = "BAT0/type=Battery BAT0/status=Discharging "
	for _, tc := range []struct {
		name, files string
		want        bool
	}{
		{"a desktop", "", false},
		{"unplugged", draining + "AC/type=Mains AC/online=0", true},
		{"charging", "BAT0/type=Battery BAT0/status=Charging AC/type=Mains AC/online=1", false},
		{"draining on mains power", draining + "AC/type=Mains AC/online=1", false},
		{"draining on USB power", draining + "usb/type=USB usb/online=2", false},
		{"a full second battery", draining + "BAT1/type=Battery BAT1/status=Full", true},
		{"a wireless mouse", draining + "BAT0/scope=Device", false},
		{"a power cut", "ups/type=UPS ups/status=Discharging", true},
	} {
		dir := t.TempDir()
		for file := range strings.FieldsSeq(tc.files) {
			path, text, _ := strings.Cut(file, "=")
			if err := os.MkdirAll(filepath.Join(dir, filepath.Dir(path)), 0o700); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(filepath.Join(dir, path), []byte(text+"\n"), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		if got, err := onBattery(dir); got != tc.want || err != nil {
			t.Errorf("%s: got %v, %v", tc.name, got, err)
		}
	}
	if _, err := onBattery(filepath.Join(t.TempDir(), "none")); err == nil {
		t.Error("a missing sysfs is not reported")
	}
}
