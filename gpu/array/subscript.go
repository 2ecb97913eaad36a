package array

import (
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/lazy"
)

// An Index is a part of what NumPy takes between brackets. It is one of these:
//
//   - an integer, which selects a position and drops its axis;
//   - a string in Python's syntax, with integers, slices, None and "...", such as "1:-1, ::2" or ":, None";
//   - an *Array of integers, which selects positions, or of booleans, which selects where it is true.
type Index = any

// Range returns the index "start:end".
func Range(start, end int) Index { return span{start, end, 1} }

// A subscript is one item between the brackets: an int, a span, a newAxis, an ellipsis or an *Array.
type subscript any

type (
	span     struct{ start, end, step int }
	newAxis  struct{}
	ellipsis struct{}
)

// resolve returns the positions that s selects of an axis of length n, in ascending order.
func (s span) resolve(n int) lazy.Stride {
	clamp := func(position, lowest int) int {
		if position < 0 {
			position += n
		}
		return min(max(position, lowest), lowest+n)
	}
	if s.step > 0 {
		start := clamp(s.start, 0)
		return lazy.Stride{Start: start, Count: max(0, ceilDiv(clamp(s.end, 0)-start, s.step)), Step: s.step}
	}
	last, step := clamp(s.start, -1), -s.step
	selected := max(0, ceilDiv(last-clamp(s.end, -1), step))
	return lazy.Stride{Start: last - (selected-1)*step, Count: selected, Step: step}
}

// parseIndex appends the subscripts of an index.
func parseIndex(subscripts []subscript, index []Index) []subscript {
	for _, given := range index {
		switch item := given.(type) {
		case span, int:
			subscripts = append(subscripts, given)
		case *Array:
			subscripts = append(subscripts, toArray(item))
		case string:
			subscripts = append(subscripts, parseText(item)...)
		default:
			position, isNumber := realNumber(item)
			if !isNumber || !toArray(item).dtype.isInteger() {
				abort.Errorf("an index is an integer, a string or an *array.Array, not %T", item)
			}
			subscripts = append(subscripts, int(min(position, End)))
		}
	}
	return subscripts
}

// A parsedText is an index in Python's syntax with its subscripts.
type parsedText struct {
	text       string
	subscripts []subscript
}

// parsedTexts is a direct-mapped cache, because a loop uses the same few indices repeatedly.
var parsedTexts = sync.OnceValue(func() *textCache { return new(textCache) })

type textCache [1 << 8]atomic.Pointer[parsedText]

func parseText(index string) []subscript {
	var hash uint8
	for _, c := range []byte(index) {
		hash = 31*hash + c
	}
	slot := &parsedTexts()[hash]
	if known := slot.Load(); known != nil && known.text == index {
		return known.subscripts
	}
	var subscripts []subscript
	for text := range strings.SplitSeq(strings.TrimSuffix(strings.TrimSpace(index), ","), ",") {
		parsed, err := parseSubscript(strings.TrimSpace(text))
		if err != nil {
			abort.Errorf("index %q: %w", index, err)
		}
		subscripts = append(subscripts, parsed)
	}
	slot.Store(&parsedText{index, subscripts})
	return subscripts
}

// parseSubscript parses one item of an index in Python's syntax: an integer, a slice, None or "...".
func parseSubscript(text string) (subscript, error) {
	switch text {
	case "None":
		return newAxis{}, nil
	case "...":
		return ellipsis{}, nil
	}
	fields := strings.Split(text, ":")
	numbers := [...]int{0, End, 1}
	if len(fields) == len(numbers) && strings.Contains(fields[2], "-") {
		numbers = [...]int{End, -End - 1, -1}
	}
	for i, field := range fields {
		field = strings.TrimSpace(field)
		n, err := strconv.ParseInt(field, 10, 32)
		omitted := field == "" && len(fields) > 1
		if i >= len(numbers) || err != nil && !omitted {
			return nil, fmt.Errorf(`%q is not an integer, a slice, None or "..."; pass a variable as its own argument`, text)
		}
		if !omitted {
			numbers[i] = int(n)
		}
	}
	switch {
	case len(fields) == 1:
		return numbers[0], nil
	case numbers[2] == 0:
		return nil, fmt.Errorf("the step of %q is zero", text)
	}
	return span{numbers[0], numbers[1], numbers[2]}, nil
}
