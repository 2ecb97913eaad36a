package blob

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"idlemesh/ledger/record"
)

// Fetch downloads a blob of the given size unless the store already has it. A size of -1 accepts any size up to
// Config.MaxBlob.
//
// Fetch tries the holders in order and verifies each 1 MiB group as it arrives, so holders need not be trusted. An
// interrupted transfer resumes where it stopped, from any holder, in this call or a later one. Concurrent fetches of
// one blob share a transfer. If progress is not nil, it is called with the number of bytes received so far.
func (s *Store) Fetch(
	ctx context.Context, ref record.Ref, size int64, progress func(int64), holders ...record.NodeID,
) error {
	if progress == nil {
		progress = noProgress
	}
	if size > s.maxBlob() {
		return fmt.Errorf("fetch blob: %w", errTooLarge(s.maxBlob()))
	}
	for {
		if s.hasIntact(ref) {
			return nil
		}
		end, err := s.claimTransfer(ctx, ref)
		if err != nil {
			return fmt.Errorf("fetch blob: %w", err)
		}
		if end == nil {
			continue
		}
		err = s.fetchAny(ctx, ref, size, progress, holders)
		end()
		if err != nil {
			return fmt.Errorf("fetch blob %s: %w", ref, err)
		}
		return nil
	}
}

// fetchAny tries each holder in order, and starts over from the first whenever an attempt makes progress.
func (s *Store) fetchAny(
	ctx context.Context, ref record.Ref, size int64, progress func(int64), holders []record.NodeID,
) error {
	if s.hasIntact(ref) { // a concurrent transfer has just completed
		return nil
	}
	var failed []error
	holders = slices.Clone(holders)
	for i := 0; i < len(holders); {
		before := s.partialSize(ref)
		err := s.fetchFrom(ctx, ref, size, progress, holders[i])
		switch {
		case err == nil:
			return nil
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case errors.Is(err, ErrFull):
			return err
		}
		failed = append(failed, fmt.Errorf("holder %s: %w", holders[i].Short(), err))
		i++
		if errors.Is(err, errHashMismatch) {
			i--
			holders = slices.Delete(holders, i, i+1) // do not retry a holder that sent corrupt data
		}
		// If this attempt changed the partial download, start again with the first holder. The download may have
		// grown, or been truncated because it was corrupt.
		if s.partialSize(ref) != before {
			i, failed = 0, failed[:0]
		}
	}
	if len(failed) == 0 {
		return fmt.Errorf("%w, and no node is known to have it", ErrMissing)
	}
	return errors.Join(failed...)
}

func (s *Store) partialSize(ref record.Ref) int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if p := s.parts[ref]; p != nil {
		return p.size
	}
	return 0
}

func (s *Store) fetchFrom(
	ctx context.Context, ref record.Ref, size int64, progress func(int64), from record.NodeID,
) error {
	if s.hardLinkFrom(ctx, ref, size, from) {
		progress(size)
		return nil
	}
	c, err := s.dialFor(ctx, from, size)
	if err != nil {
		return err
	}
	defer c.Close()
	o := offer{ref, size, s.partialSize(ref) / groupBytes}
	if err := frames.Write(c, nil, request{version, opGet, []offer{o}}); err != nil {
		return err
	}
	publish, err := s.receiveAnswer(c, o, progress)
	if err != nil {
		return err
	}
	return publish()
}

// readAnswer reads a peer's response during a download into a, and returns its status as an error. It never reports
// ErrFull, whatever the peer says, so that this error from a download always means that the local store is full.
func readAnswer(c io.Reader, a *response) error {
	err := readResponse(c, a)
	if errors.Is(err, ErrFull) {
		return errors.New("the peer says that its disk is full or fails")
	}
	return err
}

// receiveAnswer reads the peer's answer to a get. If it succeeds, the caller must call publish to add the blob to the
// store.
func (s *Store) receiveAnswer(c *timeoutConn, o offer, progress func(int64)) (publish func() error, _ error) {
	var a response
	if err := readAnswer(c, &a); err != nil {
		return nil, err
	}
	if a.Size < 0 || o.Size >= 0 && a.Size != o.Size || a.Size > s.maxBlob() {
		return nil, fmt.Errorf("the peer's copy of the blob has %d bytes, want %d", a.Size, o.Size)
	}
	o.Size = a.Size
	if o.Size > maxSmallBlob {
		return s.receiveLarge(c, o, progress)
	}
	b, err := receiveSmall(c, o.Ref, o.Size)
	if err != nil {
		return nil, err
	}
	progress(o.Size)
	// Do not sync to disk, because the blob can be fetched again after a crash. If the blob is pinned later, it is
	// synced then.
	return func() error { return s.diskError(s.putSmall([]segRecord{{ref: o.Ref, data: b}}, false)) }, nil
}
