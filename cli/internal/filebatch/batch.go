package filebatch

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"
)

// A Refusal is an error that an item has caused. Any other error of a Model ends the run.
type Refusal string

func (r Refusal) Error() string { return string(r) }

// A Model computes results. All fields are required.
type Model struct {
	// Call returns one result for each of up to Group items. Up to Parallel calls run at once.
	Call            func(context.Context, []Item) ([]Result, error)
	Group, Parallel int
}

type keyedItem struct {
	Item
	key string // empty for an item with an error
}

// A Batch is a list of items with their output file.
type Batch struct {
	items   []keyedItem
	copies  map[string]int // the number of items with each key
	pending []keyedItem    // one for each key without a result

	mu      sync.Mutex
	journal journal
	left    int
}

// Open creates an output file, or reads the results that it holds. The settings describe everything but the item that
// affects a result. The caller must close the batch.
func Open(output, settings string, items []Item) (*Batch, error) {
	b := &Batch{copies: map[string]int{}}
	for _, item := range items {
		var key string
		if item.Err == nil {
			key, item.Err = keyOf(settings, item)
		}
		b.items = append(b.items, keyedItem{item, key})
		if item.Err == nil {
			if b.copies[key]++; b.copies[key] == 1 {
				b.pending = append(b.pending, keyedItem{item, key})
			}
		}
	}
	if target, err := filepath.EvalSymlinks(output); err == nil { // Finish must not replace the link itself.
		output = target
	}
	if info, err := os.Stat(output); err == nil && !info.Mode().IsRegular() {
		return nil, fmt.Errorf("%s is not a regular file; choose another output file", output)
	}
	f, err := os.OpenFile(output, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	b.journal = journal{File: f, results: map[string]span{}}
	if err := b.journal.load(b.copies); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	b.pending = slices.DeleteFunc(b.pending, func(item keyedItem) bool { return b.journal.results[item.key].size > 0 })
	// Texts of similar length need less padding when they share a call.
	slices.SortStableFunc(b.pending, func(x, y keyedItem) int { return cmp.Compare(len(y.Text), len(x.Text)) })
	for _, item := range b.pending {
		b.left += b.copies[item.key]
	}
	return b, nil
}

func keyOf(settings string, item Item) (string, error) {
	h := sha256.New()
	if item.Repetition > 0 {
		fmt.Fprint(h, item.Repetition)
	}
	fmt.Fprintf(h, "%q%s", settings, item.Text)
	if item.Path != "" {
		f, err := os.Open(item.Path)
		if err != nil {
			return "", err
		}
		defer f.Close()
		if _, err := io.Copy(h, f); err != nil {
			return "", err
		}
	}
	return fmt.Sprintf("%.12x", h.Sum(nil)), nil
}

// Left returns the number of items that still need the model.
func (b *Batch) Left() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.left
}

// Run computes the missing results. Equal items are computed once.
func (b *Batch) Run(ctx context.Context, m Model) error {
	g, running := errgroup.WithContext(ctx)
	g.SetLimit(m.Parallel)
	for group := range slices.Chunk(b.pending, m.Group) {
		if running.Err() == nil {
			g.Go(func() error { return b.compute(running, m, group) })
		}
	}
	return cmp.Or(g.Wait(), ctx.Err())
}

// compute journals the results of a group. It bisects a group that is refused, to find the bad items.
func (b *Batch) compute(ctx context.Context, m Model, group []keyedItem) error {
	var items []Item
	for _, item := range group {
		items = append(items, item.Item)
	}
	results, err := m.Call(ctx, items)
	switch refusal, refused := errors.AsType[Refusal](err); {
	case refused && len(group) > 1:
		if err := b.compute(ctx, m, group[:len(group)/2]); err != nil {
			return err
		}
		return b.compute(ctx, m, group[len(group)/2:])
	case refused:
		results = []Result{{Error: refusal.Error()}}
	case err != nil:
		return err
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	for i, item := range group {
		if err := b.journal.add(outputLine{item.key, item.Source, results[i]}); err != nil {
			return err
		}
		b.left -= b.copies[item.key]
	}
	return nil
}

// Finish puts the output in the order of the items, once none is left. It returns a description of each bad item.
func (b *Batch) Finish() (failures []string, err error) { return b.journal.rewrite(b.items) }

// Close closes the output file, unless Finish has done so.
func (b *Batch) Close() { b.journal.Close() }
