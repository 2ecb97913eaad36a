package address

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"reflect"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/durable"
)

// Max is how many addresses a node tells of itself.
const Max = 5

// maxJoined is how many are kept that a node was joined by. With those it tells and that of
// the mesh file they are the eight that an endpoint tries.
const maxJoined = 2

// A Book is the path of a JSON file with addresses beside those of the mesh file, which
// cannot change. The empty Book keeps none. Processes may share one: the last to write wins.
type Book string

type page struct {
	Joined []string `json:"joined_by,omitempty"` // they have worked from here
	Told   []string `json:"told,omitempty"`      // by the node's operator
}

// read takes a file that is missing or damaged for an empty one: it is filled again.
func (b Book) read() map[record.NodeID]page {
	var pages map[record.NodeID]page
	if raw, err := os.ReadFile(string(b)); err != nil || json.Unmarshal(raw, &pages) != nil || pages == nil {
		return map[record.NodeID]page{}
	}
	return pages
}

// All returns every address of every node, the best first.
func (b Book) All() map[record.NodeID][]string {
	all := map[record.NodeID][]string{}
	for id, p := range b.read() {
		all[id] = tidy(slices.Concat(p.Joined, p.Told), maxJoined+Max)
	}
	return all
}

// Told returns the addresses that nodes have told of themselves, which may be passed on.
func (b Book) Told() map[record.NodeID][]string {
	all := map[record.NodeID][]string{}
	for id, p := range b.read() {
		if len(p.Told) > 0 {
			all[id] = p.Told
		}
	}
	return all
}

// Joined notes an address at which a node has answered.
func (b Book) Joined(id record.NodeID, addr string) error {
	return b.change(id, func(p *page) { p.Joined = tidy(append([]string{addr}, p.Joined...), maxJoined) })
}

// Tell replaces what a node has told of itself.
func (b Book) Tell(id record.NodeID, addrs []string) error {
	return b.change(id, func(p *page) { p.Told = tidy(addrs, Max) })
}

// Hear takes what a gateway or keeper of m passes on. It has the last word on itself; of
// the others it only fills gaps, since what it knows may be older.
func (b Book) Hear(m record.Mesh, from record.NodeID, told map[record.NodeID][]string) error {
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

// tidy returns the first addresses that can be read, each once.
func tidy(addrs []string, most int) (list []string) {
	for _, s := range addrs {
		if addr, err := Parse(s); err == nil && len(list) < most && !slices.Contains(list, addr) {
			list = append(list, addr)
		}
	}
	return list
}

func (b Book) change(id record.NodeID, edit func(*page)) error {
	pages := b.read()
	p := pages[id]
	if edit(&p); b == "" || reflect.DeepEqual(p, pages[id]) {
		return nil
	}
	pages[id] = p
	text, err := json.Marshal(pages)
	if err == nil {
		err = durable.WriteFile(string(b), append(text, '\n'))
	}
	if err != nil {
		return fmt.Errorf("keep addresses: %w", err)
	}
	return nil
}
