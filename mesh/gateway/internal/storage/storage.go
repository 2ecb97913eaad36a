// Package storage keeps the data of a gateway's jobs. It decides who may upload, download and use each blob, charges
// blobs to quotas, copies them between a job's gateways, and erases them. It also holds the published models.
//
// A Service is safe for concurrent use. Each of its tables has its own lock, and it calls Jobs and Providers without
// holding one, so a caller may hold a job's lock.
//
// # Terms
//
//   - A job claims the blobs that it uses. A blob is erased with a job only if no other job claims it.
//   - A pin keeps a blob until a given time, and survives a restart. A hold keeps it until released, in memory only.
//   - A manifest lists the outputs and the snapshot of a lease.
//   - A durable service is a job that ends each lease at a snapshot, which is then called its state.
//   - Saved work is the receipt that a provider signs with a snapshot, to be settled if the provider is lost.
//   - The hub is Hugging Face, or a mirror of it.
package storage

import (
	"context"
	"io"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob/hub"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/gateway/internal/follower"
	"idlemesh/mesh/gateway/internal/work"
	"idlemesh/mesh/wire"
)

// Blobs is what the service needs from blob.Store, which documents the methods.
type Blobs interface {
	PutAll(until record.Millis, blobs ...[]byte) ([]record.Ref, error)
	PutExpected(ctx context.Context, want record.Blob, plain io.Reader) error
	Bytes(ref record.Ref, max int64) ([]byte, error)
	Size(ref record.Ref) (int64, bool)
	Fetch(ctx context.Context, ref record.Ref, size int64, progress func(int64), holders ...record.NodeID) error

	// These methods protect blobs from deletion.
	PinAll(until record.Millis, refs ...record.Ref) error
	Hold(...record.Ref) (release func())
	Keep(name string, refs ...record.Ref) error
	KeptNames() []string

	// These methods delete blobs, or allow that.
	MarkStale(record.Ref)
	Retire(...record.Ref)
	Discard(...record.Ref)
	Erase(...record.Ref) (bytes int64, _ error)
}

// Jobs is what the service needs from the job supervisor.
type Jobs interface {
	// HasJobs reports whether the gateway supervises an open job of a tenant.
	HasJobs(tenant record.NodeID) bool
	// Budgets returns the sum of the budgets of a tenant's open jobs.
	Budgets(tenant record.NodeID) record.Amount
	// OutputLimits returns the output limit of each lease that a provider runs for this gateway, in bytes.
	OutputLimits(provider record.NodeID) []uint64
	// IsOpen reports whether a job has yet to end.
	IsOpen(job record.Ref) bool
	// RestoreData repeats the calls of the Copy and Restore methods that a job's ledger entries require.
	RestoreData(ctx context.Context, job record.Ref) error
}

// Providers is what the service needs from the fleet.
type Providers interface {
	// CheckKey returns a Denied error if a key is banned.
	CheckKey(key record.NodeID) error
	// WarmCopies lists the providers that have downloaded some of the public blobs, those with the most bytes first.
	WarmCopies(blobs []record.Blob) []wire.WarmCopy
}

// A Job is a job as its tenant signed it.
type Job = record.Signed[record.Job]

// Config configures a Service. All fields but Hub are required.
type Config struct {
	Blobs     Blobs
	Quota     func() int64 // returns the bytes that each account may store now
	Jobs      Jobs
	Providers Providers
	Hub       hub.Client // is not used if its URL is empty
}

// A Service keeps one gateway's data.
type Service struct {
	states    stateTable
	env       *env.Env
	blobs     Blobs
	quota     func() int64
	jobs      Jobs
	providers Providers
	hub       hub.Client

	access    *accessTable
	claims    *claimTable
	copies    *copyQueue
	uploads   *uploadLog
	published publicationTable
	hubUse    hubTable
	erasures  erasureTable
	unfetched unfetchedTable
}

// New returns a service with the uploads, tombstones and publications of an earlier run.
func New(e *env.Env, c Config) *Service {
	s := &Service{env: e, blobs: c.Blobs, quota: c.Quota, jobs: c.Jobs, providers: c.Providers, hub: c.Hub,
		access: newAccessTable(e), claims: newClaimTable(e), copies: newCopyQueue(),
		uploads: openUploadLog(e.Path(uploadsDir))}
	s.loadTombstones()
	s.loadPublications()
	s.loadKeptSnapshots()
	s.erasures.all = env.LoadSealed[deferredErasure](e, erasuresDir)
	return s
}

// An index is a table that has rows for each retained job, and is therefore kept on disk.
type index interface {
	BulkLoad() (done func())
	Err() error
	Close()
}

func (s *Service) indexes() []index {
	a, c := s.access, s.claims
	return []index{a.readers, a.bodies, a.charges, c.jobs, c.links, c.count, s.uploads.rows}
}

// Err returns an Unavailable error once the disk has failed to return a part of the service's tables. The service then
// opens no job's body and erases nothing, because it no longer knows who owns what. A restart rebuilds the tables.
func (s *Service) Err() error {
	for _, m := range s.indexes() {
		if err := m.Err(); err != nil {
			return &wire.Error{Code: wire.Unavailable, Text: err.Error(), Next: "restart the gateway"}
		}
	}
	return nil
}

// Close deletes the service's scratch files.
func (s *Service) Close() {
	for _, m := range s.indexes() {
		m.Close()
	}
}

// Register registers the RPCs of uploads and published models.
func (s *Service) Register(m *wire.Mux) {
	wire.Handle(m, wire.Abandon, s.abandon)
	wire.HandleStream(m, wire.FetchFromHub, s.fetchFromHub)
	wire.Handle(m, wire.Publish, s.publishModel)
	wire.Handle(m, wire.Unpublish, s.unpublishModel)
	wire.HandleStream(m, wire.Publications, s.listPublications)
}

// Apply updates the service with the next ledger entry.
func (s *Service) Apply(e follower.Entry) {
	if e.Job != nil {
		s.access.claimBody(*e.Job)
	}
}

// Run resumes deferred copies and renews publications until ctx is cancelled.
func (s *Service) Run(ctx context.Context) {
	work.All(ctx, work.Every(time.Second, s.resumeDeferredCopies), work.Every(time.Hour, s.RenewPublications))
}

// Expire removes the permissions, quota charges and files whose time is over.
func (s *Service) Expire(now record.Millis) {
	s.RenewUnfetched(now)
	s.access.expire(now)
	s.claims.expire(now)
	s.uploads.expire(now)
	s.loadTombstones()
	s.dropSnapshots()
	s.dropEndedStates()
}

// unsealBlob unseals a locally stored blob of at most limit bytes.
func (s *Service) unsealBlob(ref record.Ref, limit int64, purpose string, v any) error {
	sealed, err := s.blobs.Bytes(ref, limit)
	if err != nil {
		return err
	}
	return s.env.Unseal(sealed, purpose, v)
}

func refsOf(list []record.Blob) []record.Ref {
	refs := make([]record.Ref, 0, len(list)+1)
	for _, b := range list {
		if b.Size > 0 { // Empty blobs are never stored.
			refs = append(refs, b.Ref)
		}
	}
	return refs
}
