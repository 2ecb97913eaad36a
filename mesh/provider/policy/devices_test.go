package policy_test

import (
	"strings"
	"testing"

	"idlemesh/mesh/provider/policy"
)

func TestDeviceKeysReplaceCommonOnes(t *testing.T) {
	const uuid = "GPU-0123abcd-0123-abcd-0123-0123456789ab"
	p, err := policy.Parse([]byte(`
floor: "0.1"
slots: 3
region: eu
windows: [{from: "18:00", until: "08:00"}]
devices:
  cuda:0: {floor: "0.3", windows: []}
  cuda:1: {slots: 9}
  ` + uuid + `: {slots: 1}
`))
	if err != nil {
		t.Fatal(err)
	}
	for _, tc := range []struct {
		name, uuid            string
		floor, slots, windows int
	}{{"cuda:0", "", 300_000, 3, 0}, {"cuda:1", uuid, 100_000, 1, 1}, {"cuda:2", "", 100_000, 3, 1}} {
		got := p.For(tc.name, tc.uuid)
		if int(got.Floor) != tc.floor || int(got.Slots) != tc.slots || len(got.Windows) != tc.windows ||
			got.Region != "eu" {
			t.Errorf("%+v: got %+v", tc, got)
		}
	}
}

func TestInvalidDeviceEntries(t *testing.T) {
	many := "devices:\n"
	for _, digit := range "0123456789" {
		for _, more := range "0123" {
			many += "  cuda:" + string(digit) + string(more) + ": {}\n"
		}
	}
	for file, want := range map[string]string{
		"devices: {gpu0: {}}":                                         `"gpu0" is not a device`,
		"devices:\n  cuda:0: {flor: 1}":                               "line 2: unknown key flor",
		"devices:\n  cuda:0: {region: eu}":                            "line 2: region applies to the whole node",
		"devices:\n  cuda:0: {devices: {}}":                           "devices applies to the whole node",
		"devices:\n  cuda:0: {slots: 5000}":                           "cuda:0: slots: 5000 exceeds",
		"price: {ceiling: \"1\"}\ndevices:\n  cuda:0: {floor: \"2\"}": "below the floor",
		many: "40 devices, the limit is 32",
	} {
		if _, err := policy.Parse([]byte(file)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", file, err, want)
		}
	}
}
