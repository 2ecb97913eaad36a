package grammar

import (
	"encoding/json"
	"math"
	"math/big"
	"slices"
	"strconv"
	"strings"
)

// Runs of digits are bounded, because a model might otherwise never end them. A number with constraints has no
// exponent, so it is a whole multiple of 10^-fractionDigits, and is held as that multiple.
const integerDigits, fractionDigits = 19, 15

func pow10(n int) *big.Int { return new(big.Int).Exp(big.NewInt(10), big.NewInt(int64(n)), nil) }

func plus(n *big.Int, d int64) *big.Int { return new(big.Int).Add(n, big.NewInt(d)) }

// A numbers value is a set of numbers. Its zero value has them all.
type numbers struct {
	lo, hi, step     *big.Int // nil for no constraint
	except, notSteps []*big.Int
}

// scaled returns n times 10^fractionDigits. It clamps the exponent, which could otherwise exhaust memory.
func scaled(n json.Number) *big.Rat {
	f, _ := strconv.ParseFloat(string(n), 64) // An overflow gives an infinity.
	r, size := new(big.Rat), math.Abs(f)
	if size > 1e30 || size < 1e-30 || len(n) > 100 {
		if f != 0 {
			r.SetFloat64(math.Copysign(min(max(size, 1e-30), 1e30), f))
		}
	} else {
		r.SetString(string(n))
	}
	return r.Mul(r, new(big.Rat).SetInt(pow10(fractionDigits)))
}

// bound returns the inclusive bound for a minimum (direction 1) or a maximum (direction -1).
func bound(n json.Number, direction int64, exclusive bool) *big.Int {
	sign := big.NewInt(direction)
	ceiling := func(r *big.Rat) *big.Int {
		q := new(big.Int).Mul(r.Num(), sign)
		return q.Neg(q.Div(q.Neg(q), r.Denom()))
	}
	b := ceiling(scaled(n))
	if f, err := n.Float64(); exclusive && err == nil && math.Abs(f) < 1e30 {
		// Clients parse numbers as floats, so the bound must differ from the limit as a float too.
		next := math.Nextafter(f, math.Inf(int(direction)))
		b = larger(plus(b, 1), ceiling(scaled(json.Number(strconv.FormatFloat(next, 'g', -1, 64)))))
	}
	return b.Mul(b, sign)
}

func larger(a, b *big.Int) *big.Int {
	if a == nil || b != nil && b.Cmp(a) > 0 {
		return b
	}
	return a
}

func smaller(a, b *big.Int) *big.Int {
	if a == nil || b != nil && b.Cmp(a) < 0 {
		return b
	}
	return a
}

func divides(step, n *big.Int) bool { return new(big.Int).Rem(n, step).Sign() == 0 }

func (a numbers) intersect(b numbers) numbers {
	step := larger(a.step, b.step)
	if a.step != nil && b.step != nil {
		step = new(big.Int).Mul(a.step, b.step)
		step = smaller(step.Div(step, new(big.Int).GCD(nil, nil, a.step, b.step)), pow10(60))
	}
	return numbers{
		larger(a.lo, b.lo), smaller(a.hi, b.hi), step,
		slices.Concat(a.except, b.except), slices.Concat(a.notSteps, b.notSteps),
	}
}

// violations returns sets whose union is the complement of n.
func (n numbers) violations() (all []numbers) {
	if n.lo != nil && n.hi != nil && n.lo.Cmp(n.hi) == 0 {
		return []numbers{{except: []*big.Int{n.lo}}}
	}
	if n.lo != nil {
		all = append(all, numbers{hi: plus(n.lo, -1)})
	}
	if n.hi != nil {
		all = append(all, numbers{lo: plus(n.hi, 1)})
	}
	if n.step != nil {
		all = append(all, numbers{notSteps: []*big.Int{n.step}})
	}
	for _, v := range n.except {
		all = append(all, numbers{lo: v, hi: v})
	}
	for _, step := range n.notSteps {
		all = append(all, numbers{step: step})
	}
	return all
}

func (n numbers) unconstrained() bool {
	return n.lo == nil && n.hi == nil && n.step == nil && len(n.except)+len(n.notSteps) == 0
}

// hasNumber reports whether the set has a number between lo and hi.
func (m *machine) hasNumber(n numbers, lo, hi *big.Int) bool {
	v, hi, step := larger(lo, n.lo), smaller(hi, n.hi), larger(n.step, big.NewInt(1))
	v = new(big.Int).Add(v, new(big.Int).Mod(new(big.Int).Neg(v), step))
	for tries := len(n.except) + 32; tries > 0 && v.Cmp(hi) <= 0; tries-- {
		m.spend(4 + len(n.except)/8 + len(n.notSteps))
		if !slices.ContainsFunc(n.except, func(x *big.Int) bool { return x.Cmp(v) == 0 }) &&
			!slices.ContainsFunc(n.notSteps, func(x *big.Int) bool { return divides(x, v) }) {
			return true
		}
		v.Add(v, step)
	}
	return false
}

func (m *machine) hasAnyNumber(n numbers) bool {
	limit := plus(pow10(integerDigits+fractionDigits), -1)
	return n.unconstrained() || m.hasNumber(n, new(big.Int).Neg(limit), limit)
}

// A numeral is the beginning of a JSON number.
type numeral struct {
	negative, hasPoint, hasExponent bool
	whole, fraction, exponent       string
}

func parseNumeral(text string) (n numeral, ok bool) {
	text, n.negative = strings.CutPrefix(text, "-")
	if at := strings.IndexAny(text, "eE"); at >= 0 {
		text, n.exponent, n.hasExponent = text[:at], text[at+1:], true
		if n.exponent != "" && (n.exponent[0] == '+' || n.exponent[0] == '-') {
			n.exponent = n.exponent[1:]
		}
	}
	n.whole, n.fraction, n.hasPoint = strings.Cut(text, ".")
	return n, strings.Trim(n.whole+n.fraction+n.exponent, "0123456789") == "" &&
		len(n.whole) <= integerDigits && len(n.fraction) <= 17 && len(n.exponent) <= 2 &&
		(len(n.whole) < 2 || n.whole[0] != '0') && (n.whole != "" || !n.hasPoint && !n.hasExponent) &&
		(n.fraction != "" || !n.hasPoint || !n.hasExponent)
}

// number reports whether text begins a number of the set, and whether it is one.
func (m *machine) number(set numbers, text string) (viable, complete bool) {
	n, ok := parseNumeral(text)
	complete = ok && text[len(text)-1] >= '0' && text[len(text)-1] <= '9'
	if !ok || set.unconstrained() {
		return ok, complete
	}
	if n.hasExponent || len(n.fraction) > fractionDigits ||
		n.hasPoint && !m.open && set.step != nil && divides(pow10(fractionDigits), set.step) {
		return false, false
	}
	has := func(lo, hi *big.Int) bool {
		m.spend(4)
		if n.negative { // Zero has no sign.
			lo, hi = new(big.Int).Neg(hi), new(big.Int).Neg(larger(lo, big.NewInt(1)))
		}
		return m.hasNumber(set, lo, hi)
	}
	if n.whole == "" {
		return has(new(big.Int), plus(pow10(integerDigits+fractionDigits), -1)), false
	}
	// The digits so far fix an interval. Each further digit before the point gives one that is ten times as large.
	digits, _ := new(big.Int).SetString(n.whole+n.fraction, 10)
	more := integerDigits - len(n.whole)
	if n.hasPoint || n.whole == "0" {
		more = 0
	}
	for i := 0; i <= more && !viable; i++ {
		width := pow10(fractionDigits - len(n.fraction) + i)
		lo := new(big.Int).Mul(digits, width)
		viable = has(lo, plus(width.Add(width, lo), -1))
		complete = complete && (i > 0 || has(lo, lo))
	}
	return viable, complete
}
