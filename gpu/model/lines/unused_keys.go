package lines

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// maxUnusedKeys bounds the memory of an UnusedKeys, and the length of its description.
const maxUnusedKeys = 16

// UnusedKeys counts the keys or columns of a data file that its reader does not use, so that all readers name them in
// the same way. The zero value is empty.
type UnusedKeys struct {
	items   int
	counts  map[string]int
	hasMore bool
}

// Add counts one item of the file, with its distinct unused keys.
func (u *UnusedKeys) Add(keys ...string) {
	u.items++
	for _, key := range keys {
		if u.counts == nil {
			u.counts = map[string]int{}
		}
		if u.counts[key] > 0 || len(u.counts) < maxUnusedKeys {
			u.counts[key]++
		} else {
			u.hasMore = true
		}
	}
}

// String lists the keys, as in `"id", "system" (3 of 10 items)`. It is empty if all keys are used.
func (u *UnusedKeys) String() string {
	var list []string
	for _, key := range slices.Sorted(maps.Keys(u.counts)) {
		text := fmt.Sprintf("%.40q", key)
		if n := u.counts[key]; n < u.items {
			text += fmt.Sprintf(" (%d of %d items)", n, u.items)
		}
		list = append(list, text)
	}
	if u.hasMore {
		list = append(list, "and more")
	}
	return strings.Join(list, ", ")
}
