package policy

import (
	"math/rand/v2"
	"testing"
	"time"

	"idlemesh/ledger/record"
)

func TestWeekMatchesOpenHours(t *testing.T) {
	monday, rng := time.Date(2027, 1, 4, 0, 30, 0, 0, time.UTC), rand.New(rand.NewPCG(1, 2))
	sold := func(hours string) Week {
		file, err := Amend([]byte("zone: UTC"), Change{Hours: hours})
		if err != nil {
			t.Fatal(hours, err)
		}
		p, _ := Parse(file)
		for h, want := range p.Week() {
			if p.OpenAt(record.At(monday.Add(time.Duration(h)*time.Hour))) != want {
				t.Fatalf("%s: hour %d is shown as %v", hours, h, want)
			}
		}
		return p.Week()
	}
	sold("sun,wed 22-6")
	for n := range 10 {
		var w Week
		for h := range w {
			w[h] = rng.IntN(10) <= n
		}
		if sold(w.Hours()) != w {
			t.Errorf("%s does not round-trip to the same week", w.Hours())
		}
	}
}
