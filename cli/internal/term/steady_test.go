package term

import (
	"bufio"
	"fmt"
	"io"
	"testing"
	"testing/synctest"
	"time"
)

func TestLogOutlivesAReaderThatStopsAndReturns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reader, pipe := io.Pipe()
		log, start := &steadyLog{w: pipe}, time.Now()
		for i := range 4 {
			fmt.Fprintln(log, "line", i)
		}
		if waited := time.Since(start); waited != logStall {
			t.Errorf("four writes took %v of simulated time, want %v", waited, logStall)
		}
		lines := bufio.NewScanner(reader)
		wantLine := func(want string) {
			t.Helper()
			if !lines.Scan() || lines.Text() != want {
				t.Fatalf("the reader got %q, want %q", lines.Text(), want)
			}
		}
		wantLine("line 0")
		synctest.Wait()
		fmt.Fprintln(log, "line 4")
		wantLine("warn: 3 lines are missing here, because the log's reader had stopped")
		wantLine("line 4")

		synctest.Wait()
		reader.Close()
		if _, err := fmt.Fprintln(log, "line 5"); err != nil {
			t.Errorf("a write without a reader fails: %v", err)
		}
	})
}
