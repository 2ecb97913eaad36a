package apikey

import (
	"context"
	"errors"
	"io/fs"
	"math"
	"sync"
	"time"

	"idlemesh/ledger/record"
)

// ErrCap is returned once a key has spent what it may.
var ErrCap = errors.New("the API key has reached its spend cap")

// Picocredits count what tokens cost, which is less than the ledger's smallest amount.
type Picocredits uint64

const perAmount = 1e12 / Picocredits(record.Credit)

// Price is what work costs at a rate per hour.
func Price(work record.Work, rate record.Amount) Picocredits {
	return Picocredits(record.MulDiv(uint64(work), uint64(rate), uint64(3600e9/perAmount)))
}

// Amount rounds down to what the ledger counts.
func (p Picocredits) Amount() record.Amount { return record.Amount(p / perAmount) }

// Credits is the amount for people to read.
func (p Picocredits) Credits() float64 { return float64(p) / 1e12 }

// A tally is on disk with Reserved above Spent before that much is spent, so a crash forgets nothing.
type tally struct {
	Spent    Picocredits `json:"spent_pcr"`
	Reserved Picocredits `json:"reserved_pcr"`
	changed  bool
}

// Spent is what a key had spent when its meter last wrote.
func (s Store) Spent(k Key) (Picocredits, error) {
	t, err := s.tally(k)
	return t.Spent, err
}

func (s Store) tally(k Key) (t tally, err error) {
	if err = s.read(k.ID+spentFile, &t); errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	return t, err
}

// A Meter charges keys. A store has one at a time. After a crash a key has lost at most a
// hundredth of its cap and a thousandth of a credit.
type Meter struct {
	store Store

	mu      sync.Mutex
	tallies map[string]*tally
}

// NewMeter returns the meter of a store. Close it.
func NewMeter(s Store) *Meter { return &Meter{store: s, tallies: map[string]*tally{}} }

// Charge adds to what k has spent. What does not fit under the cap uses it up and returns ErrCap, as
// does every charge from then on, even of nothing.
func (m *Meter) Charge(k Key, cost Picocredits) error {
	if k.ID == "" {
		return nil
	}
	limit := Picocredits(math.MaxInt64)
	if k.Cap > 0 {
		limit = min(Picocredits(k.Cap), limit/perAmount) * perAmount
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	t := m.tallies[k.ID]
	if t == nil {
		old, err := m.store.tally(k)
		if err != nil {
			return err
		}
		t = &tally{Spent: min(old.Reserved, limit), Reserved: old.Reserved}
		m.tallies[k.ID] = t
	}
	left := limit - t.Spent
	next := tally{t.Spent + min(cost, left), t.Reserved, true}
	if next.Spent > next.Reserved {
		next.Reserved = min(limit, next.Spent+min(limit/100, 1e9))
		if err := m.store.write(k.ID+spentFile, next); err != nil {
			return err
		}
	}
	if *t = next; left == 0 || cost > left {
		return ErrCap
	}
	return nil
}

// Run lets Spent tell what was charged, a moment later, until ctx ends.
func (m *Meter) Run(ctx context.Context) {
	for tick := time.Tick(time.Second); ; {
		select {
		case <-ctx.Done():
			return
		case <-tick:
			_ = m.flush() // caps do not rest on it; Charge and Close tell of a bad disk
		}
	}
}

func (m *Meter) flush() (err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for id, t := range m.tallies {
		if t.changed {
			err, t.changed = errors.Join(err, m.store.write(id+spentFile, t)), false
		}
	}
	return err
}

// Close gives back what was reserved and not spent.
func (m *Meter) Close() error {
	m.mu.Lock()
	for _, t := range m.tallies {
		t.Reserved, t.changed = t.Spent, true
	}
	m.mu.Unlock()
	return m.flush()
}
