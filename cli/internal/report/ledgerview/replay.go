package ledgerview

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"idlemesh/cli/internal/term"
	"idlemesh/ledger"
	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
	"idlemesh/mesh/atomicfile"
	"idlemesh/mesh/client"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/wire"
)

// maxReplay is the maximum number of entries replayed in one batch.
const maxReplay = 512

// Totals verifies the whole ledger as `ledger verify` does, and returns the total balance of each kind of account.
func Totals(
	ctx context.Context, cl *client.Client, progress func(done, total uint64),
) (sums map[account.Kind]int64, entries uint64, err error) {
	err = ReplayLog(ctx, cl, cl.Mesh(), progress, func(l *ledger.Ledger) (err error) {
		entries = l.UnsignedHead().Size
		sums, err = l.Totals()
		return err
	})
	return sums, entries, err
}

// ReplayLog replays the keeper's entries into a temporary ledger, with their original timestamps. That ledger rejects
// a bad signature, sequence number or balance just as a keeper would, and its final root must match the one that the
// keepers signed.
func ReplayLog(
	ctx context.Context, cl Source, mesh record.Signed[record.Mesh], progress func(done, total uint64),
	then func(*ledger.Ledger) error,
) error {
	rep, err := cl.Head(ctx)
	if err != nil {
		return err
	}
	head, err := tree.Open(rep.Note, Newest(cl, mesh))
	if err != nil {
		return &term.Refusal{Status: 7, Text: fmt.Sprintf("ledger verify: %v", err)}
	}
	r, err := NewReplay(mesh)
	if err != nil {
		return fmt.Errorf("ledger verify: %w", err)
	}
	defer r.Close()
	if head.Size > 0 {
		for row, err := range Pages(ctx, cl, wire.QueryRequest{Size: head.Size}) {
			if err == nil {
				err = r.Add(row)
			}
			if err != nil {
				return err
			}
			progress(r.next, head.Size)
			if r.next == head.Size {
				break
			}
		}
	}
	if err := r.Flush(); err != nil {
		return err
	}
	if got := r.Ledger.Head(); got.Size != head.Size || got.Root != head.Root {
		return &term.Refusal{Status: 7,
			Text: fmt.Sprintf("ledger verify: %d entries give root %v, but the keepers signed %d entries with root %v",
				got.Size, got.Root, head.Size, head.Root)}
	}
	return then(r.Ledger)
}

// A Replay applies another ledger's entries to a local ledger, with their original timestamps.
type Replay struct {
	name   string // command name, for error messages
	dir    string
	Ledger *ledger.Ledger
	now    record.Millis
	next   uint64
	batch  []record.Raw
}

// NewReplay returns a Replay into a temporary directory, which Close removes.
func NewReplay(mesh record.Signed[record.Mesh]) (*Replay, error) {
	dir, err := os.MkdirTemp("", "meshctl-verify-")
	if err != nil {
		return nil, err
	}
	r, err := OpenReplay("ledger verify", dir, mesh)
	if err != nil {
		os.RemoveAll(dir)
	}
	return r, err
}

// OpenReplay returns a Replay that continues the ledger in dir, or starts one. Error messages are prefixed with the
// command name. To keep the directory, close the Replay's Ledger instead of the Replay.
func OpenReplay(command, dir string, mesh record.Signed[record.Mesh]) (*Replay, error) {
	key, err := identity.New() // A throwaway key is enough, because this ledger's tree heads are never published.
	if err != nil {
		return nil, err
	}
	r := &Replay{name: command, dir: dir}
	cfg := ledger.Config{Log: slog.New(slog.DiscardHandler), Now: func() time.Time { return r.now.Time() }}
	if r.Ledger, err = ledger.Open(dir, mesh, key, cfg); err != nil {
		return nil, err
	}
	r.now, r.next = r.Ledger.Time(), r.Ledger.Head().Size
	return r, nil
}

// Next returns the index of the entry that Add expects.
func (r *Replay) Next() uint64 { return r.next }

// KeepHead stores a signed head of the replayed log. If the members have changed, it also stores the membership chain
// beside the directory's mesh file, so that the directory is enough to verify proofs.
func (r *Replay) KeepHead(ctx context.Context, head tree.Head) error {
	if err := r.Ledger.KeepHead(head); err != nil || r.Ledger.Mesh().Value.MemberChanges() == 0 {
		return err
	}
	chain, err := r.Ledger.MemberChain(ctx, head)
	if err != nil || chain == nil {
		return err
	}
	return atomicfile.WriteFile(filepath.Join(r.dir, "mesh.members"), chain)
}

// Close closes the ledger and removes its directory.
func (r *Replay) Close() {
	r.Ledger.Close()
	os.RemoveAll(r.dir)
}

// Add queues the next entry. Entries must arrive in order.
func (r *Replay) Add(row wire.Row) error {
	if row.Index != r.next {
		return &term.Refusal{
			Status: 7, Text: fmt.Sprintf("%s: got entry %d, expected entry %d", r.name, row.Index, r.next),
		}
	}
	if row.Time != r.now || len(r.batch) == maxReplay {
		if err := r.Flush(); err != nil {
			return err
		}
	}
	if row.Time < r.now && row.Time < r.Ledger.Time() { // A Rewind entry lowers the ledger's time.
		return &term.Refusal{
			Status: 7, Text: fmt.Sprintf("%s: entry %d has an earlier timestamp than entry %d",
				r.name, row.Index, row.Index-1),
		}
	}
	r.now, r.next = row.Time, r.next+1
	r.batch = append(r.batch, row.Entry)
	return nil
}

// Flush applies the queued entries and fails if the ledger rejects any.
func (r *Replay) Flush() error {
	if len(r.batch) == 0 {
		return nil
	}
	first := r.next - uint64(len(r.batch))
	out, err := r.Ledger.Apply(r.batch)
	if err != nil {
		return fmt.Errorf("%s: %w", r.name, err)
	}
	for i, o := range out {
		at := first + uint64(i)
		switch {
		case o.Err != nil:
			return term.Unverified(fmt.Sprintf("%s: entry %d", r.name, at), o.Err)
		case o.Known || o.Index != at:
			return &term.Refusal{
				Status: 7, Text: fmt.Sprintf("%s: entry %d is a duplicate of entry %d", r.name, at, o.Index),
			}
		}
	}
	r.batch = r.batch[:0]
	return nil
}
