package rng

import (
	"math"
	"slices"
	"testing"
)

func TestGeneratorIsXoshiro128PlusPlus(t *testing.T) {
	s := Source{1, 2, 3, 4}
	for _, want := range []uint32{641, 1573767, 3222811527, 3517856514, 836907274, 4247214768} {
		if got := s.Uint32(); got != want {
			t.Fatalf("got %d, want %d", got, want)
		}
	}
}

// Kernels often draw only a few numbers from each of many neighbouring streams, so the test does that too.
func TestDeviatesPassTheKolmogorovSmirnovTest(t *testing.T) {
	normal := func(x float64) float64 { return math.Erfc(-x/math.Sqrt2) / 2 }
	// Each function maps its deviates to numbers that should be uniform in [0, 1].
	for name, draw := range map[string]func(*Source) float64{
		"Float32":     func(s *Source) float64 { return float64(s.Float32()) },
		"Float64":     (*Source).Float64,
		"Uint32N":     func(s *Source) float64 { return float64(s.Uint32N(3<<30)) / (3 << 30) },
		"ExpFloat32":  func(s *Source) float64 { return math.Exp(-float64(s.ExpFloat32())) },
		"NormFloat32": func(s *Source) float64 { return normal(float64(s.NormFloat32())) },
		"NormPair": func(s *Source) float64 {
			x, y := s.NormPair()
			return normal(float64(x+y) / math.Sqrt2)
		},
	} {
		const n, critical = 40_000, 1.95 // A right distribution exceeds this for one seed in a thousand.
		var values []float64
		for i := range uint64(n / 2) {
			s := New(i%4, i/4)
			values = append(values, draw(&s), draw(&s))
		}
		slices.Sort(values)
		for i, value := range values {
			if distance := math.Abs(value - float64(i)/n); !(distance < critical/math.Sqrt(n)) {
				t.Fatalf("%s: the quantile %g is %g", name, float64(i)/n, value)
			}
		}
	}
}

func TestUint32NHasNoBias(t *testing.T) {
	const draws = 30_000
	s := New(1, 0)
	var multiples int
	for range draws {
		if s.Uint32N(3<<30)%3 == 0 { // Without the rejection, half of the results would be multiples of 3.
			multiples++
		}
	}
	if math.Abs(float64(multiples)/draws-1.0/3) > 0.01 {
		t.Errorf("%d of %d results are multiples of 3", multiples, draws)
	}
}
