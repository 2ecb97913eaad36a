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
	"idlemesh/mesh/author"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
	"idlemesh/sandbox/transcript"
)

// JudgeConfig says which keeper judges, and with what.
type JudgeConfig struct {
	// Required. Pool is of workers that open Device.
	Key    identity.Key
	Mesh   record.Mesh
	Open   wire.Opener
	Author *author.Author
	Blobs  *blob.Store
	Pool   *sandbox.Pool

	// Every is how long it waits between two looks at the log. Zero means a minute.
	Every time.Duration
	// Now tells the time. Nil means time.Now.
	Now func() time.Time
	// Log receives events. Nil means slog.Default().
	Log *slog.Logger
}

// A Judge is a keeper's part in disputes: it replays what was answered for, consents to what
// it has found, and writes the verdict once a quorum has found the same. It also ends
// disputes whose time is over.
type Judge struct {
	cfg     JudgeConfig
	opener  *identity.Opener
	keepers *wire.Keepers

	mu    sync.Mutex
	found map[record.Ref]wire.JudgeReply // by lease

	again map[record.Ref]record.Millis // when to try next what could not be replayed here; Run's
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
	return &Judge{cfg: c, opener: opener, keepers: wire.KeepersOf(c.Mesh, c.Open, c.Key.ID()), found: map[record.Ref]wire.JudgeReply{}, again: map[record.Ref]record.Millis{}}, nil
}

// Register answers the other keepers.
func (j *Judge) Register(m *wire.Mux) { wire.Handle(m, wire.Judge, j.say) }

func (j *Judge) say(_ context.Context, _ wire.Caller, q wire.JudgeRequest) (wire.JudgeReply, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	r, ok := j.found[q.Lease]
	if !ok {
		return r, wire.Refuse(wire.NotFound, "judge: not decided yet")
	}
	return r, nil
}

// Run looks at the disputes in the log, over and over, until ctx ends.
func (j *Judge) Run(ctx context.Context) error {
	tick := time.NewTicker(j.cfg.Every)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		all, err := j.open(ctx)
		if err != nil {
			if ctx.Err() == nil {
				j.cfg.Log.Warn("judge: read the log", "err", err)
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

// forget drops what was found in disputes that have ended.
func (j *Judge) forget(open []dispute) {
	j.mu.Lock()
	defer j.mu.Unlock()
	ended := func(lease record.Ref) bool {
		return !slices.ContainsFunc(open, func(d dispute) bool { return d.lease == lease })
	}
	maps.DeleteFunc(j.found, func(lease record.Ref, _ wire.JudgeReply) bool { return ended(lease) })
	maps.DeleteFunc(j.again, func(lease record.Ref, _ record.Millis) bool { return ended(lease) })
}

// A dispute is one that the log has no end of.
type dispute struct {
	lease    record.Ref
	deadline record.Millis  // for the answer, or for the verdict
	answer   *record.Answer // nil while there is none
	by       record.NodeID  // who gave it
}

// disputes is how far back the log is searched: answer and verdict have a week each. What is
// older and has no end, anybody can resolve.
const disputes = 30 * 24 * 3_600_000

// open returns the disputes that have not ended, in the order of their challenges.
func (j *Judge) open(ctx context.Context) (list []dispute, err error) {
	var all []dispute
	at := map[record.Ref]int{}
	ended := map[record.Ref]bool{}
	for _, kind := range []record.EntryType{record.TypeChallenge, record.TypeAnswer, record.TypeResolve} {
		err := j.entries(ctx, wire.QueryRequest{Kind: kind, Since: record.At(j.cfg.Now()) - disputes}, func(t record.Millis, e record.Signed[record.Entry]) {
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

// entries calls each with what a keeper finds: this node's own ledger, where it is up.
func (j *Judge) entries(ctx context.Context, q wire.QueryRequest, each func(record.Millis, record.Signed[record.Entry])) error {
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

// judge does what can be done about a dispute now.
func (j *Judge) judge(ctx context.Context, d dispute) error {
	over := record.At(j.cfg.Now()) > d.deadline
	if d.answer == nil {
		if !over {
			return nil
		}
		return j.resolve(ctx, d.lease, record.Upheld, nil)
	}
	j.mu.Lock()
	mine, known := j.found[d.lease]
	j.mu.Unlock()
	if !known {
		v, err := j.look(ctx, d)
		if err == nil {
			mine, err = j.consent(d.lease, v)
		}
		if err != nil && over {
			return j.resolve(ctx, d.lease, record.Undecided, nil)
		}
		if errors.Is(err, errNotAsked) || errors.Is(err, errLater) {
			return nil
		}
		if err != nil {
			return err
		}
		j.mu.Lock()
		j.found[d.lease] = mine
		j.mu.Unlock()
	}
	all := j.agree(ctx, d.lease, mine)
	if len(all) >= int(max(j.cfg.Mesh.Quorum, 1)) {
		return j.resolve(ctx, d.lease, mine.Verdict, all)
	}
	if over {
		return j.resolve(ctx, d.lease, record.Undecided, nil)
	}
	return nil
}

func verdictOn(lease record.Ref, v record.Verdict) record.Entry {
	return record.Entry{V: 1, Kind: record.TypeResolve, Idem: sha256.Sum256(append([]byte("resolve"), lease[:]...)), Resolve: &record.Resolve{Lease: lease, Verdict: v}}
}

func (j *Judge) consent(lease record.Ref, v record.Verdict) (wire.JudgeReply, error) {
	matter, err := record.Matter(j.cfg.Mesh, verdictOn(lease, v))
	if err != nil {
		return wire.JudgeReply{}, err
	}
	a, err := record.Sign(j.cfg.Key, record.Approval{Matter: matter})
	return wire.JudgeReply{Verdict: v, Consent: a}, err
}

// agree returns the consents of those keepers that have found the same, this one's first.
func (j *Judge) agree(ctx context.Context, lease record.Ref, mine wire.JudgeReply) []record.Signed[record.Approval] {
	all := []record.Signed[record.Approval]{mine.Consent}
	for _, k := range j.cfg.Mesh.Keepers {
		id := k.Key.ID()
		if id == j.cfg.Key.ID() || len(all) >= int(j.cfg.Mesh.Quorum) {
			continue
		}
		ctx, cancel := context.WithTimeout(ctx, lookTime)
		r, err := wire.Call(ctx, j.cfg.Open, id, wire.Judge, wire.JudgeRequest{Lease: lease})
		cancel()
		if err == nil && r.Consent.By() == id && r.Consent.Value == mine.Consent.Value {
			all = append(all, r.Consent)
		}
	}
	return all
}

// resolve ends a dispute. Another keeper may have done so meanwhile.
func (j *Judge) resolve(ctx context.Context, lease record.Ref, v record.Verdict, by []record.Signed[record.Approval]) error {
	e := verdictOn(lease, v)
	e.Approvals = by
	_, err := j.cfg.Author.Append(ctx, e)
	switch {
	case err == nil:
		j.cfg.Log.Info("a dispute has ended", "lease", lease, "verdict", v, "keepers", len(by))
	case wire.Is(err, wire.Invalid):
		j.cfg.Log.Debug("judge", "lease", lease, "err", err)
		return nil
	}
	return err
}

// errLater says that what could not be replayed is not to be tried again yet: it may have taken as long
// as a replay can.
var errLater = errors.New("it could not be replayed, and will be tried again")

const retry = 3_600_000

// errNotAsked says that the job's tenant has named other keepers.
var errNotAsked = errors.New("it may not audit the job")

// look replays a challenged task. An error says that it could not yet: who has had a day to
// show its part, and does not, is wrong, be it the challenger's side with the body and the module or
// the provider with the transcript.
func (j *Judge) look(ctx context.Context, d dispute) (record.Verdict, error) {
	now := record.At(j.cfg.Now())
	if now < j.again[d.lease] {
		return 0, errLater
	}
	late := now > d.deadline-record.Judging+evidenceTimeout
	x, gateway, err := j.entered(ctx, d.lease)
	if err != nil {
		return 0, err
	}
	if !slices.Contains(j.cfg.Mesh.Judges(x.Terms), j.cfg.Key.PublicKey()) {
		return 0, errNotAsked
	}
	if err := j.work(ctx, x, gateway); err != nil {
		if late {
			j.cfg.Log.Warn("judge: the gateway does not show what was run", "lease", d.lease, "err", err)
			return record.Dismissed, nil
		}
		return 0, err
	}
	if err := j.fetchTranscript(ctx, x, *d.answer, d.by, gateway); err != nil {
		if late {
			j.cfg.Log.Warn("judge: the provider shows no transcript", "lease", d.lease, "err", err)
			return record.Upheld, nil
		}
		return 0, err
	}
	ok, found, err := x.Replay(ctx, j.cfg.Pool)
	if err != nil {
		j.again[d.lease] = record.At(j.cfg.Now()) + retry
		return 0, err
	}
	j.cfg.Log.Info("a challenged task was replayed", "job", x.Job.JobID(), "holds", ok, "last", found[len(found)-1].Detail)
	if ok {
		return record.Dismissed, nil
	}
	return record.Upheld, nil
}

// evidenceTimeout is how long each side may fail, after the answer, to show its part.
const evidenceTimeout = 24 * 3_600_000

// entered brings what the log has of a task, and who supervised it.
func (j *Judge) entered(ctx context.Context, lease record.Ref) (x *Case, gateway record.NodeID, err error) {
	x = &Case{Params: j.cfg.Mesh.Params}
	err = j.entries(ctx, wire.QueryRequest{Lease: lease, Kind: record.TypeSettle}, func(_ record.Millis, e record.Signed[record.Entry]) {
		x.Receipt, x.Job = e.Value.Settle.Receipt, e.Value.Settle.Receipt.Value.Job
	})
	if err == nil {
		err = j.entries(ctx, wire.QueryRequest{Job: x.Job, Kind: record.TypeJob}, func(_ record.Millis, e record.Signed[record.Entry]) {
			x.Terms = e.Value.Job.Value
		})
	}
	return x, x.Terms.Delegate, err
}

// work brings what was run: body and module, which the gateway serves.
func (j *Judge) work(ctx context.Context, x *Case, gateway record.NodeID) (err error) {
	if err := j.sealed(ctx, x.Terms.Body, wire.SealBody, &x.Body, gateway); err != nil {
		return fmt.Errorf("body: %w", err)
	}
	x.Module, err = j.read(ctx, x.Body.Module, maxModule, gateway)
	return err
}

// fetchTranscript brings the transcript that an answer leads to.
func (j *Judge) fetchTranscript(ctx context.Context, x *Case, a record.Answer, from ...record.NodeID) (err error) {
	var m record.Manifest
	if err := j.sealed(ctx, a.Opening, wire.SealManifest, &m, from...); err != nil {
		return fmt.Errorf("opening: %w", err)
	}
	if m.Transcript.Size == 0 {
		return errors.New("the opening has no transcript")
	}
	x.Tape, err = j.read(ctx, m.Transcript, transcript.Max, from...)
	return err
}

// sealed reads a document that was sealed to the keepers.
func (j *Judge) sealed(ctx context.Context, ref record.Ref, what string, into any, from ...record.NodeID) error {
	b, err := j.read(ctx, record.Blob{Ref: ref}, maxSealed, from...)
	if err == nil {
		b, err = j.opener.Open(b, what)
	}
	if err != nil {
		return err
	}
	return record.Decode(b, into)
}

const maxSealed = 16 << 20 // bytes

func (j *Judge) read(ctx context.Context, b record.Blob, most uint64, from ...record.NodeID) ([]byte, error) {
	return readBlob(ctx, j.cfg.Blobs, j.cfg.Key.ID(), b, most, from...)
}
