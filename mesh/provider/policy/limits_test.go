package policy_test

import (
	"errors"
	"math"
	"reflect"
	"strings"
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/mesh/provider/policy"
)

func TestParseLimits(t *testing.T) {
	p, err := policy.Parse([]byte("limits: {disk: 2.5GiB, upload: 10Mbit/s, download: 2 MB/s, threads: 3}\n" +
		"devices: {cpu: {slots: 2}}"))
	want := policy.Limits{Disk: 5 << 29, Upload: 1_250_000, Download: 2_000_000, Threads: 3}
	if err != nil || p.Limits != want || p.For("cpu", "").Limits != want {
		t.Errorf("got %+v and %v, want %+v", p.Limits, err, want)
	}
	for text, says := range map[string]string{
		"limits: {disk: 0, upload: 0}":           "",
		"limits: {disk: 20}":                     "invalid size",
		"limits: {disk: 1999MB}":                 "at least 2GB",
		"limits: {disk: -1GiB}":                  "invalid size",
		"limits: {disk: 99999999999999TiB}":      "invalid size",
		"limits: {upload: 10MB}":                 "invalid rate",
		"limits: {download: 0.9Mbit/s}":          "at least 1Mbit/s",
		"limits: {threads: 1.5}":                 "whole number",
		"limits: {memory: 1GiB}":                 "",
		"limits: {memory: 8}":                    "64MiB to 1PiB",
		"limits: {memory: 2000TiB}":              "64MiB to 1PiB",
		"limits: {ram: 1GiB}":                    "unknown key ram",
		"devices: {cpu: {limits: {disk: 2GiB}}}": "whole node",
	} {
		_, err := policy.Parse([]byte(text))
		if (err == nil) != (says == "") || err != nil && !strings.Contains(err.Error(), says) {
			t.Errorf("%s: got %v, want %q", text, err, says)
		}
	}
}

func TestSpellingsGiveTheSamePolicy(t *testing.T) {
	parse := func(text, hours string) policy.Policy {
		file, errAmend := policy.Amend([]byte(text), policy.Change{Hours: hours})
		p, err := policy.Parse(file)
		if err := errors.Join(errAmend, err); err != nil {
			t.Fatal(err)
		}
		return p
	}
	want := parse("limits: {disk: 50GiB, upload: 10Mbit/s, download: 10Mbit/s}\nquiet: 24h", "mon-fri 18:00-08:00")
	const typed = "limits: {disk: 50G, upload: 10Mbps, download: 10 MBit/s}\nquiet: 1 day\n"
	for _, got := range []policy.Policy{
		parse(typed, "Monday to Friday 6 pm – 8 am"),
		parse(typed, "mon-fri 18:00-8am"),
		parse(typed, "mon-fri 6pm-08:00"),
		parse(typed+"windows: [{days: 'Monday, Tues-Fri', from: 6pm, until: 8:00}]", ""),
	} {
		if !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, want %+v", got, want)
		}
	}
	for _, hours := range []string{"6-11pm", "9am-6"} {
		_, err := policy.Amend(nil, policy.Change{Hours: hours})
		if err == nil || !strings.Contains(err.Error(), "6am or 6pm") {
			t.Errorf("%s: got %v, want both readings", hours, err)
		}
	}
}

func TestLimitsAdmit(t *testing.T) {
	const mib, gib, rate, halfHour = 1 << 20, 1 << 30, 1_250_000, 1800 * 1_250_000
	for name, tc := range map[string]struct {
		limits                  policy.Limits
		output, inputs, missing uint64
		says                    string
	}{
		"no limits":                 {policy.Limits{}, math.MaxUint64, 1 << 60, 1 << 60, ""},
		"a full disk":               {policy.Limits{Disk: 2 * gib}, 0, 768 * mib, 0, ""},
		"a byte more":               {policy.Limits{Disk: 2 * gib}, 0, 768*mib + 1, 0, "needs disk"},
		"small outputs":             {policy.Limits{Disk: 2 * gib}, mib, 1791 * mib, 0, ""},
		"a sum that would wrap":     {policy.Limits{Disk: 2 * gib}, math.MaxUint64, mib, 0, "needs disk"},
		"a long download":           {policy.Limits{Download: rate}, 0, 2 * halfHour, 2 * halfHour, "to download"},
		"inputs that are cached":    {policy.Limits{Download: rate}, 0, 2 * halfHour, halfHour, ""},
		"a long upload":             {policy.Limits{Upload: rate}, 2 * halfHour, 0, 0, "to upload"},
		"the default, however slow": {policy.Limits{Upload: rate / 10}, 0, 0, 0, ""},
	} {
		err := tc.limits.Admit(record.Limits{Output: tc.output}, tc.inputs, tc.missing)
		refused := errors.Is(err, policy.ErrRefused)
		if refused != (tc.says != "") || err != nil && !strings.Contains(err.Error(), tc.says) {
			t.Errorf("%s: got %v, want %q", name, err, tc.says)
		}
	}
}
