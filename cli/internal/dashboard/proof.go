package dashboard

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"

	"golang.org/x/mod/sumdb/tlog"

	"idlemesh/cli/internal/report/ledgerview"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
	"idlemesh/mesh/client"
)

type proofView struct {
	Entry      ledgerview.EntryView
	Fields     string
	Text, Mesh []byte
	Members    []byte // the membership chain
	Leaf       tlog.Hash
	Steps      []step
	Head       tree.Head
	MeshID     record.Ref
}

// A step is one level of an inclusion proof. It combines the running hash with the sibling hash, which covers the
// entries First to Last.
type step struct {
	First, Last   uint64
	Left          bool // whether the sibling is on the left
	Sibling, Hash tlog.Hash
}

func prove(ctx context.Context, cl *client.Client, index string) (p tree.Proof, e ledgerview.EntryView, _ error) {
	n, err := strconv.ParseUint(index, 10, 63)
	if err != nil {
		return p, e, term.Usage("", "invalid entry index %q: use a whole number", index)
	}
	if p, err = cl.Prove(ctx, n); err != nil {
		return p, e, err
	}
	proven, err := tree.Check(p, cl.Mesh())
	if err == nil {
		e, err = ledgerview.ViewEntry(n, proven.Time, proven.Entry)
	}
	return p, e, err
}

func proof(r *http.Request, cl *client.Client) (any, error) {
	if err := cl.RefreshMembers(r.Context()); err != nil {
		return nil, err
	}
	p, e, err := prove(r.Context(), cl, r.PathValue("index"))
	if err != nil {
		return nil, err
	}
	fields, err := json.MarshalIndent(e, "", "  ")
	if err != nil {
		return nil, err
	}
	text, err := p.MarshalText()
	return proofView{
		e, string(fields), text, cl.Mesh().Raw(), cl.MemberChain(), tlog.RecordHash(p.Leaf), steps(p), p.Head,
		cl.Mesh().Ref(),
	}, err
}

// steps lists the steps of a verified proof, from the leaf to the root.
func steps(p tree.Proof) (list []step) {
	hash := tlog.RecordHash(p.Leaf)
	for width := uint64(1); width < p.Head.Size; width *= 2 {
		first := (p.Index/width ^ 1) * width
		if first >= p.Head.Size {
			continue
		}
		s := step{
			First: first, Last: min(first+width, p.Head.Size) - 1, Left: first < p.Index,
			Sibling: tlog.Hash(p.Path[len(list)]),
		}
		s.Hash = tlog.NodeHash(hash, s.Sibling)
		if s.Left {
			s.Hash = tlog.NodeHash(s.Sibling, hash)
		}
		hash, list = s.Hash, append(list, s)
	}
	return list
}

func sendProof(w http.ResponseWriter, r *http.Request, cl *client.Client) error {
	p, _, err := prove(r.Context(), cl, r.PathValue("index"))
	if err != nil {
		return err
	}
	text, err := p.MarshalText()
	if err == nil {
		download(w, fmt.Sprintf("entry-%d.tlog", p.Index), "application/octet-stream")
		_, err = w.Write(text)
	}
	return err
}

// Root returns the root hash in the encoding of the tree head.
func (v proofView) Root() tlog.Hash { return tlog.Hash(v.Head.Root) }
