package address

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"reflect"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/atomicfile"
)

// Max is the maximum number of addresses that a node announces for itself.
const Max = 5

// maxJoined is how many addresses used with `mesh join` are remembered per node. An endpoint tries at most eight
// addresses per node, and the other six are needed for the node's five announced addresses and the one in the mesh
// file.
const maxJoined = 2

// A Book is the path of a JSON address book that supplements the addresses in the immutable mesh file. An empty Book
// stores nothing. Processes may share a Book; the last writer wins.
type Book string

type nodeAddrs struct {
	Joined []string `json:"joined_by,omitempty"` // addresses that have worked from this machine
	Told   []string `json:"told,omitempty"`      // addresses announced by the node's operator
	// Successor has the addresses at which an operator's node would listen if it restored a team.
	Successor []string `json:"successor,omitempty"`
}

// read loads the book. A missing or corrupt file counts as empty, because its contents will be learned again.
func (b Book) read() map[record.NodeID]nodeAddrs {
	var pages map[record.NodeID]nodeAddrs
	if raw, err := os.ReadFile(string(b)); err != nil || json.Unmarshal(raw, &pages) != nil || pages == nil {
		return map[record.NodeID]nodeAddrs{}
	}
	return pages
}

// All returns all known addresses of every node, best first.
func (b Book) All() map[record.NodeID][]string {
	all := map[record.NodeID][]string{}
	for id, p := range b.read() {
		all[id] = normalize(slices.Concat(p.Joined, p.Told, p.Successor), maxJoined+Max)
	}
	return all
}

// Told returns the addresses that nodes have announced for themselves. These may be forwarded to other nodes.
func (b Book) Told() map[record.NodeID][]string {
	all := map[record.NodeID][]string{}
	for id, p := range b.read() {
		if len(p.Told) > 0 {
			all[id] = p.Told
		}
	}
	return all
}

// Joined records an address at which the node has responded.
func (b Book) Joined(id record.NodeID, addr string) error {
	return b.update(id, func(p *nodeAddrs) { p.Joined = normalize(append([]string{addr}, p.Joined...), maxJoined) })
}

// Tell replaces the addresses that the node has announced for itself.
func (b Book) Tell(id record.NodeID, addrs []string) error {
	return b.update(id, func(p *nodeAddrs) { p.Told = normalize(addrs, Max) })
}

// AddSuccessors records the nodes on which an operator could restore a team.
func (b Book) AddSuccessors(addrs map[record.NodeID][]string) error {
	var errs []error
	for id, list := range addrs {
		errs = append(errs, b.update(id, func(p *nodeAddrs) { p.Successor = normalize(list, Max) }))
	}
	return errors.Join(errs...)
}

// Successors returns the nodes that AddSuccessors has recorded.
func (b Book) Successors() (ids []record.NodeID) {
	for id, p := range b.read() {
		if len(p.Successor) > 0 {
			ids = append(ids, id)
		}
	}
	return ids
}

// Merge stores addresses received from a gateway or keeper of mesh m. The sender is authoritative for its own
// addresses. Addresses of other nodes are stored only if none are known yet, because the sender's copy may be stale.
func (b Book) Merge(m record.Mesh, from record.NodeID, told map[record.NodeID][]string) error {
	members := slices.Concat(m.Gateways, m.Keepers)
	if !slices.ContainsFunc(members, func(x record.Member) bool { return x.Key.ID() == from }) {
		return nil
	}
	var errs []error
	known := b.Told()
	for _, x := range members {
		if id := x.Key.ID(); id == from || known[id] == nil {
			errs = append(errs, b.Tell(id, told[id]))
		}
	}
	return errors.Join(errs...)
}

// normalize returns the first valid, distinct addresses in addrs, up to limit.
func normalize(addrs []string, limit int) (list []string) {
	for _, s := range addrs {
		if addr, err := Parse(s); err == nil && len(list) < limit && !slices.Contains(list, addr) {
			list = append(list, addr)
		}
	}
	return list
}

func (b Book) update(id record.NodeID, edit func(*nodeAddrs)) error {
	pages := b.read()
	p := pages[id]
	edit(&p)
	if b == "" || reflect.DeepEqual(p, pages[id]) {
		return nil
	}
	pages[id] = p
	text, err := json.Marshal(pages)
	if err == nil {
		err = atomicfile.WriteFile(string(b), append(text, '\n'))
	}
	if err != nil {
		return fmt.Errorf("save addresses: %w", err)
	}
	return nil
}
