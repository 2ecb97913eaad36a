package array

import (
	"errors"
	"fmt"
	"math"
	"os"
	"sync"
	"sync/atomic"
)

// A noticeKind is a way in which a result can differ from NumPy's. A program gets one notice of each kind, so that a
// loop does not flood its log.
type noticeKind int

const (
	wrapNotice noticeKind = iota
	roundingNotice
	rangeNotice
	infinityNotice
	booleanNotice
	oneHotNotice
	noticeKinds
)

var noticed = sync.OnceValue(func() *[noticeKinds]atomic.Bool { return new([noticeKinds]atomic.Bool) })

func hasNoticed(kind noticeKind) bool { return noticed()[kind].Load() }

// notice writes a text with the program's line to standard error, if it is the first of its kind.
func notice(kind noticeKind, text string) {
	if !noticed()[kind].Swap(true) {
		fmt.Fprintf(os.Stderr, "array: %v\n", locate(errors.New(text)))
	}
}

// noticeAbout tells the user of something that Load has changed in a file's data, or left out.
func noticeAbout(path, text string) { fmt.Fprintf(os.Stderr, "array: %s %s\n", path, text) }

// noticeBooleans gives a notice for arithmetic on booleans that NumPy refuses. This package allows such arithmetic,
// because existing programs rely on it.
func noticeBooleans() {
	notice(booleanNotice, "NumPy refuses this for booleans, which count as 0 and 1 here; use Not or NotEqual for "+
		"logic, or convert with AsType")
}

// noticeInfinities gives a notice if a program reads an infinite float32, which might be finite in NumPy's float64. It
// looks only at what the program reads, because checking every operation would wait for the device each time.
func noticeInfinities(elements []float32) {
	const exponentAndFraction, infinity = 1<<31 - 1, 0xff << 23
	if hasNoticed(infinityNotice) {
		return
	}
	for _, bits := range reinterpret[uint32](elements) {
		if bits&exponentAndFraction == infinity {
			notice(infinityNotice, "an element is infinite; unless you expect that, a result has exceeded 3.4e38, the "+
				"limit of float32, so scale it or convert with Widen(array.Float64)")
			return
		}
	}
}

// toFloat32 rounds a number, and gives a notice if that makes it infinite or zero.
func toFloat32(x float64) float32 {
	y := float32(x)
	if (y == 0 || y > math.MaxFloat32 || y < -math.MaxFloat32) && float64(y) != x && !hasNoticed(rangeNotice) {
		notice(rangeNotice, fmt.Sprintf("%v is beyond the range of float32, and becomes %v; scale it, or use float64 "+
			"from LoadExact or FromSliceExact", x, y))
	}
	return y
}
