package arch

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"idlemesh/gpu/model/gguf"
)

// metadata hands out the GGUF keys that start with the architecture's name, each of them once, so that those that
// nothing has read can be refused. It keeps the first error.
type metadata struct {
	prefix string
	unread map[string]any
	err    error
}

func newMetadata(f *gguf.File, name string, family Family) *metadata {
	md := &metadata{prefix: name + ".", unread: map[string]any{}}
	maps.Copy(md.unread, family.Defaults)
	for key, v := range f.Values {
		if key, ok := strings.CutPrefix(key, md.prefix); ok && !slices.Contains(family.Unused, key) {
			md.unread[key] = v
		}
	}
	return md
}

func (md *metadata) refuse(key, format string, args ...any) {
	if md.err == nil {
		md.err = fmt.Errorf("model: %w: %.100q %.200s", gguf.ErrFormat, md.prefix+key, fmt.Sprintf(format, args...))
	}
}

func (md *metadata) take[T any](key string, fallback T) T {
	v, present := md.unread[key]
	delete(md.unread, key)
	if v, ok := v.(T); ok {
		return v
	}
	if present {
		md.refuse(key, "has the type %T, want %T", v, fallback)
	}
	return fallback
}

// expect refuses a key that is present with another value.
func (md *metadata) expect[T comparable](key string, want T) {
	if got := md.take(key, want); got != want {
		md.refuse(key, "is %v, but only %v is supported", got, want)
	}
}

func (md *metadata) int(key string, fallback int) int {
	n := md.take(key, int64(fallback))
	if n < 0 {
		md.refuse(key, "is negative")
	}
	return int(min(max(n, 0), math.MaxInt32))
}

func (md *metadata) float(key string, fallback float64) float64 {
	if n, ok := md.unread[key].(int64); ok {
		md.unread[key] = float64(n)
	}
	v := md.take(key, fallback)
	if !(v >= 0 && v <= math.MaxFloat32) {
		md.refuse(key, "is %v, want a finite number that is not negative", v)
	}
	return v
}

// pattern reads a flag for each layer, which a file gives as a list or as the period of AllButEvery.
func (md *metadata) pattern(key string, layers int) (flags []bool) {
	switch md.unread[key].(type) {
	case []bool:
		flags = md.take(key, flags)
	case []int64:
		for _, n := range md.take(key, []int64{}) {
			flags = append(flags, n != 0)
		}
	default:
		return AllButEvery(md.int(key, 0), layers)
	}
	if len(flags) != layers {
		md.refuse(key, "has %d entries for %d layers", len(flags), layers)
		return make([]bool, layers)
	}
	return flags
}

// informative lists the keys, and the prefixes of keys, that never affect the logits of a text.
var informative = []string{
	"vocab_size", "tensor_data_layout", "rope.scaling.finetuned", "attention.layer_norm_epsilon", "vision.", "mm.",
}

// refuseUnread refuses the remaining keys. Converters write zero or false for a feature that a model lacks.
func (md *metadata) refuseUnread() {
	for _, key := range slices.Sorted(maps.Keys(md.unread)) {
		switch md.unread[key] {
		case int64(0), 0.0, false:
		default:
			if !slices.ContainsFunc(informative, func(prefix string) bool { return strings.HasPrefix(key, prefix) }) {
				md.refuse(key, "is not supported, and ignoring it could give wrong results")
			}
		}
	}
}
