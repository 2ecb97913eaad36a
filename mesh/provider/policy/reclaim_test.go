package policy_test

import (
	"strings"
	"testing"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/provider/policy"
)

// reading returns a sensor reading of an idle device, s seconds after midnight on a Monday.
func reading(s int, change ...func(*policy.SensorReading)) policy.SensorReading {
	monday := record.At(time.Date(2026, 3, 2, 0, 0, 0, 0, time.UTC))
	x := policy.SensorReading{At: monday + record.Millis(s)*1000, Load: 0, Celsius: 40, Watts: 30}
	for _, f := range change {
		f(&x)
	}
	return x
}

func load(percent int) func(*policy.SensorReading) {
	return func(s *policy.SensorReading) { s.Load = percent }
}
func hot(celsius int) func(*policy.SensorReading) {
	return func(s *policy.SensorReading) { s.Celsius = celsius }
}
func power(watts int) func(*policy.SensorReading) {
	return func(s *policy.SensorReading) { s.Watts = watts }
}
func processes(n int) func(*policy.SensorReading) {
	return func(s *policy.SensorReading) { s.Processes = n }
}
func command(w policy.OwnerCommand) func(*policy.SensorReading) {
	return func(s *policy.SensorReading) { s.Wish = w }
}

func noSensors(s *policy.SensorReading) {
	s.Processes, s.Load, s.Celsius, s.Watts = policy.Unknown, policy.Unknown, policy.Unknown, policy.Unknown
}

func TestDeviceStateTransitions(t *testing.T) {
	caps := policy.Policy{Presence: policy.ReclaimPolicy{MaxCelsius: 80, MaxWatts: 300}}
	brief := policy.Policy{Presence: policy.ReclaimPolicy{Load: 50, Quiet: 10_000}}
	nights := policy.Policy{
		Windows: []policy.Weekly{{Days: [7]bool{true, true, true, true, true, true, true}, From: 0, Until: 1}},
	}
	for name, tc := range map[string]struct {
		policy   policy.Policy
		readings []policy.SensorReading
		want     policy.State
		why      string
	}{
		"nothing happens": {readings: []policy.SensorReading{reading(0), reading(100)}},
		"no sensor": {
			policy: caps, readings: []policy.SensorReading{reading(0, noSensors), reading(100, noSensors)},
		},
		"a short burst": {
			readings: []policy.SensorReading{
				reading(0, load(90)), reading(2, load(90)), reading(3), reading(4, load(90)),
			},
		},
		"load up to the limit": {readings: []policy.SensorReading{reading(0, load(5)), reading(10, load(5))}},
		"load that lasts": {
			readings: []policy.SensorReading{reading(0, load(6)), reading(3, load(6))},
			want:     policy.Reclaimed, why: "6 %",
		},
		"load the owner allows": {
			policy: brief, readings: []policy.SensorReading{reading(0, load(50)), reading(3, load(50))},
		},
		"a process": {
			readings: []policy.SensorReading{reading(0, processes(1))}, want: policy.Reclaimed, why: "1 processes",
		},
		"still in cooldown": {
			readings: []policy.SensorReading{reading(0, processes(1)), reading(1), reading(179)},
			want:     policy.Reclaimed, why: "1 processes",
		},
		"cooldown over": {
			readings: []policy.SensorReading{reading(0, processes(1)), reading(1), reading(180)},
		},
		"activity restarts the cooldown": {
			readings: []policy.SensorReading{reading(0, processes(1)), reading(100, processes(1)), reading(200)},
			want:     policy.Reclaimed, why: "processes",
		},
		"custom cooldown": {
			policy: brief, readings: []policy.SensorReading{reading(0, processes(1)), reading(10)},
		},
		"too hot": {
			policy: caps, readings: []policy.SensorReading{reading(0, hot(81))}, want: policy.Reclaimed, why: "81 °C",
		},
		"as hot as it may be": {policy: caps, readings: []policy.SensorReading{reading(0, hot(80))}},
		"too much power": {
			policy: caps, readings: []policy.SensorReading{reading(0, power(301))},
			want: policy.Reclaimed, why: "301 W",
		},
		"no cap": {readings: []policy.SensorReading{reading(0, hot(110), power(900))}},
		"paused": {
			readings: []policy.SensorReading{reading(0, command(policy.Pause))}, want: policy.Reclaimed, why: "paused",
		},
		"resumed at once": {
			readings: []policy.SensorReading{reading(0, command(policy.Pause)), reading(1)},
		},
		"drains": {
			readings: []policy.SensorReading{reading(0, command(policy.Drain))}, want: policy.Draining, why: "asked",
		},
		"work while it drains": {
			readings: []policy.SensorReading{
				reading(0, command(policy.Drain)), reading(1, command(policy.Drain), processes(1)),
			}, want: policy.Reclaimed,
		},
		"window ends": {
			policy: nights, readings: []policy.SensorReading{reading(59), reading(60)},
			want: policy.Reclaimed, why: "windows",
		},
		"window opens": {
			policy: nights, readings: []policy.SensorReading{reading(60), reading(24 * 3600)},
		},
		"foreign load continues when the window reopens": {
			policy: nights, readings: []policy.SensorReading{reading(60, load(9)), reading(24*3600, load(9))},
			want: policy.Reclaimed, why: "9 %",
		},
	} {
		t.Run(name, func(t *testing.T) {
			var c policy.DeviceState
			for _, s := range tc.readings {
				c = tc.policy.Next(c, s)
			}
			if c.State != tc.want || !strings.Contains(c.Why, tc.why) || (c.Why == "") != (c.State == policy.Free) {
				t.Errorf("%s because %q, want %s because %q", c.State, c.Why, tc.want, tc.why)
			}
		})
	}
}

func TestReclaimPolicyKeys(t *testing.T) {
	p, err := policy.Parse([]byte("foreign-load: 20\nquiet: 1m\nmax-celsius: 85\nmax-watts: 250\n"))
	want := policy.ReclaimPolicy{Load: 20, Quiet: 60_000, MaxCelsius: 85, MaxWatts: 250}
	if err != nil || p.Presence != want {
		t.Errorf("%+v, %v, want %+v", p.Presence, err, want)
	}
	for _, bad := range []string{
		"foreign-load: 100", "foreign-load: -1", "quiet: x", "max-celsius: 1000", "max-watts: -5", "max-watts: 1.5",
	} {
		if _, err := policy.Parse([]byte(bad)); err == nil {
			t.Errorf("%s: accepted", bad)
		}
	}
}
