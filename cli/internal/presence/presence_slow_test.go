//go:build slow && linux

package presence

import (
	"testing"
)

// Slow: It starts an X server and a window manager, and waits for them in real time.
func TestX11(t *testing.T) {
	require(t, "Xvfb", "xdotool", "openbox", "xlogo", "wmctrl")
	isolate(t)
	number, stopServer := serve(t, "Xvfb", "-displayfd", "1", "-noreset", "-nolisten", "tcp")
	t.Setenv("DISPLAY", ":"+number)
	absent, present := Reading{Source: "X11"}, Reading{Present: true, Source: "X11"}

	wantError(t, readFullscreen(), "no window manager")
	// A window that is mapped while the window manager starts may never be managed or focused.
	serve(t, "openbox", "--startup", "echo ready")
	await(t, readFullscreen, absent)
	start(t, "xlogo", "-title", "game")
	await(t, readFullscreen, present, "sh", "-c", "wmctrl -a game; wmctrl -r game -b add,fullscreen")
	await(t, readFullscreen, absent, "wmctrl", "-r", "game", "-b", "remove,fullscreen")

	await(t, readInput, absent)
	await(t, readInput, present, "xdotool", "key", "a")
	await(t, readInput, absent)
	await(t, readInput, present, "xdotool", "mousemove_relative", "1", "1")

	t.Setenv("DISPLAY", ":"+number+".7")
	wantError(t, readFullscreen(), "screen 7")
	t.Setenv("DISPLAY", ":"+number)
	t.Setenv("WAYLAND_DISPLAY", "wayland-0")
	wantError(t, readInput(), "Wayland")
	stopServer()
	wantError(t, readFullscreen(), "cannot connect")
}
