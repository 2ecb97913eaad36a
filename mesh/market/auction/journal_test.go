package auction

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"idlemesh/ledger/record"
)

const noon record.Millis = 1_800_000_000_000

func count(t *testing.T, j *Journal, name string, from record.Millis) (n int) {
	for _, err := range j.Find(t.Context(), name, record.Window{From: from, Until: 2 * noon}) {
		n++
		if err != nil {
			t.Fatal(err)
		}
	}
	return n
}

// FuzzJournal checks that records appended after arbitrary crash debris can be found until they expire.
func FuzzJournal(f *testing.F) {
	job, node := record.Ref{0xff}, record.NodeID{0xee}
	f.Add([]byte("\n" + job.JobID() + "\tpAFY"))
	f.Add([]byte{0, 0, 0})
	f.Fuzz(func(t *testing.T, torn []byte) {
		j := &Journal{Dir: t.TempDir()}
		err := errors.Join(os.WriteFile(filepath.Join(j.Dir, hourOf(noon)), torn, 0o600),
			j.Add(Record{Job: job, Time: noon, Loss: &Loss{Node: node}}),
			j.Add(Record{Time: noon}), j.Add(Record{Job: job, Time: noon + 3_600_000}))
		got := [4]int{count(t, j, job.JobID(), noon), count(t, j, job.JobID(), noon+1), count(t, j, node.Short(), 0)}
		err = errors.Join(err, j.Expire(noon+3_600_000+record.Span(Retention)))
		if got[3] = count(t, j, job.JobID(), 0); got != [4]int{2, 1, 1, 1} || err != nil {
			t.Errorf("found %v, %v", got, err)
		}
	})
}

func TestAddAfterItsFileExpired(t *testing.T) {
	j, r := &Journal{Dir: t.TempDir()}, Record{Job: record.Ref{1}, Time: noon}
	err := errors.Join(j.Add(r), j.Expire(2*noon), j.Add(r), j.Close(), j.Add(r), j.Close())
	if n := count(t, j, r.Job.JobID(), 0); n != 2 || err != nil {
		t.Errorf("found %d records, want the last 2: %v", n, err)
	}
}
