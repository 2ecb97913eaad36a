package auditor

import (
	"cmp"
	"context"
	"crypto"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
	"idlemesh/mesh/atomicfile"
	"idlemesh/mesh/wire"
	"idlemesh/mesh/wire/author"
)

// WitnessConfig configures a Witness.
type WitnessConfig struct {
	// These fields are required. Key signs cosignatures, Mesh lists the keepers, Open connects to them, Author writes
	// fork evidence to the ledger, and File stores the last cosigned tree head.
	Key    crypto.Signer
	Mesh   record.Signed[record.Mesh]
	Open   wire.Opener
	Author *author.Author
	File   string

	// Every is the interval at which the keepers are polled. Zero means 1 s.
	Every time.Duration
	// Now supplies the timestamps of cosignatures. Nil means time.Now.
	Now func() time.Time
	// Log receives events. Nil means slog.Default().
	Log *slog.Logger
}

// A Verdict is the result of checking a keeper's tree head.
type Verdict uint8

// Verdicts.
const (
	// Cosigned means that the head is consistent with the last cosigned head.
	Cosigned Verdict = iota + 1
	// Behind means that the head is older than the last cosigned head: the keeper is lagging or has rolled back.
	Behind
	// Refused means that the head is inconsistent, but there is no signed proof of a fork.
	Refused
	// Forked means that the keeper signed two conflicting logs. The evidence has been written to the ledger.
	Forked
)

var verdicts = [...]string{Cosigned: "cosigned", Behind: "behind", Refused: "refused", Forked: "forked"}

// String returns the verdict's name.
func (v Verdict) String() string {
	if v == 0 || int(v) >= len(verdicts) {
		return "unknown"
	}
	return verdicts[v]
}

// A Witness prevents split-view attacks. It cosigns a tree head, from any keeper, only if the head is consistent with
// the last one it cosigned, so all clients that require its cosignature see the same log. Conflicting heads are
// written to the ledger as evidence. A Witness is not safe for concurrent use.
type Witness struct {
	cfg    WitnessConfig
	last   tree.Head // last cosigned head; written to disk before it is signed
	logged map[record.NodeID]Verdict
}

// OpenWitness returns a witness that resumes from the tree head stored in c.File.
func OpenWitness(c WitnessConfig) (*Witness, error) {
	c.Every = cmp.Or(c.Every, time.Second)
	c.Log = cmp.Or(c.Log, slog.Default())
	if c.Now == nil {
		c.Now = time.Now
	}
	w := &Witness{cfg: c, logged: map[record.NodeID]Verdict{}}
	b, err := os.ReadFile(c.File)
	if errors.Is(err, fs.ErrNotExist) {
		return w, nil // trust on first use: the first head is accepted without a consistency proof
	}
	if err == nil {
		w.last, err = tree.Open(string(b), w.mesh())
	}
	if err != nil {
		return nil, fmt.Errorf("open witness: %s: %w; move the file away to trust the ledger's current head",
			c.File, err)
	}
	return w, nil
}

// mesh returns the mesh with the members now in force.
func (w *Witness) mesh() record.Signed[record.Mesh] {
	m := w.cfg.Mesh
	m.Value = wire.Current(w.cfg.Open, m.Value)
	return m
}

// Run polls every keeper until ctx is cancelled.
func (w *Witness) Run(ctx context.Context) error {
	tick := time.NewTicker(w.cfg.Every)
	defer tick.Stop()
	for {
		for _, k := range w.mesh().Value.Keepers {
			v, err := w.Check(ctx, k.Key.ID())
			w.logChange(k.Key.ID(), v, err)
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return nil
		}
	}
}

// logChange logs the verdict on a keeper when that verdict changes. An unreachable keeper is not logged, because
// monitoring its availability is its operator's job.
func (w *Witness) logChange(keeper record.NodeID, v Verdict, err error) {
	switch {
	case v == 0 || v == w.logged[keeper]:
		return
	case v == Cosigned:
		w.cfg.Log.Info("witness: cosigning tree heads", "keeper", keeper.Short())
	default:
		w.cfg.Log.Warn("witness: refusing to cosign", "keeper", keeper.Short(), "why", v, "err", err)
	}
	w.logged[keeper] = v
}

// keeperTimeout bounds all RPCs of one check of a keeper.
const keeperTimeout = 10 * time.Second

// Check verifies a keeper's latest tree head, and either cosigns it or reports a fork. The verdict is zero if the
// keeper did not respond.
func (w *Witness) Check(ctx context.Context, keeper record.NodeID) (Verdict, error) {
	ctx, cancel := context.WithTimeout(ctx, keeperTimeout)
	defer cancel()
	head, err := w.head(ctx, keeper, 0)
	if err != nil {
		return 0, err
	}
	switch {
	case head.Size < w.last.Size:
		return Behind, nil
	case w.last.Note == "", head.Size == w.last.Size && head.Root == w.last.Root:
		return w.cosign(ctx, head)
	case head.Size == w.last.Size:
		return w.reportFork(ctx, head)
	}
	path, err := wire.Call(ctx, w.cfg.Open, keeper, wire.Consistency,
		wire.ConsistencyRequest{Older: w.last.Size, Newer: head.Size})
	if err != nil {
		return 0, err
	}
	if tree.CheckConsistency(w.last, head, path.Path) == nil {
		return w.cosign(ctx, head)
	}
	// The keeper's log has diverged. Get its signed head at the size of our last head, to use as evidence.
	then, err := w.head(ctx, keeper, w.last.Size)
	if err != nil {
		return Refused, err
	}
	return w.reportFork(ctx, then)
}

// head fetches and verifies a keeper's tree head at the given size. Zero means the latest.
func (w *Witness) head(ctx context.Context, keeper record.NodeID, size uint64) (tree.Head, error) {
	rep, err := wire.Call(ctx, w.cfg.Open, keeper, wire.Head, wire.HeadRequest{Size: size})
	if err != nil {
		return tree.Head{}, err
	}
	head, err := tree.Open(rep.Note, w.mesh())
	if err == nil && size > 0 && head.Size != size {
		err = fmt.Errorf("%w: got size %d, want %d", tree.ErrHead, head.Size, size)
	}
	return head, err
}

// The cosign method stores the head on disk and then sends the cosignature to every keeper. Storing it first ensures
// that a crash cannot make the witness forget a head that it has signed.
func (w *Witness) cosign(ctx context.Context, head tree.Head) (Verdict, error) {
	if head.Size > w.last.Size || w.last.Note == "" {
		if err := atomicfile.WriteFile(w.cfg.File, []byte(head.Note)); err != nil {
			return 0, fmt.Errorf("store the last tree head: %w", err)
		}
		w.last = head
	}
	signed, err := tree.Cosign(w.cfg.Key, head, w.cfg.Now())
	if err != nil {
		return 0, err
	}
	var errs []error
	for _, k := range w.mesh().Value.Keepers {
		_, err := wire.Call(ctx, w.cfg.Open, k.Key.ID(), wire.Cosign, wire.CosignRequest{Note: signed.Note})
		errs = append(errs, err)
	}
	return Cosigned, errors.Join(errs...)
}

// reportFork writes fork evidence against the keepers that signed both the given tree head and the last cosigned one.
func (w *Witness) reportFork(ctx context.Context, head tree.Head) (Verdict, error) {
	all, err := tree.Forks(w.last.Note, head.Note, w.mesh())
	if err != nil {
		return Refused, err // the heads are consistent, or no keeper signed both
	}
	for _, e := range all {
		body, err := record.Encode(e)
		if err != nil {
			return 0, err
		}
		_, err = w.cfg.Author.Append(ctx, record.Entry{
			Kind: record.TypeEvidence, Idem: sha256.Sum256(body), Evidence: &e,
		})
		if wire.Is(err, wire.Unavailable) || ctx.Err() != nil {
			return 0, err // the next check will detect the fork again
		}
		if err != nil { // for example, the ledger already has evidence of this fork
			return Forked, err
		}
	}
	return Forked, nil
}
