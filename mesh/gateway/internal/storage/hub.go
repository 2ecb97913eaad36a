package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/blob/hub"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/internal/recode"
	"idlemesh/mesh/wire"
)

const (
	maxHubFetches = 4 // concurrent fetches in all; each account may have one
	// hubQuotas is how many times its quota an account may have downloaded in an hour. The quota alone would not limit
	// requests that fail or are abandoned, which cost the caller nothing.
	hubQuotas = 4
	// If the hub rate-limits a fetch, the gateway waits for as long as the tenant's upload would take at slowUplink,
	// within these bounds.
	minHubPatience = 5 * time.Second
	maxHubPatience = 6 * time.Minute // The hub counts requests in windows of five minutes.
	slowUplink     = 20e6 / 8        // bytes per second

	hubProgressInterval = 250 * time.Millisecond
)

// A hubPart is a wire.HubPart that has been checked.
type hubPart struct {
	wire.HubPart
	conversion recode.Conversion
}

// fetchFromHub makes blobs from a file on the hub, under the rules of an upload. A blob counts as the caller's only if
// the hub's bytes have its hash, so naming another tenant's blob neither grants access nor shows whether it exists.
func (s *Service) fetchFromHub(
	ctx context.Context, c wire.Caller, q wire.HubRequest, send func(wire.HubProgress) error,
) error {
	if s.hub.URL == "" {
		return nil
	}
	parts, err := checkHubRequest(q)
	if err != nil {
		return wire.Refuse(wire.Invalid, err.Error())
	}
	if err := s.providers.CheckKey(c.ID); err != nil {
		return err
	}
	if !s.MayWrite(c.ID) {
		return wire.RefuseTenant(s.env.MeshFile.Params, "fetch from the hub")
	}
	parts, total := s.missingParts(c.ID, parts)
	if total == 0 {
		return nil
	}
	if q.DryRun {
		if err := s.hub.Probe(ctx, q.File); err != nil {
			return s.hubFailure(q.File, err)
		}
		return send(wire.HubProgress{Total: total})
	}
	account := s.access.accountOf(c.ID)
	for !s.hubUse.begin(account) {
		if err := send(wire.HubProgress{Total: total}); err != nil || !delay.Sleep(ctx, hubProgressInterval) {
			return cmp.Or(err, ctx.Err())
		}
	}
	defer s.hubUse.end(account)
	return s.fetchParts(ctx, c.ID, q.File, parts, send)
}

// checkHubRequest returns a request's parts in the order of the file.
func checkHubRequest(q wire.HubRequest) (parts []hubPart, _ error) {
	const maxBytes, keyBytes = 1 << 40, 32
	if len(q.Parts) > wire.MaxHubParts {
		return nil, fmt.Errorf("a request may have at most %d parts", wire.MaxHubParts)
	}
	for i, p := range q.Parts {
		c, err := recode.New(p.Excerpt.Types, p.Excerpt.Length)
		switch {
		case err != nil:
			return nil, fmt.Errorf("part %d: %w", i, err)
		case p.Excerpt.Offset < 0 || p.Excerpt.Offset > maxBytes-p.Excerpt.Length:
			return nil, fmt.Errorf("part %d lies outside any file", i)
		case uint64(c.Size()) != p.Blob.Size || p.Blob.Size < wire.MinHubBlob:
			return nil, fmt.Errorf("part %d must have its blob's size, and at least %d bytes", i, wire.MinHubBlob)
		case !p.Blob.Public() && len(p.Blob.Key) != keyBytes:
			return nil, fmt.Errorf("part %d has an invalid key", i)
		}
		parts = append(parts, hubPart{p, c})
	}
	slices.SortFunc(parts, func(a, b hubPart) int { return cmp.Compare(a.Excerpt.Offset, b.Excerpt.Offset) })
	return parts, q.File.Check()
}

// missingParts returns the parts that a tenant would have to upload, and the size of their blobs.
func (s *Service) missingParts(tenant record.NodeID, parts []hubPart) (missing []hubPart, total int64) {
	seen := map[record.Ref]bool{}
	for _, p := range parts {
		ref := p.Blob.Ref
		if _, here := s.blobs.Size(ref); !seen[ref] && (!here || !s.MayUse(tenant, ref)) {
			missing = append(missing, p)
			total += p.conversion.Size()
		}
		seen[ref] = true
	}
	return missing, total
}

// fetchParts stores blobs until one fails. Those before it stay, so the tenant uploads only the rest.
func (s *Service) fetchParts(
	ctx context.Context, tenant record.NodeID, f wire.HubFile, parts []hubPart, send func(wire.HubProgress) error,
) error {
	parts, total := s.missingParts(tenant, parts) // An earlier request of the account may have fetched them by now.
	var end int64
	for _, p := range parts {
		end = max(end, p.Excerpt.Offset+p.Excerpt.Length)
	}
	uploadTime := time.Duration(total/slowUplink) * time.Second
	file := s.hub.Open(f, end, min(max(uploadTime, minHubPatience), maxHubPatience))
	defer file.Close()
	progress := hubReporter{Total: total, send: send}
	if err := send(progress.HubProgress); err != nil {
		return err
	}
	for _, p := range parts {
		if !s.MayStore(tenant, p.Blob.Ref, p.conversion.Size()) {
			return wire.Refuse(wire.Funds, "the weights exceed the account's storage quota")
		}
		if !s.hubUse.charge(s.access.accountOf(tenant), p.Excerpt.Length, hubQuotas*s.quota(), s.env.Now()) {
			return wire.Refuse(wire.Funds, "the account has used up this hour's downloads from the hub")
		}
		plain := p.conversion.Reader(file.Range(ctx, p.Excerpt.Offset, p.Excerpt.Length))
		source := &failureNoter{Reader: io.TeeReader(plain, &progress)}
		switch err := s.blobs.PutExpected(ctx, p.Blob, source); {
		case err == nil:
			s.Uploaded(tenant, p.Blob.Ref)
		case ctx.Err() != nil:
			return ctx.Err()
		case source.err != nil:
			return s.hubFailure(f, source.err)
		case errors.Is(err, blob.ErrUnexpected):
			return s.hubFailure(f, errors.New("the hub's bytes differ from those of the local file"))
		default:
			s.env.Log.Warn("cannot store weights from the hub", "err", err)
			return wire.Refuse(wire.Internal, "the gateway could not store the weights")
		}
	}
	s.env.Log.Info("fetched weights from the hub", "repository", f.Repository, "file", f.Path, "bytes", total)
	return send(progress.HubProgress)
}

// hubFailure returns an error for the tenant, and logs the part of it that only the operator may see.
func (s *Service) hubFailure(f wire.HubFile, err error) error {
	if broken, ok := errors.AsType[hub.ConnectionError](err); ok {
		s.env.Log.Warn("cannot read from the hub", "repository", f.Repository, "err", broken.Cause)
	}
	return wire.Refuse(wire.NotFound, err.Error())
}

// A failureNoter remembers its reader's error, so that the caller can tell a failure of the hub from one of the disk.
type failureNoter struct {
	io.Reader
	err error
}

func (r *failureNoter) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	if err != nil && err != io.EOF {
		r.err = err
	}
	return n, err
}

// A hubReporter is a writer that counts bytes, and periodically reports that progress to the RPC's caller.
type hubReporter struct {
	wire.HubProgress
	send func(wire.HubProgress) error
	sent time.Time
}

func (r *hubReporter) Write(p []byte) (int, error) {
	r.Done += int64(len(p))
	if time.Since(r.sent) < hubProgressInterval {
		return len(p), nil
	}
	r.sent = time.Now()
	return len(p), r.send(r.HubProgress)
}

// A hubTable limits the accounts' use of the hub. Its zero value is usable.
type hubTable struct {
	mu       sync.Mutex
	fetching []record.NodeID
	hour     record.Millis
	bytes    map[record.NodeID]int64 // bytes that each account has requested in that hour
}

// begin reports whether an account may start a fetch now. If so, the caller must call end.
func (t *hubTable) begin(account record.NodeID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.fetching) == maxHubFetches || slices.Contains(t.fetching, account) {
		return false
	}
	t.fetching = append(t.fetching, account)
	return true
}

func (t *hubTable) end(account record.NodeID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.fetching = slices.DeleteFunc(t.fetching, func(id record.NodeID) bool { return id == account })
}

// charge counts a download, unless it would take an account over the limit for this hour.
func (t *hubTable) charge(account record.NodeID, bytes, limit int64, now record.Millis) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if hour := now.WholeHour(); hour != t.hour || t.bytes == nil {
		t.hour, t.bytes = hour, map[record.NodeID]int64{}
	}
	if bytes > limit-t.bytes[account] {
		return false
	}
	t.bytes[account] += bytes
	return true
}
