package quorum

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// logger forwards raft's log output to the given slog.Logger. Raft repeats an error several times per second while a
// keeper is down, so each message is rate-limited per peer.
func logger(log *slog.Logger) hclog.Logger {
	l := hclog.NewInterceptLogger(&hclog.LoggerOptions{Level: hclog.Off, Output: io.Discard})
	l.RegisterSink(&logSink{log: log, repeats: map[logTopic]*repeat{}})
	return l
}

// trace is a log level below any that a node prints.
const trace = slog.LevelDebug - 4

// A repeating message is logged again after a delay that doubles between these bounds. A message that has not
// occurred for minRepeatDelay starts a new series, and is logged at once.
const (
	minRepeatDelay = time.Minute
	maxRepeatDelay = 15 * time.Minute
)

// A logSink implements hclog.SinkAdapter.
type logSink struct {
	log *slog.Logger

	mu      sync.Mutex
	repeats map[logTopic]*repeat // Raft's messages are constants and its peers are keepers, so the map stays small.
}

// A logTopic identifies the messages that count as repeats of each other.
type logTopic struct{ msg, peer string }

// A repeat is the rate limiter's state for one logTopic.
type repeat struct {
	seen, logged time.Time
	delay        time.Duration
	suppressed   int
}

// Accept implements hclog.SinkAdapter.
func (s *logSink) Accept(_ string, from hclog.Level, msg string, args ...any) {
	if from < hclog.Info {
		return
	}
	topic := logTopic{msg: msg}
	var (
		attrs []slog.Attr
		err   error
	)
	for ; len(args) >= 2; args = args[2:] {
		key, value := fmt.Sprint(args[0]), logValue(args[1])
		switch key {
		case "peer", "target", "server-id":
			key, topic.peer = "peer", value
		case "error":
			key = "err"
			err, _ = args[1].(error)
		}
		attrs = append(attrs, slog.String(key, value))
	}
	level := logLevel(from, topic, err)
	if level > trace {
		suppressed, ok := s.allow(topic)
		if !ok {
			return
		}
		if suppressed > 0 {
			attrs = append(attrs, slog.Int("suppressed", suppressed))
		}
	}
	s.log.LogAttrs(context.Background(), level, "raft: "+msg, attrs...)
}

// allow reports whether a message may be logged now, and how many repeats were dropped since it was last logged.
func (s *logSink) allow(topic logTopic) (suppressed int, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now, r := time.Now(), s.repeats[topic]
	if r == nil || now.Sub(r.seen) >= minRepeatDelay {
		s.repeats[topic] = &repeat{seen: now, logged: now, delay: minRepeatDelay}
		return 0, true
	}
	if now.Sub(r.logged) < r.delay {
		r.seen = now
		r.suppressed++
		return 0, false
	}
	suppressed = r.suppressed
	*r = repeat{seen: now, logged: now, delay: min(2*r.delay, maxRepeatDelay)}
	return suppressed, true
}

// logLevel maps raft's level to the node's. Only a failure on this keeper is an error. A failure to reach another
// keeper is a warning, because the cluster tolerates it.
func logLevel(from hclog.Level, topic logTopic, err error) slog.Level {
	startsWith := func(prefixes ...string) bool {
		return slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(topic.msg, p) })
	}
	switch {
	case from < hclog.Warn:
		return trace
	case errors.Is(err, net.ErrClosed), errors.Is(err, raft.ErrTransportShutdown),
		errors.Is(err, raft.ErrPipelineShutdown), errors.Is(err, raft.ErrRaftShutdown):
		return trace // This keeper closed the connection itself, in order to stop or step down.
	case errors.Is(err, raft.ErrLogNotFound), startsWith("no known peers", "heartbeat timeout reached", "rejecting ",
		"duplicate requestVote", "appendEntries rejected", "skipping application of old log"):
		return trace // These messages are part of a normal start, election or catch-up.
	case startsWith("failed to decode incoming", "failed to flush response"):
		return trace // A peer has dropped a stream, and it is the sender that reports a failed call.
	case from == hclog.Warn, topic.peer != "":
		return slog.LevelWarn
	}
	return slog.LevelError
}

// logValue formats one of raft's log arguments. It shortens a server name to the keeper ID that other messages use.
func logValue(v any) string {
	switch v := v.(type) {
	case raft.Server:
		return logValue(v.ID)
	case raft.ServerID, raft.ServerAddress:
		if n, err := parseName(fmt.Sprint(v)); err == nil {
			return n.id.Short()
		}
	case hclog.Format:
		if len(v) > 0 {
			return fmt.Sprintf(fmt.Sprint(v[0]), v[1:]...)
		}
	}
	return fmt.Sprint(v)
}
