package apikey

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"math"
	"sync"
	"time"

	"idlemesh/ledger/record"
)

// ErrCap is returned once a key has reached its spending cap.
var ErrCap = errors.New("the API key has reached its spend cap")

// Picocredits measure the cost of tokens, which can be far below the ledger's smallest amount.
type Picocredits uint64

const perAmount = 1e12 / Picocredits(record.Credit)

// priceDivisor turns the product of work and an hourly rate into picocredits.
const priceDivisor = uint64(3600e9 / perAmount)

// Price returns the cost of work at an hourly rate, rounded down.
func Price(work record.Work, rate record.Amount) Picocredits {
	return Picocredits(record.MulDiv(uint64(work), uint64(rate), priceDivisor))
}

// A RunningPrice prices the pieces of one request's work, and carries what rounding leaves over to the next piece.
// The costs therefore add up to the price of the whole, however small the pieces are. The zero value is ready to use.
type RunningPrice struct{ remainder uint64 }

// Add returns the cost of the next piece of work at an hourly rate.
func (p *RunningPrice) Add(work record.Work, rate record.Amount) Picocredits {
	p.remainder += (uint64(work) % priceDivisor) * (uint64(rate) % priceDivisor) % priceDivisor
	carry := p.remainder / priceDivisor
	p.remainder %= priceDivisor
	return Price(work, rate) + Picocredits(carry)
}

// Amount rounds down to whole microcredits.
func (p Picocredits) Amount() record.Amount { return record.Amount(p / perAmount) }

// Credits returns the amount in credits, for display.
func (p Picocredits) Credits() float64 { return float64(p) / 1e12 }

// A usage holds the spending of one API key. To avoid a disk write for every charge, the meter saves a higher amount
// (Reserved) in advance. A crash can therefore overcharge the key slightly but never lose a charge.
type usage struct {
	Spent    Picocredits `json:"spent_pcr"`
	Reserved Picocredits `json:"reserved_pcr"`
	// Settled holds what Spent includes of each running total, such as that of an unfinished batch.
	Settled map[string]Picocredits `json:"settled_pcr,omitempty"`
	held    Picocredits
	changed bool
}

// Spent returns a key's spending as of the meter's last flush.
func (s Store) Spent(k Key) (Picocredits, error) {
	t, err := s.readUsage(k)
	return t.Spent, err
}

func (s Store) readUsage(k Key) (t usage, err error) {
	if err = s.read(k.ID+spentFile, &t); errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	return t, err
}

// A Meter charges API keys. Only one Meter may be open for a store. A crash overcharges a key by at most 1 % of its
// cap or 0.001 credits, whichever is less.
type Meter struct {
	store Store

	mu     sync.Mutex
	usages map[string]*usage
}

// NewMeter returns a meter for a store. The caller must close it.
func NewMeter(s Store) *Meter { return &Meter{store: s, usages: map[string]*usage{}} }

// Charge adds a cost to the spending of key k. If the total would exceed the key's cap, Charge sets the total to the
// cap and returns ErrCap. Every later call also returns ErrCap, even for a cost of zero.
func (m *Meter) Charge(k Key, cost Picocredits) error {
	if k.ID == "" {
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	t, limit, err := m.usageLocked(k)
	if err != nil {
		return err
	}
	left, next := limit-t.Spent, *t
	next.Spent, next.changed = t.Spent+min(cost, left), true
	if next.Spent > next.Reserved {
		next.Reserved = min(limit, next.Spent+min(limit/100, 1e9))
		if err := m.store.write(k.ID+spentFile, next); err != nil {
			return err
		}
	}
	*t = next
	if left == 0 || cost > left {
		return ErrCap
	}
	return nil
}

// usageLocked returns the spending of a key and its limit.
func (m *Meter) usageLocked(k Key) (t *usage, limit Picocredits, err error) {
	limit = math.MaxInt64
	if k.Cap > 0 {
		limit = min(Picocredits(k.Cap), limit/perAmount) * perAmount
	}
	if m.usages[k.ID] == nil {
		old, err := m.store.readUsage(k)
		if err != nil {
			return nil, 0, err
		}
		m.usages[k.ID] = &usage{Spent: min(old.Reserved, limit), Reserved: old.Reserved, Settled: old.Settled}
	}
	return m.usages[k.ID], limit, nil
}

// Hold counts a cost that will be settled later against the cap of key k, until it is released. It returns ErrCap if
// spending and holds have reached the cap, and then counts the cost too. Holds do not outlive the Meter.
func (m *Meter) Hold(k Key, cost Picocredits) error {
	if k.ID == "" {
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	t, limit, err := m.usageLocked(k)
	if err != nil {
		return err
	}
	if t.held += cost; t.held >= limit-t.Spent {
		return ErrCap
	}
	return nil
}

// Release ends holds of the key with the given ID.
func (m *Meter) Release(keyID string, held Picocredits) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if t := m.usages[keyID]; t != nil {
		t.held -= min(held, t.held)
	}
}

// Settle charges key k for what a named running total has grown by since it was last settled, up to the key's cap.
// The charge and the total are saved together, so repeating a call has no effect, even after a crash.
func (m *Meter) Settle(k Key, name string, total Picocredits) error {
	if k.ID == "" {
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	t, limit, err := m.usageLocked(k)
	if err != nil || total <= t.Settled[name] {
		return err
	}
	next := *t
	next.Spent += min(total-t.Settled[name], limit-t.Spent)
	next.Reserved, next.Settled = max(t.Reserved, next.Spent), map[string]Picocredits{}
	maps.Copy(next.Settled, t.Settled)
	next.Settled[name] = total
	if err = m.store.write(k.ID+spentFile, next); err == nil {
		*t = next
	}
	return err
}

// Forget drops a running total that will not be settled again.
func (m *Meter) Forget(keyID, name string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if t := m.usages[keyID]; t != nil {
		delete(t.Settled, name)
		t.changed = true
	}
}

// Run flushes spending to disk every second, so that Store.Spent can read it, until ctx is cancelled.
func (m *Meter) Run(ctx context.Context) {
	for tick := time.Tick(time.Second); ; {
		select {
		case <-ctx.Done():
			return
		case <-tick:
			// The error can be ignored: caps are enforced without this flush, and Charge and Close report disk errors.
			_ = m.flush()
		}
	}
}

func (m *Meter) flush() (err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for id, t := range m.usages {
		if t.changed {
			err, t.changed = errors.Join(err, m.store.write(id+spentFile, t)), false
		}
	}
	return err
}

// Close releases unspent reservations and flushes the meter.
func (m *Meter) Close() error {
	m.mu.Lock()
	for _, t := range m.usages {
		t.Reserved, t.changed = t.Spent, true
	}
	m.mu.Unlock()
	return m.flush()
}
