package cases

import "math/rand/v2"

type account struct{ balance, changes uint64 }

func newAccount(balance uint64) *account { return &account{balance: balance} }

func newAccountIfOdd(balance uint64) *account {
	if balance%2 == 0 {
		return nil
	}
	return newAccount(balance)
}

func (c *account) add(n uint64) *account {
	c.balance += n
	c.changes++
	return c
}

func newHistogram(seed uint64) *histogram {
	h := filled(seed)
	return &h
}

func multiples(n uint64) []uint64 {
	s := make([]uint64, 5)
	for i := range s {
		s[i] += n * uint64(i)
	}
	return s
}

func stepper(step uint64) func() uint64 {
	var sum uint64
	return func() uint64 {
		sum += step
		return sum
	}
}

func sumOfCounts(h histogram, p, q *histogram, i uint64) uint64 {
	return uint64(h.counts[i]) + 3*uint64(p.counts[i]) + 5*uint64(q.counts[i])
}

//idlemesh:kernel
func Constructors(a, b uint64) (out [8]uint64) {
	rng, other := rand.NewPCG(a, b), rand.NewPCG(b, a)
	first, second := newAccount(a), newAccount(a).add(b)
	kept := multiples(a)
	for i := range b%4 + 1 {
		fresh, s := newAccount(i), multiples(b+i)
		out[0] += fresh.add(rng.Uint64()).balance + fresh.changes
		out[1] += s[a%5] + kept[b%5] + other.Uint64()
		first.add(i)
		if odd := newAccountIfOdd(a + i); odd != nil {
			out[2] += odd.add(1).balance + odd.changes
		}
	}
	out[3], out[4] = first.balance+first.changes, second.balance+second.changes
	out[5] = sumOfCounts(filled(a+b), newHistogram(a), newHistogram(b), a%80)
	step := a
	next := stepper(step)
	step++
	out[6] = next() + 3*next() + step
	for c := newAccount(0); newAccount(c.changes).balance < b%5; c.add(newAccount(a).balance) {
		out[7] += c.balance
	}
	return out
}
