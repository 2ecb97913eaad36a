package localnode

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"idlemesh/cli/internal/term"
	"idlemesh/gpu/model/onnx/message"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/wire"
)

// A check can reject a result after the command that delivered it has exited. The home's next command says so.

const (
	// rejectionsWait is the longest that a command waits for the keepers. What it misses is left to the next command.
	rejectionsWait = time.Second
	// firstRejections is how far back a home looks that has never looked before.
	firstRejections = 7 * 24 * time.Hour
)

// withRejections announces rejected results while the callback runs, so that it costs the command no round trip.
func (u User) withRejections(t term.Terminal, use UseFunc) UseFunc {
	if t.Err == io.Discard { // An announcement is made only once, so somebody must see it.
		return use
	}
	return func(ctx context.Context, cl *client.Client) error {
		looking, cancel := context.WithCancel(ctx)
		done := make(chan struct{})
		go func() {
			defer close(done)
			_ = u.announceRejections(looking, t, cl) // The next command tries again.
		}()
		finish := func() {
			defer time.AfterFunc(rejectionsWait, cancel).Stop()
			<-done
			cancel()
		}
		defer finish()
		if t.Live() { // The command's progress bars would overwrite the announcement.
			finish()
		}
		return use(ctx, cl)
	}
}

// announceRejections prints the account's results that were rejected since the last call.
func (u User) announceRejections(ctx context.Context, t term.Terminal, cl *client.Client) error {
	head, err := cl.Head(ctx)
	if err != nil {
		return err
	}
	path := filepath.Join(u.Home, "announced-"+cl.Mesh().Ref().String()[:12])
	q := wire.QueryRequest{Account: cl.ID(), Kind: record.TypeCheck, Whole: true, Size: head.Size}
	text, _ := os.ReadFile(path)
	q.From, err = strconv.ParseUint(string(text), 10, 64)
	if err != nil || q.From > head.Size { // A restored ledger is shorter.
		q.From, q.Since = 0, record.At(time.Now().Add(-firstRejections))
	}
	if q.From == head.Size {
		return nil
	}
	announced := map[record.Ref]bool{}
	for row, err := range cl.Query(ctx, q) {
		var e record.Signed[record.Entry]
		if err == nil {
			e, err = row.Open(q.Kind)
		}
		if err != nil {
			return saveIndex(path, q.From)
		}
		if c := e.Value.Check; row.Pays && c != nil && c.Result.Rejects() && !announced[c.Job] {
			announced[c.Job] = true
			t.Notice(message.Rejected, "warning", fmt.Sprintf(
				"a check has rejected a result of job %s; do not use what the job gave you before %s · meshctl job get %[1]s",
				c.Job.JobID(), row.Time.Time().Local().Format("2 Jan 15:04:05")))
		}
		q.From = row.Index + 1
	}
	return saveIndex(path, head.Size)
}

// saveIndex stores the index of the first entry that is still unread, unless that is zero. It does not wait for the
// disk, because a lost update only repeats an announcement.
func saveIndex(path string, index uint64) error {
	if index == 0 {
		return nil
	}
	temporary := fmt.Sprintf("%s.%d", path, os.Getpid())
	defer os.Remove(temporary)
	if err := os.WriteFile(temporary, strconv.AppendUint(nil, index, 10), 0o600); err != nil {
		return err
	}
	return os.Rename(temporary, path)
}
