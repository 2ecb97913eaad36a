package term

import (
	"fmt"
	"strings"
	"sync"
	"time"
	"unicode"

	"golang.org/x/time/rate"
)

// These constants bound what peers and clients can make a process log.
const (
	logBurst    = 500         // lines of one kind at once
	logInterval = time.Second // average time between further lines of that kind
	maxLogKinds = 512         // All further kinds share one limit.
	maxLogLine  = 8 << 10     // bytes
)

// A logLimiter is a token bucket for each kind of line, so that a flood of one kind hides no other.
type logLimiter struct {
	mu    sync.Mutex
	kinds map[string]*logKind
}

type logKind struct {
	bucket  *rate.Limiter
	dropped int
}

// filter returns what to print for a line with the given message, or false to drop it. The next printed line of its
// kind counts the dropped ones.
func (l *logLimiter) filter(message, line string) (string, bool) {
	// Some libraries put an address or a cause into the message.
	name := message[:min(len(message), 48)]
	if i := strings.IndexFunc(name, func(r rune) bool { return unicode.IsDigit(r) || r == '[' }); i >= 0 {
		name = name[:i]
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.kinds[name] == nil && len(l.kinds) >= maxLogKinds {
		name = ""
	}
	k := l.kinds[name]
	if k == nil {
		k = &logKind{bucket: rate.NewLimiter(rate.Every(logInterval), logBurst)}
		l.kinds[strings.Clone(name)] = k
	}
	if !k.bucket.Allow() {
		k.dropped++
		return "", false
	}
	if len(line) > maxLogLine {
		line = strings.ToValidUTF8(line[:maxLogLine], "") + "…"
	}
	if k.dropped > 0 {
		line, k.dropped = fmt.Sprintf("%s  (%d similar lines were dropped)", line, k.dropped), 0
	}
	return line, true
}
