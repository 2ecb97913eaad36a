// Package keeper implements the RPCs of a keeper, which is a replica of the ledger. A keeper appends entries, signs
// tree heads, and serves queries and proofs. It forwards appends to the leader. A Keeper is safe for concurrent use.
package keeper

import (
	"context"
	"crypto"
	"errors"
	"fmt"
	"io/fs"
	"sync/atomic"

	"idlemesh/ledger"
	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
	"idlemesh/mesh/wire"
)

// A Keeper serves one replica of the ledger. It is safe for concurrent use.
type Keeper struct {
	cfg    Config
	ledger *ledger.Ledger
	commit *ledger.Committer
	quorum *replaceableQuorum // the same value as cfg.Quorum

	cosigned cosigned
	copies   copyList
	refusal  atomic.Pointer[wire.Error] // set by Suspend
}

// Config configures a Keeper.
type Config struct {
	// ID identifies this keeper, and Open connects to the other keepers. Both are required if Quorum is set.
	ID   record.NodeID
	Open wire.Opener
	// Key signs fork evidence for Mesh. Nil means that none is issued.
	Key  crypto.Signer
	Mesh record.Signed[record.Mesh]
	// Quorum replicates and signs the log together with the other keepers. Nil means that this is the only keeper.
	Quorum Quorum
}

// New returns a Keeper that serves the given ledger.
func New(l *ledger.Ledger, c Config) *Keeper {
	if c.Quorum == nil {
		c.Quorum = soloQuorum{l, c.ID}
	}
	first, q := c.Quorum, new(replaceableQuorum)
	q.current.Store(&first)
	c.Quorum = q
	k := &Keeper{cfg: c, ledger: l, commit: ledger.NewCommitter(q, 0), quorum: q}
	k.copies.byNode = map[record.NodeID]reportedCopy{}
	return k
}

// Register registers the keeper's RPC handlers on m.
func (k *Keeper) Register(m *wire.Mux) {
	wire.Handle(m, wire.Append, k.append)
	wire.Handle(m, wire.Head, k.head)
	wire.Handle(m, wire.Prove, k.prove)
	wire.Handle(m, wire.Balance, k.balance)
	wire.Handle(m, wire.Facts, k.facts)
	wire.Handle(m, wire.Admission, k.admitted)
	wire.Handle(m, wire.Parties, k.parties)
	wire.HandleStream(m, wire.Query, k.query)
	wire.HandleStream(m, wire.Follow, k.follow)
	wire.Handle(m, wire.Cosign, k.cosign)
	wire.Handle(m, wire.Consistency, k.consistency)
	wire.Handle(m, wire.Tile, k.tile)
	wire.Handle(m, wire.Backup, k.backup)
	wire.HandleStream(m, wire.Archive, k.archive)
	wire.Handle(m, wire.CopyHead, k.copyHead)
	wire.HandleStream(m, wire.Copies, k.listCopies)
	wire.HandleStream(m, wire.CopyHolders, k.listCopyHolders)
}

// Suspend makes the keeper refuse all appends and current reads from now on, because another node has its key.
func (k *Keeper) Suspend(why string) { k.refusal.Store(wire.Refuse(wire.Unavailable, why)) }

// Size returns the number of entries in the log.
func (k *Keeper) Size() uint64 { return k.ledger.UnsignedHead().Size }

// Time returns the ledger timestamp of the newest entry.
func (k *Keeper) Time() record.Millis { return k.ledger.Time() }

// maxEntries is the maximum number of entries in one request. It limits how much verification work an untrusted peer
// can cause.
const maxEntries = 1024

func (k *Keeper) append(ctx context.Context, _ wire.Caller, q wire.AppendRequest) (wire.Appended, error) {
	if err := k.refusal.Load(); err != nil {
		return wire.Appended{}, err
	}
	if len(q.Entries) > maxEntries {
		return wire.Appended{}, wire.Refuse(wire.Invalid,
			fmt.Sprintf("append: the request has %d entries, the limit is %d", len(q.Entries), maxEntries))
	}
	rep, err := k.order(ctx, q)
	if err != nil {
		return wire.Appended{}, toWireError(err, wire.Internal)
	}
	return rep, nil
}

// commitLocal appends entries to the local ledger, and must be called on the leader.
func (k *Keeper) commitLocal(ctx context.Context, q wire.AppendRequest) (wire.Appended, error) {
	outs, err := k.commit.Append(ctx, q.Entries)
	if err != nil {
		return wire.Appended{}, err
	}
	head := k.ledger.UnsignedHead()
	rep := wire.Appended{Results: make([]wire.AppendResult, len(outs)), Size: head.Size, Root: head.Root}
	for i, o := range outs {
		r := wire.AppendResult{Index: o.Index, Time: o.Time, Known: o.Known}
		if o.Err != nil {
			r.Err = toWireError(o.Err, wire.Invalid)
			if seq, ok := errors.AsType[*ledger.SequenceError](o.Err); ok {
				r.Want = &seq.Want
			}
		}
		rep.Results[i] = r
	}
	return rep, nil
}

// toWireError maps a ledger error to a wire error code. Unrecognized errors get the fallback code. Callers treat the
// code Invalid as a final rejection of their entry, so it is used for rule violations but never for storage failures.
func toWireError(err error, fallback wire.Code) *wire.Error {
	var (
		overdraft *account.OverdraftError
		wireErr   *wire.Error // already converted by the leader
	)
	code, next := fallback, ""
	switch {
	case errors.As(err, &wireErr):
		return wireErr
	case errors.As(err, &overdraft), errors.Is(err, account.ErrAllowance):
		code, next = wire.Funds, "meshctl account show"
	case errors.Is(err, account.ErrCap):
		code, next = wire.Funds, "deposit the rest tomorrow (UTC), or have a quorum of keepers approve it: --approve"
	case errors.Is(err, ledger.ErrConflict):
		next = "meshctl ledger query --reverse"
	case errors.Is(err, account.ErrAuthor):
		code = wire.Denied
	case errors.Is(err, account.ErrUnknown), errors.Is(err, ledger.ErrNotFound):
		code = wire.NotFound
	case errors.Is(err, record.ErrSignature), errors.Is(err, record.ErrNotCanonical):
		code = wire.Unverified
	case errors.Is(err, fs.ErrExist):
		code, next = wire.Invalid, "choose a directory that does not exist"
	case errors.Is(err, ledger.ErrUnordered): // The cause may be the leader's full disk, and then another takes over.
		code, next = wire.Unavailable, "meshctl mesh keeper list"
	case errors.Is(err, ledger.ErrFull):
		code, next = wire.Funds, "free disk space on the keeper"
	case errors.Is(err, ledger.ErrCorrupt):
		code, next = wire.Internal, "meshctl ledger verify"
	case errors.Is(err, ledger.ErrArchive):
		code = wire.Unavailable
	case errors.Is(err, ledger.ErrReplaced), errors.Is(err, ledger.ErrClosed), errors.Is(err, context.Canceled),
		errors.Is(err, context.DeadlineExceeded):
		code = wire.Unavailable
	}
	return &wire.Error{Code: code, Text: err.Error(), Next: next}
}

func (k *Keeper) head(ctx context.Context, _ wire.Caller, q wire.HeadRequest) (wire.HeadReply, error) {
	if err := k.catchUpTo(ctx, q.Size); err != nil {
		return wire.HeadReply{}, err
	}
	if q.Size > 0 {
		h, err := k.cfg.Quorum.HeadAt(ctx, q.Size)
		if err != nil {
			return wire.HeadReply{}, toWireError(err, wire.Internal)
		}
		return wire.HeadReply{Size: h.Size, Root: h.Root, Note: h.Note}, nil
	}
	h := k.cfg.Quorum.Head(ctx)
	return wire.HeadReply{Size: h.Size, Root: h.Root, Note: h.Note}, nil
}

func (k *Keeper) consistency(
	ctx context.Context, _ wire.Caller, q wire.ConsistencyRequest,
) (wire.ConsistencyReply, error) {
	if err := k.catchUpTo(ctx, q.Newer); err != nil {
		return wire.ConsistencyReply{}, err
	}
	path, err := k.ledger.Consistency(q.Older, q.Newer)
	if err != nil {
		return wire.ConsistencyReply{}, toWireError(err, wire.Internal)
	}
	return wire.ConsistencyReply{Path: path}, nil
}

// maxTile is the largest tile that fits in a reply, in bytes.
const maxTile = 4<<20 - 1024

func (k *Keeper) tile(_ context.Context, _ wire.Caller, q wire.TileRequest) (rep wire.TileReply, err error) {
	if q.Entries {
		rep.Data, err = k.ledger.Bundle(q.Index, int(q.Width))
	} else {
		rep.Data, err = k.ledger.Tile(int(q.Level), q.Index, int(q.Width))
	}
	if err != nil {
		return rep, toWireError(err, wire.Internal)
	}
	if len(rep.Data) > maxTile {
		return wire.TileReply{}, wire.Refuse(wire.Invalid,
			fmt.Sprintf("bundle %d has %d bytes, too many for one reply; query its entries instead",
				q.Index, len(rep.Data)))
	}
	return rep, nil
}

func (k *Keeper) prove(ctx context.Context, _ wire.Caller, q wire.ProveRequest) (wire.ProveReply, error) {
	if err := k.catchUpTo(ctx, q.Index+1); err != nil {
		return wire.ProveReply{}, err
	}
	if q.COSE {
		return k.receipt(q.Index)
	}
	p, err := k.proof(ctx, q.Index)
	if err != nil {
		return wire.ProveReply{}, toWireError(err, wire.Internal)
	}
	text, err := p.MarshalText()
	return wire.ProveReply{Proof: string(text)}, err
}

// receipt returns an inclusion proof as a COSE Receipt signed by this keeper alone.
func (k *Keeper) receipt(index uint64) (wire.ProveReply, error) {
	b, err := k.ledger.Receipt(index)
	if errors.Is(err, tree.ErrNeedsQuorum) {
		return wire.ProveReply{}, &wire.Error{
			Code: wire.Invalid, Text: err.Error(), Next: "meshctl ledger prove INDEX --out proof.tlog",
		}
	}
	if err != nil {
		return wire.ProveReply{}, toWireError(err, wire.Internal)
	}
	return wire.ProveReply{Receipt: b}, nil
}

func (k *Keeper) balance(ctx context.Context, _ wire.Caller, q wire.BalanceRequest) (wire.BalanceReply, error) {
	if err := k.catchUpTo(ctx, q.At); err != nil {
		return wire.BalanceReply{}, err
	}
	of, err := k.ledger.AccountOf(q.Of)
	if err != nil {
		return wire.BalanceReply{}, toWireError(err, wire.Internal)
	}
	rep := wire.BalanceReply{Account: of}
	accounts, err := k.ledger.Accounts(of, q.At)
	if err != nil {
		return rep, toWireError(err, wire.Internal)
	}
	for _, a := range accounts {
		b := a.Balance
		switch a.ID.Kind {
		case account.Tenant:
			rep.Free = b.Free()
		case account.Provider:
			rep.Earned = b.Free()
		case account.Holdback:
			rep.Held = b.Free()
		case account.Stake:
			rep.Staked = b.Free()
		}
		rep.Pending += b.DebitsPending
		rep.Accounts = append(rep.Accounts, wire.Account{
			Account: a.ID.String(), Debit: b.DebitsPosted, Credit: b.CreditsPosted, Bound: b.DebitsPending,
		})
	}
	return rep, nil
}

func (k *Keeper) query(ctx context.Context, c wire.Caller, q wire.QueryRequest, send func(wire.Row) error) error {
	sel := ledger.Query{Account: q.Account, Author: q.Author, Node: q.Node, Job: q.Job, Lease: q.Lease,
		Hash: q.Hash, Kind: q.Kind,
		Since: q.Since, Until: q.Until, From: q.From, Limit: int(q.Limit), Reverse: q.Reverse,
		Size: q.Size, Whole: q.Whole}
	if err := k.catchUpTo(ctx, q.Size); err != nil {
		return err
	}
	rows := k.ledger.Query(ctx, sel)
	if q.Follow {
		rows = k.whileMember(c, k.ledger.Follow(ctx, sel))
	}
	for row, err := range rows {
		if err != nil {
			return toWireError(err, wire.Internal)
		}
		if err := send(viewRow(row)); err != nil {
			return err
		}
	}
	return nil
}

func viewRow(row ledger.Row) wire.Row {
	r := wire.Row{Index: row.Index, Time: row.Time, Entry: row.Entry, Job: row.Job, Pays: row.Role&account.Payer != 0}
	for _, m := range row.Moves {
		r.Moves = append(r.Moves, move(m))
	}
	return r
}

// The move function converts one account's balance change to its wire format.
func move(m account.Changed) wire.Move {
	return wire.Move{Account: m.Account.String(), Debit: m.After.DebitsPosted - m.Before.DebitsPosted,
		Credit: m.After.CreditsPosted - m.Before.CreditsPosted, Balance: m.After.Free()}
}

func (k *Keeper) follow(ctx context.Context, c wire.Caller, q wire.FollowRequest, send func(wire.Leaf) error) error {
	for row, err := range k.whileMember(c, k.ledger.Follow(ctx, ledger.Query{From: q.From})) {
		if err != nil {
			return toWireError(err, wire.Internal)
		}
		if err := send(wire.Leaf{Index: row.Index, Raw: row.Leaf}); err != nil {
			return err
		}
	}
	return nil
}
