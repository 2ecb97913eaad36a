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
	"idlemesh/mesh/author"
	"idlemesh/mesh/durable"
	"idlemesh/mesh/wire"
)

// WitnessConfig says whom a witness watches, and as who.
type WitnessConfig struct {
	// Required. Key is what it cosigns with, Mesh names the keepers, Open reaches them,
	// Author writes evidence, and File keeps the last head that was cosigned.
	Key    crypto.Signer
	Mesh   record.Signed[record.Mesh]
	Open   wire.Opener
	Author *author.Author
	File   string

	// Every is how long it waits between two looks. Zero means 1 s.
	Every time.Duration
	// Now stamps cosignatures. Nil means time.Now.
	Now func() time.Time
	// Log receives events. Nil means slog.Default().
	Log *slog.Logger
}

// A Verdict says what became of a keeper's head.
type Verdict uint8

// Verdicts.
const (
	// Cosigned means that the head leads on from the last one.
	Cosigned Verdict = iota + 1
	// Behind means that it is older: the keeper is late, or has rolled back.
	Behind
	// Refused means that it does not lead on, and the keeper signs nothing to prove it by.
	Refused
	// Forked means that the keeper has signed two logs, and that the evidence is written.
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

// A Witness cosigns only heads that lead on from the last one it cosigned, whichever keeper
// shows them, so a keeper cannot tell two parties two stories: who demands the witness's
// cosignature gets one of them. Heads that contradict each other become evidence in the log.
// It is used by one goroutine at a time.
type Witness struct {
	cfg  WitnessConfig
	last tree.Head // on disk before it is cosigned
	told map[record.NodeID]Verdict
}

// OpenWitness returns a witness that goes on from the head in its file.
func OpenWitness(c WitnessConfig) (*Witness, error) {
	c.Every = cmp.Or(c.Every, time.Second)
	c.Log = cmp.Or(c.Log, slog.Default())
	if c.Now == nil {
		c.Now = time.Now
	}
	w := &Witness{cfg: c, told: map[record.NodeID]Verdict{}}
	b, err := os.ReadFile(c.File)
	if errors.Is(err, fs.ErrNotExist) {
		return w, nil // the first head is taken as it is
	}
	if err == nil {
		w.last, err = tree.Open(string(b), c.Mesh)
	}
	if err != nil {
		return nil, fmt.Errorf("open witness: %s: %w", c.File, err)
	}
	return w, nil
}

// Run looks at every keeper, over and over, until ctx ends.
func (w *Witness) Run(ctx context.Context) error {
	tick := time.NewTicker(w.cfg.Every)
	defer tick.Stop()
	for {
		for _, k := range w.cfg.Mesh.Value.Keepers {
			v, err := w.Look(ctx, k.Key.ID())
			w.tell(k.Key.ID(), v, err)
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return nil
		}
	}
}

// tell logs what has changed. A keeper that does not answer is news for its operator.
func (w *Witness) tell(keeper record.NodeID, v Verdict, err error) {
	switch {
	case v == 0 || v == w.told[keeper]:
		return
	case v == Cosigned:
		w.cfg.Log.Info("witness: cosigns", "keeper", keeper.Short())
	default:
		w.cfg.Log.Warn("witness: does not cosign", "keeper", keeper.Short(), "why", v, "err", err)
	}
	w.told[keeper] = v
}

// lookTime is what a keeper has for all its answers.
const lookTime = 10 * time.Second

// Look judges the newest head of one keeper, and cosigns it or brings evidence. There is
// no verdict where the keeper did not answer.
func (w *Witness) Look(ctx context.Context, keeper record.NodeID) (Verdict, error) {
	ctx, cancel := context.WithTimeout(ctx, lookTime)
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
		return w.accuse(ctx, head)
	}
	path, err := wire.Call(ctx, w.cfg.Open, keeper, wire.Consistency, wire.ConsistencyRequest{Older: w.last.Size, Newer: head.Size})
	if err != nil {
		return 0, err
	}
	if tree.CheckConsistency(w.last, head, path.Path) == nil {
		return w.cosign(ctx, head)
	}
	// It goes on from another log: what was its head where ours was?
	then, err := w.head(ctx, keeper, w.last.Size)
	if err != nil {
		return Refused, err
	}
	return w.accuse(ctx, then)
}

// head asks for a keeper's head, of now or of an older size, and verifies it.
func (w *Witness) head(ctx context.Context, keeper record.NodeID, size uint64) (tree.Head, error) {
	rep, err := wire.Call(ctx, w.cfg.Open, keeper, wire.Head, wire.HeadRequest{Size: size})
	if err != nil {
		return tree.Head{}, err
	}
	head, err := tree.Open(rep.Note, w.cfg.Mesh)
	if err == nil && size > 0 && head.Size != size {
		err = fmt.Errorf("%w: of %d entries where %d were asked for", tree.ErrHead, head.Size, size)
	}
	return head, err
}

// cosign keeps the head, then tells every keeper: none can have the cosignature of a head
// that this witness may forget.
func (w *Witness) cosign(ctx context.Context, head tree.Head) (Verdict, error) {
	if head.Size > w.last.Size || w.last.Note == "" {
		if err := durable.WriteFile(w.cfg.File, []byte(head.Note)); err != nil {
			return 0, fmt.Errorf("keep the last head: %w", err)
		}
		w.last = head
	}
	signed, err := tree.Cosign(w.cfg.Key, head, w.cfg.Now())
	if err != nil {
		return 0, err
	}
	var errs []error
	for _, k := range w.cfg.Mesh.Value.Keepers {
		_, err := wire.Call(ctx, w.cfg.Open, k.Key.ID(), wire.Cosign, wire.CosignRequest{Note: signed.Note})
		errs = append(errs, err)
	}
	return Cosigned, errors.Join(errs...)
}

// accuse writes the evidence that a head and the last one are against who signed both.
func (w *Witness) accuse(ctx context.Context, head tree.Head) (Verdict, error) {
	all, err := tree.Forks(w.last.Note, head.Note, w.cfg.Mesh)
	if err != nil {
		return Refused, err // they agree, or nobody signed both
	}
	for _, e := range all {
		body, err := record.Encode(e)
		if err != nil {
			return 0, err
		}
		_, err = w.cfg.Author.Append(ctx, record.Entry{Kind: record.TypeEvidence, Idem: sha256.Sum256(body), Evidence: &e})
		if wire.Is(err, wire.Unavailable) || ctx.Err() != nil {
			return 0, err // the next look finds it again
		}
		if err != nil { // such as that the keeper was convicted of it before
			return Forked, err
		}
	}
	return Forked, nil
}
