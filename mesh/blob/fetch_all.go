package blob

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"

	"idlemesh/ledger/record"
)

// maxFetches is the number of blobs that FetchAll fetches at once if they cannot share a stream.
const maxFetches = 4

// FetchAll downloads from one holder those of the blobs that the store lacks, and verifies them as Fetch does. They
// share a stream, so that no blob waits for a round trip, a slow start or a sync. It skips empty blobs. The progress
// callback gets the total bytes, in one call at a time.
func (s *Store) FetchAll(ctx context.Context, blobs []record.Blob, progress func(int64), from record.NodeID) error {
	blobs = slices.DeleteFunc(slices.Clone(blobs), func(b record.Blob) bool { return b.Size == 0 })
	total := &totalProgress{report: progress, each: map[record.Ref]int64{}}
	var missing []record.Blob
	for _, b := range blobs {
		if s.Has(b.Ref) { // Count stored blobs too, so that progress resumes when a call is repeated.
			total.set(b.Ref, int64(b.Size))
		} else {
			missing = append(missing, b)
		}
	}
	if err := s.prefetch(ctx, missing, total, from); err != nil {
		return fmt.Errorf("fetch blobs from %s: %w", from.Short(), err)
	}
	fetches, fetching := errgroup.WithContext(ctx)
	fetches.SetLimit(maxFetches)
	for _, b := range blobs {
		fetches.Go(func() error {
			if fetching.Err() != nil && !s.Has(b.Ref) {
				return context.Cause(fetching)
			}
			return s.Fetch(fetching, b.Ref, int64(b.Size), total.of(b.Ref), from)
		})
	}
	return fetches.Wait()
}

// prefetch downloads as many blobs as it can in batches. It fails only if the holder is unreachable. Any other failure
// is left to the Fetch of each blob that follows, which also resumes a broken transfer.
func (s *Store) prefetch(ctx context.Context, blobs []record.Blob, total *totalProgress, from record.NodeID) error {
	if len(blobs) < 2 {
		return nil
	}
	if _, ok := s.opener.(Network); ok {
		c, err := s.dial(ctx, from) // Only a connection shows where the holder is.
		if err != nil {
			return cmp.Or(context.Cause(ctx), err)
		}
		c.Close()
	}
	if s.local(from) { // Hard links are faster than any stream.
		return nil
	}
	for batch := range slices.Chunk(blobs, maxOffer) {
		if s.fetchBatch(ctx, batch, total, from) != nil {
			break
		}
	}
	return nil
}

// fetchBatch requests the blobs that the store is not receiving already.
func (s *Store) fetchBatch(
	ctx context.Context, blobs []record.Blob, total *totalProgress, from record.NodeID,
) (err error) {
	q := request{Version: version, Op: opGetAll}
	var releases []func()
	var size int64
	for _, b := range blobs {
		if end, _ := s.tryClaimTransfer(b.Ref); end != nil {
			release := sync.OnceFunc(end)
			defer release()
			releases = append(releases, release)
			q.Offers = append(q.Offers, offer{b.Ref, int64(b.Size), s.partialSize(b.Ref) / groupBytes})
			size += int64(b.Size)
		}
	}
	if len(q.Offers) == 0 {
		return nil
	}
	c, err := s.dialFor(ctx, from, size)
	if err != nil {
		return err
	}
	defer c.Close()
	if err := frames.Write(c, nil, q); err != nil {
		return err
	}
	var p publisher
	defer func() { err = cmp.Or(p.wait(), err) }()
	for i, o := range q.Offers {
		publish, err := s.receiveAnswer(c, o, total.of(o.Ref))
		if err != nil {
			return err
		}
		err = p.start(func() error {
			defer releases[i]()
			return publish()
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// A totalProgress adds up the progress of concurrent transfers.
type totalProgress struct {
	report func(int64) // may be nil

	mu   sync.Mutex
	each map[record.Ref]int64
	sum  int64
}

// set records that n bytes of a blob have arrived. Once any transfer has begun, the caller must hold the lock.
func (t *totalProgress) set(ref record.Ref, n int64) {
	t.sum += n - t.each[ref]
	t.each[ref] = n
}

func (t *totalProgress) of(ref record.Ref) func(int64) {
	if t.report == nil {
		return noProgress
	}
	return func(n int64) {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.set(ref, n)
		t.report(t.sum)
	}
}
