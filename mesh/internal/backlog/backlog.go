// Package backlog keeps the beginning of a task's output stream, so that a listener that is late or slow misses none of
// it.
//
// Nothing here is safe for concurrent use. A Log only grows, so a copy of it can be read while the original is appended
// to.
package backlog

// Max is the most bytes that a Log keeps.
const Max = 16 << 20

// chunk is the most bytes that CatchUp sends at once.
const chunk = 128 << 10

// A Log holds a prefix of a stream. The zero value is empty.
type Log struct{ data []byte }

// Len returns the number of bytes that the log holds.
func (l Log) Len() int { return len(l.data) }

// Append takes data that starts at the given offset of the stream, and adds the bytes that the log lacks, up to Max. It
// ignores data that would leave a gap.
func (l *Log) Append(offset uint64, data []byte) {
	if have := uint64(len(l.data)); offset <= have && have-offset < uint64(len(data)) {
		fresh := data[have-offset:]
		l.data = append(l.data, fresh[:min(len(fresh), Max-len(l.data))]...)
	}
}

// A Cursor is the length of the prefix of a stream that one listener has received.
type Cursor uint64

// CatchUp sends what the listener lacks of the log, up to the given offset.
func (c *Cursor) CatchUp(l Log, until uint64, send func(offset uint64, data []byte) error) error {
	for end := min(until, uint64(len(l.data))); uint64(*c) < end; {
		from := uint64(*c)
		to := min(from+chunk, end)
		if err := send(from, l.data[from:to:to]); err != nil {
			return err
		}
		*c = Cursor(to)
	}
	return nil
}

// Advance reports whether data at the given offset has bytes that the listener lacks, in which case the caller must
// send it.
func (c *Cursor) Advance(offset uint64, data []byte) bool {
	have := uint64(*c)
	if offset > have {
		return true
	}
	*c = Cursor(max(have, offset+uint64(len(data))))
	return uint64(*c) > have
}
