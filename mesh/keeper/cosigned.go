package keeper

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"sync"

	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
	"idlemesh/mesh/wire"
)

// The cosigned type holds the most recent tree heads that witnesses have cosigned, oldest first.
type cosigned struct {
	mu    sync.Mutex
	heads []cosignedHead
}

type cosignedHead struct {
	head      tree.Head
	witnesses int // number of witnesses that cosigned the head
}

// maxCosigned is how many cosigned tree heads are kept. Witnesses poll up to a second apart, so they sign different
// heads while the log grows. Keeping a second's worth of heads lets a late witness add its signature to an older one.
const maxCosigned = 16

// cosign stores a witness's cosignature, provided that the head matches this keeper's log.
func (k *Keeper) cosign(ctx context.Context, _ wire.Caller, q wire.CosignRequest) (ok wire.Ack, err error) {
	mesh := k.ledger.Mesh()
	head, err := tree.Open(q.Note, mesh)
	if err != nil {
		return ok, wire.Refuse(wire.Unverified, err.Error())
	}
	if len(tree.Witnesses(head, mesh.Value)) == 0 {
		return ok, wire.Refuse(wire.Denied, "cosign: none of the mesh's witnesses has cosigned this tree head")
	}
	own, err := k.ledger.HeadAt(head.Size)
	if err != nil {
		return ok, toWireError(err, wire.Internal)
	}
	if own.Root != head.Root {
		err := k.reportFork(ctx, head)
		return ok, wire.Refuse(wire.Invalid,
			fmt.Sprintf("cosign: the log has a different root at size %d; evidence: %v", head.Size, err))
	}
	return ok, k.cosigned.add(head, mesh)
}

// add merges a head's signatures with those already stored for the same size.
func (c *cosigned) add(head tree.Head, mesh record.Signed[record.Mesh]) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	notes := []string{head.Note}
	at, there := slices.BinarySearchFunc(c.heads, head.Size, func(s cosignedHead, size uint64) int {
		return cmp.Compare(s.head.Size, size)
	})
	if there {
		notes = []string{c.heads[at].head.Note, head.Note}
	}
	all, err := tree.Gather(mesh, notes...)
	if err != nil {
		return err
	}
	if !there {
		c.heads = slices.Insert(c.heads, at, cosignedHead{})
	}
	c.heads[at] = cosignedHead{all, len(tree.Witnesses(all, mesh.Value))}
	if len(c.heads) > maxCosigned {
		c.heads = c.heads[1:]
	}
	return nil
}

// The best method returns the tree head with the most cosignatures, among the heads that include the given log index.
// Ties go to the newest head.
func (c *cosigned) best(index uint64) (head tree.Head, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	most := 1
	for _, s := range c.heads {
		if s.head.Size > index && s.witnesses >= most {
			head, most, ok = s.head, s.witnesses, true
		}
	}
	return head, ok
}

// The proof method returns an inclusion proof for a log entry. The proof is against a cosigned tree head if there is
// one, and otherwise against the latest head.
func (k *Keeper) proof(ctx context.Context, index uint64) (tree.Proof, error) {
	if head, ok := k.cosigned.best(index); ok {
		return k.ledger.ProveUnder(head, index)
	}
	return k.cfg.Quorum.Prove(ctx, index)
}

// reportFork handles a tree head that conflicts with this keeper's log. Any keeper that signed both versions of the
// log has equivocated, so reportFork writes the evidence to the ledger.
func (k *Keeper) reportFork(ctx context.Context, head tree.Head) error {
	own, err := k.cfg.Quorum.HeadAt(ctx, head.Size)
	if err != nil {
		return err // without a quorum-signed head of our own log, there is no evidence of a fork
	}
	all, err := tree.Forks(own.Note, head.Note, k.ledger.Mesh())
	if err != nil {
		return err
	}
	for _, e := range all {
		if err := k.catchUp(ctx); err != nil { // The sequence number must follow that of the previous evidence.
			return err
		}
		seq, err := k.ledger.NextSeq(k.cfg.ID, record.Ref{})
		if err != nil {
			return err
		}
		body, err := record.Encode(e)
		if err != nil {
			return err
		}
		s, err := record.Sign(k.cfg.Key, record.Entry{
			V: 1, Kind: record.TypeEvidence, Seq: seq, Idem: sha256.Sum256(body), Evidence: &e,
		})
		if err != nil {
			return err
		}
		if _, err := k.order(ctx, wire.AppendRequest{Entries: []record.Raw{s.Raw()}}); err != nil {
			return err
		}
	}
	return nil
}
