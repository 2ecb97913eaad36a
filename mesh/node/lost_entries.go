package node

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"idlemesh/ledger"
	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
	"idlemesh/mesh/atomicfile"
	"idlemesh/mesh/internal/forks"
	"idlemesh/mesh/wire"
)

// A keeper stores the histories of a team's losing forks for the operator, and repeats their removals.

const (
	// lostDir has a ledger.Copy of each history, in a directory with a number.
	lostDir = "lost"
	// firstLostName is the file, in such a directory, with the index of the first entry that the ledger lacks.
	firstLostName = "first"
	// maxLost limits the stored histories. A node keeps offering one that does not fit.
	maxLost = 64
	// reportTimeout keeps a node that stalls from holding up the reports of others.
	reportTimeout = 30 * time.Minute
)

// keepSetAside handles the ReportSetAside RPC.
func (n *Node) keepSetAside(ctx context.Context, c wire.Caller, q wire.SetAside) (none wire.Ack, _ error) {
	n.keepingLost.Lock()
	defer n.keepingLost.Unlock()
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	set := n.view.Forks()
	fork, head, hasQuorum := set.SignerOf(q.Head)
	isSigned := hasQuorum
	if !hasQuorum {
		head, isSigned = n.openOwnHead(c.ID, q.Head, set)
	}
	if !isSigned || !set.HasRestoration() {
		return none, wire.Refuse(wire.Unverified, "no known fork of the team has signed the history's tree head")
	}
	if own, err := n.ledger.HeadAt(head.Size); err == nil && own.Root == head.Root {
		return none, nil
	}
	dir, err := n.storeLost(ctx, c.ID, q, head)
	if err != nil {
		return none, err
	}
	first, err := n.firstLost(ctx, dir, head.Size)
	if err == nil {
		err = atomicfile.WriteFile(filepath.Join(dir, firstLostName), []byte(strconv.FormatUint(first, 10)))
	}
	if err != nil || !hasQuorum || n.isReplaced(c.ID, fork) {
		return none, err
	}
	return none, n.repeatRemovals(ctx, dir, first, set.ValidSize(fork, head.Size))
}

// openOwnHead verifies a tree head that one of a fork's keepers has signed alone, because a stopped ledger lacks the
// others' signatures. That is enough to show its entries to the operator, but not to repeat a removal.
func (n *Node) openOwnHead(keeper record.NodeID, note string, set forks.Set) (tree.Head, bool) {
	alone := n.mesh
	alone.Value = alone.Value.File()
	alone.Value.Quorum = 1
	alone.Value.Keepers = slices.DeleteFunc(slices.Concat(set.FormerKeepers(), n.current().Keepers),
		func(k record.Member) bool { return k.Key.ID() != keeper })
	head, err := tree.Open(note, alone)
	head.Note = "" // Readers would reject the signature, but accept an unsigned head as that of a stopped ledger.
	return head, err == nil
}

// storeLost adds a node's history to the stored one that it continues, or stores it anew.
func (n *Node) storeLost(ctx context.Context, from record.NodeID, q wire.SetAside, head tree.Head) (string, error) {
	for i := 1; i <= maxLost; i++ {
		dir := filepath.Join(n.cfg.Dir, lostDir, strconv.Itoa(i))
		stored, err := ledger.OpenCopy(dir)
		if err != nil {
			return "", err
		}
		q.From = stored.Size()
		err = stored.Extend(head, rawLeaves(wire.Stream(ctx, n.endpoint, from, wire.ReadSetAside, q)))
		if err = errors.Join(err, stored.Close()); q.From == 0 || !errors.Is(err, ledger.ErrDiverged) {
			return dir, err
		}
	}
	return "", &wire.Error{Code: wire.Funds, Text: fmt.Sprintf("the keeper already stores %d lost histories", maxLost),
		Next: "have an operator read and delete those that meshctl mesh status lists"}
}

// firstLost returns the index at which a stored history parts from the ledger.
func (n *Node) firstLost(ctx context.Context, dir string, size uint64) (uint64, error) {
	for lost, err := range ledger.ReadCopy(dir, size) {
		if err = errors.Join(err, ctx.Err()); err != nil {
			return 0, err
		}
		if own, err := n.ledger.Entry(lost.Index); err != nil || !bytes.Equal(own.Leaf, lost.Leaf) {
			return lost.Index, nil
		}
	}
	return size, nil
}

// isReplaced reports whether a node is one that a restoration has replaced in a fork, or has the same owner. It may be
// stolen, and a removal cannot be undone, so its word alone removes nobody.
func (n *Node) isReplaced(node record.NodeID, f forks.Fork) bool {
	_, owner, hasOwner := admissions{n.ledger}.Admission(node)
	m := n.current()
	if _, isKeeper := m.Keeper(node); isKeeper || m.IsOperator(owner) {
		return false
	}
	return !hasOwner || forks.WasMint(owner, f.Mesh.Value)
}

// repeatRemovals repeats the removals of members, nodes and invitations among some entries of a stored history.
func (n *Node) repeatRemovals(ctx context.Context, dir string, first, end uint64) error {
	if err := n.repeatDismissals(ctx); err != nil { // An operator cannot be removed.
		return err
	}
	for row, err := range ledger.ReadCopy(dir, end) {
		if err == nil && row.Index >= first {
			err = n.repeatRemoval(ctx, row.Entry)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (n *Node) repeatRemoval(ctx context.Context, raw record.Raw) error {
	lost, err := record.OpenEntry(raw)
	if err != nil {
		return err
	}
	v := lost.Value
	if v.InvitationEnd == nil && (v.Directive == nil || v.Directive.Action != record.RemoveMember) {
		return nil
	}
	if !n.canRepeat() {
		return wire.Refuse(wire.Denied, "no operator owns this keeper, so it cannot repeat a removal")
	}
	_, err = n.owner.Append(ctx,
		record.Entry{Kind: v.Kind, Idem: lost.Ref(), Directive: v.Directive, InvitationEnd: v.InvitationEnd})
	// The ledger's rules reject a removal that is done already or cannot be done. Any other failure must be retried.
	if wire.Is(err, wire.Invalid) || wire.Is(err, wire.NotFound) {
		return nil
	}
	return err
}

// splitProblems reports each stored history until the operator deletes it.
func (n *Node) splitProblems() (all []wire.Problem) {
	dirs, _ := os.ReadDir(filepath.Join(n.cfg.Dir, lostDir))
	for _, entry := range dirs {
		dir := filepath.Join(n.cfg.Dir, lostDir, entry.Name())
		text, _ := os.ReadFile(filepath.Join(dir, firstLostName))
		first, errFirst := strconv.ParseUint(string(text), 10, 64)
		head, errHead := ledger.CopyHead(dir)
		if errFirst == nil && errHead == nil {
			all = append(all, wire.Problem{Kind: wire.ProblemSplit, Detail: fmt.Sprintf(
				"the team was split, and its ledger lacks %d of the other side's entries; on this keeper, "+
					"run meshctl ledger query --from %d --dir %s, and then delete that directory", head.Size-first, first, dir)})
		}
	}
	return all
}
