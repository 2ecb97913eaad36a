package wire

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
	"idlemesh/mesh/atomicfile"
	"idlemesh/mesh/internal/forks"
)

// A forkState is what a View stores.
type forkState struct {
	set        forks.Set
	isReported bool // a keeper has been given the set's evidence
}

func (s forkState) equal(other forkState) bool {
	return s.isReported == other.isReported && sameEvidence(s.set, other.set)
}

// sameEvidence compares a set with one that it has grown from.
func sameEvidence(a, b forks.Set) bool {
	x, y := a.Evidence(), b.Evidence()
	return slices.EqualFunc(x.Chains, y.Chains, slices.Equal) &&
		len(x.Sightings) == len(y.Sightings) && len(x.Testimonies) == len(y.Testimonies)
}

// memberFiles is the path of the file that holds the chosen chain. If it is empty, nothing is stored.
type memberFiles string

// ForksFile returns the path of the file beside a stored chain, which holds the other forks and the evidence, if any.
func ForksFile(chainFile string) string { return chainFile + ".forks" }

type storedForks struct {
	Evidence   ForkEvidence `cbor:"1,keyasint"`
	IsReported bool         `cbor:"2,keyasint,omitempty"`
}

// load returns a state with the files' content added.
func (f memberFiles) load(state forkState) (forkState, error) {
	if f == "" {
		return state, nil
	}
	var stored storedForks
	path := ForksFile(string(f))
	encoded, err := readIfExists(path)
	if encoded != nil {
		err = record.Decode(encoded, &stored)
	}
	set, errLoad := state.set.Load(stored.Evidence)
	if err = cmp.Or(err, errLoad); err != nil {
		return state, fmt.Errorf("%s: %w", path, err)
	}
	chain, err := readIfExists(string(f))
	if chain != nil {
		set, err = set.Merge(ForkEvidence{Chains: [][]byte{chain}}, nil)
	}
	if err != nil {
		return state, fmt.Errorf("%s: %w", f, err)
	}
	return forkState{set, stored.IsReported || state.isReported && sameEvidence(set, state.set)}, nil
}

// readIfExists returns nil for a missing file. It cuts off a file that is too long for a chain.
func readIfExists(path string) ([]byte, error) {
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, tree.MaxChain+1))
}

// store writes the evidence first, so that no reader finds a chain without the reason for its choice.
func (f memberFiles) store(state forkState) (err error) {
	if f == "" {
		return nil
	}
	if !state.set.IsPlain() {
		var encoded []byte
		if encoded, err = record.Encode(storedForks{state.set.Evidence(), state.isReported}); err == nil {
			err = atomicfile.WriteFile(ForksFile(string(f)), encoded)
		}
	}
	if err == nil {
		err = atomicfile.WriteFile(string(f), state.set.Chosen().Chain)
	}
	if err != nil {
		return fmt.Errorf("store the membership chain: %w", err)
	}
	return nil
}

// ReadChain verifies the membership chain in a file, and returns it and the mesh that results from it. If the file
// does not exist, ReadChain returns m and no chain.
func ReadChain(path string, m record.Signed[record.Mesh]) (record.Signed[record.Mesh], []byte, error) {
	state, err := memberFiles(path).load(forkState{set: forks.NewSet(m)})
	if chosen := state.set.Chosen(); err == nil && chosen.Chain != nil {
		return chosen.Mesh, chosen.Chain, nil
	}
	return m, nil, err
}
