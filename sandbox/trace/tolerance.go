package trace

import (
	"encoding/binary"
	"math"
	"math/bits"
)

// A Comparison says how far the values in a tolerant trace are from those of a recomputation. It sums up groups of
// values, so that one value near zero is no outlier, and many losses do not hide one read of the trained weights.
type Comparison map[Group]Deviation

// A Group names values that are compared together.
type Group uint8

const (
	exactValues  Group = iota // values that must have the same bits
	integers                  // reads of tokens or other indices
	earlySamples              // samples from before rounding errors have had time to grow
	lateSamples
	fuel   // the total that own kernels have reported
	floats // reads of floats; the binary logarithm of the read's size is added to the group
)

const (
	earlySampleCount = 16
	sketchBits       = 6
)

// A Deviation holds squared Euclidean norms. Two integers have the distance 1 if they differ, and each has the norm 1.
type Deviation struct {
	Distance float64 `cbor:"1,keyasint"` // between the recorded and the recomputed values
	Norm     float64 `cbor:"2,keyasint"` // of the recomputed values
	// Sketch is a count sketch of the recomputed values. It gives the distance between two recomputations without either
	// having to store its values.
	Sketch [1 << sketchBits]float64 `cbor:"3,keyasint"`
	// Rounding is set in one group, by NoteRounding.
	Rounding float32 `cbor:"4,keyasint,omitempty"`
	// Surplus is set by AddFuel. It is the recorded total less the recomputed one.
	Surplus float64 `cbor:"5,keyasint,omitempty"`
}

// NoteRounding records that the run has a kernel whose results a control run perturbs by the given relative error.
func (c Comparison) NoteRounding(size float32) {
	if d := c[exactValues]; size > d.Rounding {
		d.Rounding = size
		c[exactValues] = d
	}
}

// AddMismatch records a difference that no rounding explains.
func (c Comparison) AddMismatch() { c[exactValues] = Deviation{Distance: 1} }

// AddSample compares the trace's nth sample, counted from 1.
func (c Comparison) AddSample(n uint32, recorded, recomputed []byte) {
	g := lateSamples
	if n <= earlySampleCount {
		g = earlySamples
	}
	c.add(g, uint64(n), recorded, recomputed)
}

// AddRead compares the device read of a step. Device memory has no types, so a read counts as integers unless the
// recomputation has a normal float32 in it.
func (c Comparison) AddRead(step uint64, recorded, recomputed []byte) {
	g := integers
	for i := 0; i+4 <= len(recomputed) && g == integers; i += 4 {
		if isNormal(binary.LittleEndian.Uint32(recomputed[i:])) {
			g = floats + Group(bits.Len(uint(len(recomputed))))
		}
	}
	c.add(g, step, recorded, recomputed)
}

// AddFuel compares the fuel in a report of own kernels. The bill follows the total of all reports, so the totals are
// compared, and only an overstatement counts.
func (c Comparison) AddFuel(recorded, recomputed uint64) {
	d := c[fuel]
	d.Surplus += float64(recorded) - float64(recomputed)
	d.Sketch[0] += float64(recomputed)
	d.Distance = math.Pow(max(d.Surplus, 0), 2)
	d.Norm = math.Pow(d.Sketch[0], 2)
	c[fuel] = d
}

func isNormal(word uint32) bool {
	exponent := uint8(word >> 23)
	return exponent != 0 && exponent != math.MaxUint8
}

func (c Comparison) add(g Group, id uint64, recorded, recomputed []byte) {
	if len(recorded) != len(recomputed) {
		c.AddMismatch()
		return
	}
	d, base := c[g], mix(id)
	for i := 0; i+4 <= len(recomputed); i += 4 {
		got, want := binary.LittleEndian.Uint32(recorded[i:]), binary.LittleEndian.Uint32(recomputed[i:])
		if g == integers {
			d.addInteger(base+uint64(i), got, want)
		} else {
			d.addFloat(base+uint64(i), float64(math.Float32frombits(got)), float64(math.Float32frombits(want)))
		}
	}
	c[g] = d
}

func (d *Deviation) addInteger(position uint64, got, want uint32) {
	bothNaN := math.IsNaN(float64(math.Float32frombits(got))) && want == 0x7fc00000 // Devices encode NaN differently.
	if got != want && !bothNaN {
		d.Distance++
	}
	if want != 0 { // Unused memory must not widen the tolerance.
		d.Norm++
	}
	d.sketch(mix(position)+uint64(want), 1/math.Sqrt2) // Two such one-hot vectors have the distance 1.
}

// addFloat ignores a position at which the recomputed value is not finite.
func (d *Deviation) addFloat(position uint64, got, want float64) {
	if math.IsNaN(want) || math.IsInf(want, 0) {
		return
	}
	if math.IsNaN(got) || math.IsInf(got, 0) {
		got = math.Copysign(math.MaxFloat32, got)
	}
	d.Distance += (got - want) * (got - want)
	d.Norm += want * want
	d.sketch(position, want)
}

func (d *Deviation) sketch(position uint64, value float64) {
	h := mix(position)
	d.Sketch[h>>(64-sketchBits)] += value * (float64(h&2) - 1)
}

// mix is the finaliser of SplitMix64.
func mix(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// A group's distance may be the sum of a few roundings of its norm, a multiple of the control run's drift, and a floor.
const (
	roundings = 4

	floatDrift = 3
	floatFloor = 1e-6 // A device may flush tiny values to zero.

	// The distance of integers is the root of a count, whose standard deviation is at most about 0.5.
	integerDrift = 1.25
	integerFloor = 2.5

	// A rounding error in an input can change the length of an item's loop by far more than that error.
	fuelShare = 0.01
)

// Excess returns the largest ratio of a group's distance to what rounding explains, so a trace is within the tolerance
// if the result is at most 1. The control is the Comparison of a recomputation with perturbed rounding, and shows how
// much the task itself amplifies rounding errors. It may be nil, and can only lower the result.
func (c Comparison) Excess(control Comparison) (worst float64) {
	tolerance := roundings * float64(c[exactValues].Rounding)
	for g, d := range c {
		var drift float64
		if other, ok := control[g]; ok {
			for i, v := range d.Sketch {
				drift = math.Hypot(drift, v-other.Sketch[i])
			}
		}
		allowed := floatDrift*drift + floatFloor
		switch g {
		case integers:
			allowed = integerDrift*drift + integerFloor
		case fuel:
			allowed += fuelShare * math.Sqrt(d.Norm)
		}
		worst = max(worst, math.Sqrt(d.Distance)/(tolerance*math.Sqrt(d.Norm)+allowed))
	}
	return worst
}

// Perturb gives each float32 in data a pseudorandom relative error of at most the given size. It spares values with
// short mantissas, such as whole numbers, which no device has to round.
func Perturb(data []byte, seed uint64, size float32) {
	base := mix(seed)
	for i := 0; i+4 <= len(data); i += 4 {
		if word := binary.LittleEndian.Uint32(data[i:]); isNormal(word) && uint8(word) != 0 {
			noise := size * float32(int32(mix(base+uint64(i)))) / (1 << 31)
			binary.LittleEndian.PutUint32(data[i:], math.Float32bits(math.Float32frombits(word)*(1+noise)))
		}
	}
}
