package quorum

import (
	"context"
	"encoding/json"
	"log/slog"

	"github.com/hashicorp/go-hclog"
)

// logger forwards raft's log output to the given slog.Logger at trace level. What raft reports as errors, such as an
// unreachable peer, is routine and only useful for debugging.
func logger(log *slog.Logger) hclog.Logger {
	return hclog.New(&hclog.LoggerOptions{Name: "raft", Level: hclog.Info, Output: slogWriter{log}, JSONFormat: true})
}

// trace is a log level below any that a node prints.
const trace = slog.LevelDebug - 4

type slogWriter struct{ log *slog.Logger }

func (w slogWriter) Write(line []byte) (int, error) {
	var l struct {
		Message string `json:"@message"`
		Error   any    `json:"error"`
	}
	if json.Unmarshal(line, &l) != nil {
		return len(line), nil
	}
	args := []any{}
	if l.Error != nil {
		args = append(args, "err", l.Error)
	}
	w.log.Log(context.Background(), trace, "raft: "+l.Message, args...)
	return len(line), nil
}
