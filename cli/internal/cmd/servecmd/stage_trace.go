package servecmd

import (
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/serving/replica"
	"idlemesh/cli/internal/term"
)

func traceFlag() cli.Flag {
	return &cli.StringFlag{Name: "trace", Usage: "Write the calls to the stages of split models to `FILE`, for Perfetto"}
}

// newStageTrace creates a file in Chrome's trace event format, and returns a function that adds a call to it. The file
// is a complete JSON array after every call, so it can be read while the server runs and needs no closing.
func (t Commands) newStageTrace(path string) (func(replica.StageCall), error) {
	const opening, closing = `[{"name":"process_name","ph":"M","pid":0,"args":{"name":"meshctl"}}`, "\n]\n"
	if err := os.WriteFile(path, []byte(opening+closing), 0o600); err != nil {
		return nil, term.Usage("", "--trace: %v", term.PlainError(err))
	}
	var mu sync.Mutex
	began, end, replicas, failed := time.Now(), int64(len(opening)), map[string]int{}, false
	return func(c replica.StageCall) {
		mu.Lock()
		defer mu.Unlock()
		if failed {
			return
		}
		if replicas[c.Replica] == 0 {
			replicas[c.Replica] = len(replicas) + 1
		}
		event := fmt.Sprintf(",\n"+
			`{"name":"micro-batch %d","ph":"X","pid":%d,"tid":%d,"ts":%d,"dur":%d,"args":{"tokens":%d}}`,
			c.MicroBatch, replicas[c.Replica], c.Stage+1, c.Began.Sub(began).Microseconds(), c.Took.Microseconds(),
			c.Tokens)
		f, err := os.OpenFile(path, os.O_WRONLY, 0)
		if err == nil {
			_, err = f.WriteAt([]byte(event+closing), end)
			err = errors.Join(err, f.Close())
		}
		end += int64(len(event))
		if err != nil {
			failed = true
			t.State("warning", "the trace ends here: "+err.Error())
		}
	}, nil
}
