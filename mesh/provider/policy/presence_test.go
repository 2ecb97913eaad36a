package policy

import (
	"strings"
	"testing"
)

func TestParseReclaimOn(t *testing.T) {
	for file, want := range map[string]Signals{
		"": 0, "reclaim-on: []": 0, "reclaim-on: [input, input]": Input,
		"reclaim-on: [battery, fullscreen, input]": Input | Fullscreen | Battery,
	} {
		if p, err := Parse([]byte(file)); err != nil || p.Presence.On != want {
			t.Errorf("%q gives {%v}, %v; want {%v}", file, p.Presence.On, err, want)
		}
	}
	for file, want := range map[string]string{
		"\nreclaim-on: [keyboard]": `line 2: unknown signal "keyboard": use input, fullscreen or battery`,
		"reclaim-on: true":         "line 1",
	} {
		if _, err := Parse([]byte(file)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q gives %v, want an error containing %q", file, err, want)
		}
	}
}

func TestOnlyChosenSignalsReclaim(t *testing.T) {
	const all = Input | Fullscreen | Battery
	for _, tc := range []struct {
		on, present   Signals
		why, reserved string
	}{
		{0, all, "", ""},
		{all, 0, "", ""},
		{Input, Fullscreen | Battery, "", ""},
		{Input, all, "its owner is using the keyboard or mouse", ""},
		{all, Fullscreen, "its owner runs a full-screen application", ""},
		{all, all, "its machine is on battery power", "its machine is on battery power"},
	} {
		p, s := Policy{Presence: ReclaimPolicy{On: tc.on}}, SensorReading{At: 1000, Present: tc.present}
		if got := p.Next(DeviceState{}, s); got.Why != tc.why || (got.State == Reclaimed) != (tc.why != "") {
			t.Errorf("{%v} with reclaim-on {%v}: got %+v, want the reason %q", tc.present, tc.on, got, tc.why)
		}
		if got := p.NextReserved(DeviceState{}, s); got.Why != tc.reserved {
			t.Errorf("{%v} during a reservation: got %+v, want the reason %q", tc.present, got, tc.reserved)
		}
	}
}

func TestDeviceIsSoldAgainOnceOwnerIsQuiet(t *testing.T) {
	p := Policy{Presence: ReclaimPolicy{On: Input, Quiet: 60_000}}
	c := p.Next(DeviceState{}, SensorReading{At: 1000, Present: Input})
	if c = p.Next(c, SensorReading{At: 60_999}); c.State != Reclaimed {
		t.Errorf("within the quiet period, the device is %v", c.State)
	}
	if c = p.Next(c, SensorReading{At: 61_000}); c.State != Free {
		t.Errorf("after the quiet period, the device is %v", c.State)
	}
}
