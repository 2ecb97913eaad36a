package history

import (
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/mesh/provider/policy"
)

const start record.Millis = 1_800_000_000_000

func TestRecorder(t *testing.T) {
	var r Recorder
	p, now := policy.Policy{Slots: 4, Price: policy.Price{Electricity: 300_000, Watts: 350}}, start
	pass := func(seconds int, state policy.State, running uint32, celsius int) {
		for range seconds {
			now += 1000
			r.Observe(p, policy.SensorReading{At: now, Watts: policy.Unknown, Celsius: celsius},
				policy.DeviceState{State: state, Why: "a game"}, running)
		}
	}
	pass(1801, policy.Free, 0, 40)
	pass(3592, policy.Free, 1, 70)
	pass(8, policy.Reclaimed, 1, 95)
	pass(600, policy.Reclaimed, 0, 60)
	pass(5, policy.Reclaimed, 0, 96) // overheating again within the hour is not reported again
	now += 9 * 3_600_000             // the machine is suspended for nine hours
	pass(1801, policy.Free, 0, 40)
	var sum Line
	for _, l := range r.Take(true) {
		sum.Add(l.Use)
		sum.Hot, sum.Overdue = sum.Hot+l.Hot, sum.Overdue+l.Overdue
		if l.HandBack != nil {
			sum.HandBack = l.HandBack
		}
	}
	want := Line{
		Use: Use{7_200_000, 3_600_000, 900_000, kWh * 350 / 1000, 105_000}, Hot: 95, Overdue: 5000,
		HandBack: &HandBack{start + 5_394_000, 8000, true, "a game"},
	}
	if !reflect.DeepEqual(sum, want) {
		t.Errorf("%+v %+v\nwant %+v %+v", sum, sum.HandBack, want, want.HandBack)
	}
}

func TestTornLinesAreSkippedAndOldDaysPruned(t *testing.T) {
	dir := t.TempDir()
	for at, text := range map[record.Millis]string{
		start - 2*retention: `{"at_ms":5}`, start: "{\"at_ms\":1800000000000,\"sold_ms\":7}\n{\"at_ms\":18",
	} {
		if err := os.WriteFile(filepath.Join(dir, fileName(at)), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	want := []Line{{At: start, Sold: 7}, {At: start + 1, Hot: 91}, {At: start + retention/2, Hot: 92}}
	for _, l := range want[1:] {
		if err := Append(dir, l); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := Read(dir, 0); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("%+v, %v", got, err)
	}
}
