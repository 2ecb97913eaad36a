package blob

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"

	"idlemesh/ledger/record"
)

// Push uploads a blob to a peer unless the peer already has it. The blob is on the peer's disk when Push returns.
// Calling Push again resumes an interrupted upload. If progress is not nil, it is called with the number of bytes
// that the peer has so far.
func (s *Store) Push(ctx context.Context, ref record.Ref, to record.NodeID, progress func(int64)) error {
	return s.PushAll(ctx, []record.Ref{ref}, to, progress)
}

// PushAll uploads several blobs over one stream, which saves round trips and syncs for small blobs. progress receives
// the total bytes across all blobs.
func (s *Store) PushAll(ctx context.Context, refs []record.Ref, to record.NodeID, progress func(int64)) error {
	if progress == nil {
		progress = noProgress
	}
	var before int64
	for len(refs) > 0 {
		n := min(len(refs), maxOffer)
		done, err := s.pushBatch(ctx, refs[:n], to, func(n int64) { progress(before + n) })
		if ctx.Err() != nil {
			err = context.Cause(ctx)
		}
		if err != nil {
			return fmt.Errorf("push blobs to %s: %w", to.Short(), err)
		}
		before += done
		refs = refs[n:]
	}
	return nil
}

// pushBatch uploads up to maxOffer blobs in one request and returns their total size.
func (s *Store) pushBatch(
	ctx context.Context, refs []record.Ref, to record.NodeID, progress func(int64),
) (int64, error) {
	q := request{Version: version, Op: opPut}
	var total int64
	for _, ref := range refs {
		o := offer{Ref: ref}
		if e, ok := s.lookup(ref); ok {
			o.Size = e.size
		} else if l := s.loanOf(ref); l != nil {
			o.Size = l.Size
		} else {
			return 0, fmt.Errorf("%w: %s", ErrMissing, ref)
		}
		q.Offers, total = append(q.Offers, o), total+o.Size
	}
	c, err := s.dialFor(ctx, to, total)
	if err != nil {
		return 0, err
	}
	defer c.Close()
	if err := frames.Write(c, nil, q); err != nil {
		return 0, err
	}
	var a response
	if err := readResponse(c, &a); err != nil {
		return 0, err
	}
	if len(a.Fates) != len(refs) {
		return 0, fmt.Errorf("the peer replied about %d blobs, but %d were offered", len(a.Fates), len(refs))
	}
	return s.sendWanted(c, q.Offers, a.Fates, progress)
}

func readResponse(c io.Reader, a *response) error {
	if err := frames.Read(c, a); err != nil {
		return err
	}
	return a.Status.err(a.Text)
}

func (s *Store) sendWanted(c *timeoutConn, offers []offer, replies []offerReply, progress func(int64)) (int64, error) {
	var done int64
	sent := false
	for i, o := range offers {
		f := replies[i]
		if err := f.Status.err(""); err != nil {
			// The caller may want to delete the blobs that were sent, so wait until the peer has stored them.
			if sent && !slices.ContainsFunc(replies[i:], func(r offerReply) bool { return r.Status == statusWanted }) {
				_ = readResponse(c, &response{}) // The refusal is the more useful error.
			}
			return 0, fmt.Errorf("%d bytes: %w", o.Size, err)
		}
		if f.Status == statusWanted {
			if f.From < 0 || f.From > groupsOf(o.Size) {
				return 0, fmt.Errorf("the peer requested chunk group %d, but the blob has only %d",
					f.From, groupsOf(o.Size))
			}
			sent = true
			if err := s.sendOne(c, o, f.From, func(n int64) { progress(done + n) }); err != nil {
				var a response
				if c.broken && frames.Read(c, &a) == nil { // the peer may have sent an error before closing the stream
					err = cmp.Or(a.Status.err(a.Text), err)
				}
				return 0, err
			}
		}
		done += o.Size
		progress(done)
	}
	if !sent {
		return done, nil
	}
	var a response
	if err := readResponse(c, &a); err != nil {
		return 0, err
	}
	return done, nil
}

func (s *Store) sendOne(c *timeoutConn, o offer, from int64, progress func(int64)) error {
	r, err := s.Get(o.Ref)
	if l := s.loanOf(o.Ref); err != nil && l != nil {
		return s.sendLoan(c, l, from, progress)
	}
	if err != nil {
		return err
	}
	defer r.Close()
	return send(c, r, from, progress)
}
