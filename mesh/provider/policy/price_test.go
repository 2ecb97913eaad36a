package policy

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"idlemesh/ledger/record"
)

// TestAskFollowsDemand simulates two weeks with tenants who pay up to 0.40 by day and 0.15 at night. After one week
// the ask must track those prices.
func TestAskFollowsDemand(t *testing.T) {
	p, err := Parse([]byte(`{floor: "0.10", zone: Asia/Tokyo, price: {ceiling: "0.50"}}`))
	if err != nil {
		t.Fatal(err)
	}
	var d Demand
	begin := time.Date(2026, 1, 4, 0, 0, 0, 0, p.Zone)
	for at := begin; at.Before(begin.AddDate(0, 0, 15)); at = at.Add(10 * time.Second) {
		worth, busy, ask := record.Amount(150_000), uint32(0), p.Ask(d, record.At(at))
		if at.Hour() >= 8 && at.Hour() < 18 {
			worth = 400_000
		}
		if ask <= worth {
			busy = 1
		}
		learned := at.Sub(begin) > 7*24*time.Hour
		if ask < p.Floor || ask > p.Price.Ceiling || learned && (ask < worth-5_000 || ask > worth+5_000) {
			t.Fatalf("%v: ask is %v, want about %v", at, ask, worth)
		}
		p.Learn(&d, SensorReading{At: record.At(at), Watts: Unknown}, busy)
	}
}

func TestAskCoversElectricity(t *testing.T) {
	p := Policy{Floor: 50_000, Price: Price{Electricity: 300_000, Watts: 200}}
	var d Demand
	for _, tc := range []struct {
		watts int
		busy  uint32
		want  record.Amount
	}{{Unknown, 1, 60_000}, {20, 0, 60_000}, {400, 1, 120_000}, {100, 1, 50_000}} {
		for range 1000 {
			p.Learn(&d, SensorReading{At: d.At + 1000, Watts: tc.watts}, tc.busy)
		}
		if got := p.Ask(d, d.At); got != tc.want {
			t.Errorf("%d W with %d busy: it asks %v, want %v", tc.watts, tc.busy, got, tc.want)
		}
	}
}

func TestPriceRefused(t *testing.T) {
	for file, want := range map[string]string{
		`{floor: "2", price: {ceiling: "1"}}`: "below the floor",
		`price: {fill: 100}`:                  "want 1 to 99",
		`price: {electricity: "0.3"}`:         "requires watts",
		`price: {cieling: "1"}`:               "unknown key cieling",
	} {
		if _, err := Parse([]byte(file)); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: %v, want %q", file, err, want)
		}
	}
}

func TestDefaultFloorFollowsIdleTime(t *testing.T) {
	p, device := Policy{DefaultFloor: true}, record.Device{Speed: 2000}
	var d Demand
	for _, step := range []struct {
		hours int
		busy  uint32
		want  record.Amount
	}{{0, 0, 500_000}, {6, 0, 400_000}, {48, 0, 100_000}, {12, 1, 300_000}, {48, 1, 500_000}} {
		for range step.hours * 360 {
			p.Learn(&d, SensorReading{At: d.At + 10_000}, step.busy)
		}
		if got := record.Gold.Markup(p.InMesh(record.Credit/2, device, d).Ask(d, d.At)); got != step.want {
			t.Errorf("after %d hours with %d tasks, the ask for gold is %v, want %v", step.hours, step.busy, got, step.want)
		}
	}
}

func TestOnlyAMissingFloorGetsTheDefault(t *testing.T) {
	for text, want := range map[string]record.Amount{
		"": 162_500, "slots: 2": 162_500, Template: 162_500, `floor: "0"`: 0, "floor: 0": 0, "floor: 0.4": 400_000,
		"price: {ceiling: 0.1}": 100_000, "devices: {cpu: {floor: 0}}": 0, "devices: {cpu: {slots: 1}}": 162_500,
	} {
		p, err := Parse([]byte(text))
		got := p.For("cpu", "").InMesh(record.Credit/2, record.Device{Speed: 1000}, Demand{}).Floor
		if err != nil || got != want {
			t.Errorf("%.40q: the floor is %v, want %v: %v", text, got, want, err)
		}
	}
}
