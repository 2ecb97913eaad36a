package quorum

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"idlemesh/ledger"
	"idlemesh/ledger/record"
)

// Limits on batches in the raft log.
const (
	maxEntries = 512
	maxBytes   = 1 << 20
	maxAppend  = 16 // batches per AppendEntries request
)

// maxClockSkew is how far a batch's timestamp may differ from a keeper's clock.
const maxClockSkew = 30 * time.Second

// A command is a batch of entries as stored in the raft log.
type command struct {
	Time    record.Millis `cbor:"1,keyasint"`
	Entries []record.Raw  `cbor:"2,keyasint"`
}

// Order implements ledger.Orderer. It returns once a majority of keepers has the batch on disk and this keeper has
// applied it. On a follower it returns a *NotLeaderError.
func (m *Member) Order(_ context.Context, batch []record.Raw) ([]ledger.Outcome, error) {
	outs, err := m.order(batch)
	if err != nil {
		return nil, fmt.Errorf("order: %w", err)
	}
	return outs, nil
}

func (m *Member) order(batch []record.Raw) ([]ledger.Outcome, error) {
	r, err := m.leading()
	if err != nil {
		return nil, err
	}
	outs := make([]ledger.Outcome, len(batch))
	var sent []proposal
	for from := 0; from < len(batch); {
		n := commandLen(batch[from:])
		p, err := m.propose(r, batch[from:from+n], outs[from:from+n])
		if err != nil {
			return nil, err
		}
		sent = append(sent, p)
		from += n
	}
	for _, p := range sent {
		if err := m.await(p); err != nil {
			return nil, err
		}
	}
	return outs, nil
}

// commandLen returns how many leading entries of batch fit in one raft command. The result is at least 1.
func commandLen(batch []record.Raw) int {
	size := 0
	for i, raw := range batch {
		if size += len(raw); i > 0 && (size > maxBytes || i == maxEntries) {
			return i
		}
	}
	return len(batch)
}

// leading returns the raft instance if this keeper is the leader, and an error otherwise.
func (m *Member) leading() (*raft.Raft, error) {
	if err := m.fatalError(); err != nil {
		return nil, err
	}
	r := m.running()
	if r == nil {
		return nil, ErrNoLeader
	}
	if r.State() == raft.Leader {
		return r, nil
	}
	if id, ok := m.Leader(); ok && id != m.id {
		return nil, &NotLeaderError{id}
	}
	return nil, ErrNoLeader
}

// A proposal is a batch that was submitted to raft and is not applied yet. It also says where to store each entry's
// outcome.
type proposal struct {
	future raft.ApplyFuture // nil if the batch had no valid entry
	good   []*ledger.Outcome
}

// propose submits the valid entries of batch to raft. Malformed or badly signed entries are left out, because a
// single such entry would make the followers reject the whole command.
func (m *Member) propose(r *raft.Raft, batch []record.Raw, outs []ledger.Outcome) (proposal, error) {
	checked := ledger.Check(batch)
	m.cfg.Ledger.Screen(checked)
	var (
		p   proposal
		cmd command
	)
	for i := range batch {
		if outs[i].Err = checked.Err(i); outs[i].Err == nil {
			p.good, cmd.Entries = append(p.good, &outs[i]), append(cmd.Entries, batch[i])
		}
	}
	if len(p.good) == 0 {
		return p, nil
	}
	// The followers compare this time with their clocks. If ledger time is later, the ledger uses that instead.
	cmd.Time = record.At(m.cfg.Now())
	data, err := record.Encode(cmd)
	if err != nil {
		return p, err
	}
	m.fsm.checked.put(data, checked.Good())
	p.future = r.Apply(data, 0)
	return p, nil
}

// await blocks until the proposal is applied locally, or until leadership is lost and its outcome is unknown.
func (m *Member) await(p proposal) error {
	if p.future == nil {
		return nil
	}
	done := make(chan error, 1)
	go func() { done <- p.future.Error() }() // The goroutine ends at the latest when leadership is lost.
	stalled := time.NewTimer(m.cfg.Stall)
	defer stalled.Stop()
	var err error
	select {
	case err = <-done:
	case <-stalled.C:
		m.stepDown("followers are not accepting its batches")
		err = <-done
	}
	if err != nil {
		return fmt.Errorf("%w: %w", ErrNoLeader, err)
	}
	res, ok := p.future.Response().(result)
	if !ok || res.err == nil && len(res.outs) != len(p.good) {
		return errors.New("internal error: raft applied the batch but returned no results")
	}
	for i, o := range res.outs {
		*p.good[i] = o
	}
	return res.err
}

// stepDown makes this keeper give up leadership, by blocking its outgoing raft traffic until the followers have had
// time to elect another leader. Otherwise its heartbeats would prevent an election, even if the followers reject all
// of its batches.
func (m *Member) stepDown(why string) {
	m.cfg.Log.Warn("quorum: stepping down as leader", "why", why)
	m.layer.mute(6 * m.cfg.Heartbeat)
}

// A verifiedCache holds batches whose signatures were verified, so that they need not be verified again when they are
// applied. Its size is limited, and a batch that was evicted is verified a second time.
type verifiedCache struct {
	mu    sync.Mutex
	sets  map[[32]byte]ledger.Checked
	order [][32]byte
}

const maxChecked = 4 * maxAppend

func (c *verifiedCache) put(data []byte, b ledger.Checked) {
	sum := sha256.Sum256(data)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.sets == nil {
		c.sets = map[[32]byte]ledger.Checked{}
	}
	if len(c.order) == maxChecked {
		delete(c.sets, c.order[0])
		c.order = c.order[1:]
	}
	c.sets[sum], c.order = b, append(c.order, sum)
}

func (c *verifiedCache) take(data []byte) (ledger.Checked, bool) {
	sum := sha256.Sum256(data)
	c.mu.Lock()
	defer c.mu.Unlock()
	b, ok := c.sets[sum]
	return b, ok
}
