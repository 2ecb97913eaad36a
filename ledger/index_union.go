package ledger

import "slices"

// An indexSource returns the next of an ordered sequence of entry indexes.
type indexSource func() (index uint64, ok bool, err error)

// union merges sources that ascend, or descend if reverse is set. An index that several have is returned once.
func union(sources []indexSource, reverse bool) indexSource {
	if len(sources) == 1 {
		return sources[0]
	}
	heads := make([]uint64, len(sources))
	var last uint64 // At first it equals every head, so all sources are read.
	return func() (uint64, bool, error) {
		for i := len(sources) - 1; i >= 0; i-- {
			if heads[i] != last {
				continue
			}
			index, ok, err := sources[i]()
			if err != nil {
				return 0, false, err
			}
			heads[i] = index
			if !ok {
				sources = slices.Delete(sources, i, i+1)
				heads = slices.Delete(heads, i, i+1)
			}
		}
		switch {
		case len(heads) == 0:
			return 0, false, nil
		case reverse:
			last = slices.Max(heads)
		default:
			last = slices.Min(heads)
		}
		return last, true, nil
	}
}
