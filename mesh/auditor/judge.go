package auditor

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/wire"
	"idlemesh/mesh/wire/author"
	"idlemesh/sandbox"
	"idlemesh/sandbox/transcript"
)

// JudgeConfig configures a Judge.
type JudgeConfig struct {
	// These fields are required. Pool's workers must be configured with the replay Device.
	Key    identity.Key
	Mesh   record.Mesh
	Open   wire.Opener
	Author *author.Author
	Blobs  *blob.Store
	Pool   *sandbox.Pool

	// Every is the interval at which the judge polls the ledger for disputes. Zero means one minute.
	Every time.Duration
	// Now returns the current time. Nil means time.Now.
	Now func() time.Time
	// Log receives events. Nil means slog.Default().
	Log *slog.Logger
}

// A Judge decides disputes on behalf of a keeper. It replays each task whose challenge has been answered,
// signs its own verdict, and writes the verdict to the ledger once a quorum agrees. It also resolves disputes whose
// deadline has passed. If the keepers did not agree in time, the dispute ends undecided, because neither party is at
// fault.
type Judge struct {
	cfg     JudgeConfig
	opener  *identity.Opener
	keepers *wire.Keepers

	mu       sync.Mutex
	verdicts map[record.Ref]wire.JudgeReply // this judge's verdicts, by lease

	retryAt map[record.Ref]record.Millis // earliest retry of a replay that failed locally; used only by Run
}

// NewJudge returns a judge for c.Mesh.
func NewJudge(c JudgeConfig) (*Judge, error) {
	c.Every = cmp.Or(c.Every, time.Minute)
	c.Log = cmp.Or(c.Log, slog.Default())
	if c.Now == nil {
		c.Now = time.Now
	}
	opener, err := identity.NewOpener(c.Key)
	if err != nil {
		return nil, fmt.Errorf("judge: %w", err)
	}
	return &Judge{
		cfg: c, opener: opener, keepers: wire.KeepersOf(c.Mesh, c.Open, c.Key.ID()),
		verdicts: map[record.Ref]wire.JudgeReply{}, retryAt: map[record.Ref]record.Millis{},
	}, nil
}

// Register registers the RPC through which other keepers ask for this judge's verdict.
func (j *Judge) Register(m *wire.Mux) { wire.Handle(m, wire.Judge, j.handleVerdict) }

func (j *Judge) handleVerdict(_ context.Context, _ wire.Caller, q wire.JudgeRequest) (wire.JudgeReply, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	r, ok := j.verdicts[q.Lease]
	if !ok {
		return r, wire.Refuse(wire.NotFound, "judge: the dispute has not been decided yet")
	}
	return r, nil
}

// Run polls the ledger for disputes and judges them until ctx is cancelled.
func (j *Judge) Run(ctx context.Context) error {
	tick := time.NewTicker(j.cfg.Every)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		all, err := j.openDisputes(ctx)
		if err != nil {
			if ctx.Err() == nil {
				j.cfg.Log.Warn("judge: cannot read the ledger", "err", err)
			}
			continue
		}
		j.forget(all)
		for _, d := range all {
			if err := j.judge(ctx, d); err != nil && ctx.Err() == nil {
				j.cfg.Log.Warn("judge", "lease", d.lease, "err", err)
			}
		}
	}
}

// forget drops the state of disputes that are no longer open.
func (j *Judge) forget(open []dispute) {
	j.mu.Lock()
	defer j.mu.Unlock()
	ended := func(lease record.Ref) bool {
		return !slices.ContainsFunc(open, func(d dispute) bool { return d.lease == lease })
	}
	maps.DeleteFunc(j.verdicts, func(lease record.Ref, _ wire.JudgeReply) bool { return ended(lease) })
	maps.DeleteFunc(j.retryAt, func(lease record.Ref, _ record.Millis) bool { return ended(lease) })
}

// A dispute is a challenge that the ledger has not resolved yet.
type dispute struct {
	lease    record.Ref
	deadline record.Millis  // deadline for the answer or, after that, for the verdict
	answer   *record.Answer // nil until a gateway or the provider answers
	by       record.NodeID  // author of the answer
}

// disputeLookback is how far back the ledger is searched, in milliseconds. The answer and the verdict may each take a
// week. Any party can resolve an older dispute that is still open.
const disputeLookback = 30 * 24 * 3_600_000

// openDisputes returns the unresolved disputes in the order of their challenges.
func (j *Judge) openDisputes(ctx context.Context) (list []dispute, err error) {
	var all []dispute
	at := map[record.Ref]int{}
	ended := map[record.Ref]bool{}
	for _, kind := range []record.EntryType{record.TypeChallenge, record.TypeAnswer, record.TypeResolve} {
		err := j.entries(ctx, wire.QueryRequest{Kind: kind, Since: record.At(j.cfg.Now()) - disputeLookback},
			func(t record.Millis, e record.Signed[record.Entry]) {
				switch v := e.Value; {
				case v.Challenge != nil:
					at[v.Challenge.Lease] = len(all)
					all = append(all, dispute{lease: v.Challenge.Lease, deadline: v.Challenge.Deadline})
				case v.Answer != nil:
					if i, ok := at[v.Answer.Lease]; ok {
						all[i].answer, all[i].by, all[i].deadline = v.Answer, e.By(), t+record.Judging
					}
				case v.Resolve != nil:
					ended[v.Resolve.Lease] = true
				}
			})
		if err != nil {
			return nil, err
		}
	}
	for _, d := range all {
		if !ended[d.lease] {
			list = append(list, d)
		}
	}
	return list, nil
}

// entries runs the callback for every ledger entry that matches q. It prefers to read from this node's own keeper.
func (j *Judge) entries(
	ctx context.Context, q wire.QueryRequest, each func(record.Millis, record.Signed[record.Entry]),
) error {
	for row, err := range wire.AskStream(ctx, j.keepers, wire.Query, q) {
		if err != nil {
			return err
		}
		e, err := row.Open(q.Kind)
		if err != nil {
			return err
		}
		each(row.Time, e)
	}
	return nil
}

// The judge method takes every step in a dispute that is possible now.
func (j *Judge) judge(ctx context.Context, d dispute) error {
	expired := record.At(j.cfg.Now()) > d.deadline
	if d.answer == nil {
		if !expired {
			return nil
		}
		return j.resolve(ctx, d.lease, record.Undecided, nil) // The provider may be away, so silence proves nothing.
	}
	j.mu.Lock()
	mine, known := j.verdicts[d.lease]
	j.mu.Unlock()
	if !known {
		v, err := j.evaluate(ctx, d)
		if err == nil {
			mine, err = j.sign(verdictEntry(d.lease, v), v)
		}
		if err != nil && expired {
			return j.resolve(ctx, d.lease, record.Undecided, nil)
		}
		if errors.Is(err, errNotAuditor) || errors.Is(err, errBackoff) {
			return nil
		}
		if err != nil {
			return err
		}
		j.mu.Lock()
		j.verdicts[d.lease] = mine
		j.mu.Unlock()
	}
	all := j.collectApprovals(ctx, wire.Judge, d.lease, mine)
	if len(all) >= int(max(j.mesh().Quorum, 1)) {
		return j.resolve(ctx, d.lease, mine.Verdict, all)
	}
	if expired {
		return j.resolve(ctx, d.lease, record.Undecided, nil)
	}
	return nil
}

func verdictEntry(lease record.Ref, v record.Verdict) record.Entry {
	return record.Entry{
		V: 1, Kind: record.TypeResolve, Idem: sha256.Sum256(append([]byte("resolve"), lease[:]...)),
		Resolve: &record.Resolve{Lease: lease, Verdict: v},
	}
}

// sign approves the entry that records verdict v.
func (j *Judge) sign(e record.Entry, v record.Verdict) (wire.JudgeReply, error) {
	matter, err := record.Matter(j.cfg.Mesh, e)
	if err != nil {
		return wire.JudgeReply{}, err
	}
	a, err := record.Sign(j.cfg.Key, record.Approval{Matter: matter})
	return wire.JudgeReply{Verdict: v, Consent: a}, err
}

// collectApprovals returns the approvals of the keepers that reached the same verdict, starting with this keeper's.
func (j *Judge) collectApprovals(
	ctx context.Context, ask wire.RPC[wire.JudgeRequest, wire.JudgeReply], lease record.Ref, mine wire.JudgeReply,
) []record.Signed[record.Approval] {
	all := []record.Signed[record.Approval]{mine.Consent}
	for _, k := range j.mesh().Keepers {
		id := k.Key.ID()
		if id == j.cfg.Key.ID() || len(all) >= int(j.mesh().Quorum) {
			continue
		}
		ctx, cancel := context.WithTimeout(ctx, keeperTimeout)
		r, err := wire.Call(ctx, j.cfg.Open, id, ask, wire.JudgeRequest{Lease: lease})
		cancel()
		if err == nil && r.Consent.By() == id && r.Consent.Value == mine.Consent.Value {
			all = append(all, r.Consent)
		}
	}
	return all
}

// resolve ends a dispute in the ledger.
func (j *Judge) resolve(
	ctx context.Context, lease record.Ref, v record.Verdict, by []record.Signed[record.Approval],
) error {
	return j.record(ctx, verdictEntry(lease, v), by, "lease", lease, "verdict", v)
}

// The record method writes a verdict to the ledger, and logs it with the given attributes. It is not an error if
// another keeper has already done so.
func (j *Judge) record(ctx context.Context, e record.Entry, by []record.Signed[record.Approval], attrs ...any) error {
	log := j.cfg.Log.With(attrs...)
	e.Approvals = by
	_, err := j.cfg.Author.Append(ctx, e)
	switch {
	case err == nil:
		log.Info("dispute resolved", "keepers", len(by))
	case wire.Is(err, wire.Invalid):
		log.Debug("judge", "err", err)
		return nil
	}
	return err
}

// errBackoff means that a replay failed recently and is not due for a retry. Retries are spaced out because a failed
// replay may have run for its full time limit.
var errBackoff = errors.New("replay failed and will be retried later")

const replayRetryDelay = 3_600_000

// errNotAuditor means that the tenant chose other keepers to audit the job.
var errNotAuditor = errors.New("this keeper is not an auditor of the job")

// The evaluate method replays a challenged task and returns the verdict. An error means that no verdict is possible
// yet. The challenger's gateway must supply the job's body and module within a day. The provider loses if the
// manifest that it has signed yields no transcript.
func (j *Judge) evaluate(ctx context.Context, d dispute) (record.Verdict, error) {
	now := record.At(j.cfg.Now())
	if now < j.retryAt[d.lease] {
		return 0, errBackoff
	}
	late := now > d.deadline-record.Judging+evidenceTimeout
	x, err := j.loadCase(ctx, d.lease)
	if err != nil {
		return 0, err
	}
	if !slices.Contains(j.mesh().Judges(x.Terms), j.cfg.Key.PublicKey()) {
		return 0, errNotAuditor
	}
	manifest := x.Receipt.Value.Outputs // Whoever answers first must not get to choose the evidence.
	gateways := append(x.Terms.Gateways(), d.by)
	if err := j.fetchModule(ctx, x, gateways...); err != nil {
		if late {
			j.cfg.Log.Warn("judge: gateway did not serve the job body and module", "lease", d.lease, "err", err)
			return record.Dismissed, nil
		}
		return 0, err
	}
	if err := j.fetchTranscript(ctx, x, manifest, append(gateways, d.by)...); err != nil {
		if late && !errors.Is(err, errNoCopy) {
			j.cfg.Log.Warn("judge: provider did not serve the transcript", "lease", d.lease, "err", err)
			return record.Upheld, nil
		}
		return 0, err
	}
	ok, found, err := x.Replay(ctx, j.cfg.Pool)
	if err != nil {
		j.retryAt[d.lease] = record.At(j.cfg.Now()) + replayRetryDelay
		return 0, err
	}
	j.cfg.Log.Info("replayed challenged task", "job", x.Job.JobID(), "holds", ok, "last", found[len(found)-1].Detail)
	if ok {
		return record.Dismissed, nil
	}
	return record.Upheld, nil
}

// evidenceTimeout is how long each party has to supply its evidence after the answer, in ms.
const evidenceTimeout = 24 * 3_600_000

// loadCase reads a lease's receipt and job from the ledger.
func (j *Judge) loadCase(ctx context.Context, lease record.Ref) (x *Case, err error) {
	x = &Case{Params: j.cfg.Mesh.Params}
	err = j.entries(ctx, wire.QueryRequest{Lease: lease, Kind: record.TypeSettle},
		func(_ record.Millis, e record.Signed[record.Entry]) {
			x.Receipt, x.Job = e.Value.Settle.Receipt, e.Value.Settle.Receipt.Value.Job
		})
	if err == nil {
		err = j.entries(ctx, wire.QueryRequest{Job: x.Job, Kind: record.TypeJob},
			func(_ record.Millis, e record.Signed[record.Entry]) {
				x.Terms = e.Value.Job.Value
			})
	}
	return x, err
}

// fetchModule fetches the job's body and module from its gateways.
func (j *Judge) fetchModule(ctx context.Context, x *Case, from ...record.NodeID) (err error) {
	if err := j.readSealed(ctx, x.Terms.Body, wire.SealBody, &x.Body, from...); err != nil {
		return fmt.Errorf("body: %w", err)
	}
	x.Module, err = j.read(ctx, x.Body.Module, maxModule, from...)
	return err
}

// fetchTranscript fetches the transcript that a manifest lists.
func (j *Judge) fetchTranscript(ctx context.Context, x *Case, manifest record.Ref, from ...record.NodeID) (err error) {
	var m record.Manifest
	if err := j.readSealed(ctx, manifest, wire.SealManifest, &m, from...); err != nil {
		return fmt.Errorf("opening: %w", err)
	}
	if m.Transcript.Size == 0 {
		return errors.New("the provider's output manifest lists no transcript")
	}
	x.Tape, err = j.read(ctx, m.Transcript, transcript.Max, from...)
	return err
}

// readSealed fetches and decodes a document that was sealed to the keepers.
func (j *Judge) readSealed(ctx context.Context, ref record.Ref, what string, into any, from ...record.NodeID) error {
	b, err := j.read(ctx, record.Blob{Ref: ref}, record.MaxManifest, from...)
	if err == nil {
		b, err = j.opener.Open(b, what)
	}
	if err != nil {
		return err
	}
	return record.Decode(b, into)
}

func (j *Judge) read(ctx context.Context, b record.Blob, limit uint64, from ...record.NodeID) ([]byte, error) {
	return readBlob(ctx, j.cfg.Blobs, j.cfg.Key.ID(), b, limit, from...)
}

// mesh returns the mesh with the members now in force.
func (j *Judge) mesh() record.Mesh { return wire.Current(j.cfg.Open, j.cfg.Mesh) }
