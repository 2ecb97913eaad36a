package node_test

import (
	"archive/zip"
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/node"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
)

// TestOldHome checks backward compatibility by opening a data directory that was written by commit d6fc83e. The
// directory holds one finished job and one waiting job, each of which copies its input to its output. The private
// keys in the directory are used only by this test.
func TestOldHome(t *testing.T) {
	z, err := zip.OpenReader("testdata/home-d6fc83e.zip")
	must(t, err)
	defer z.Close()
	home := t.TempDir()
	must(t, os.CopyFS(home, z))
	key := func(name string) identity.Key {
		must(t, os.Chmod(filepath.Join(home, name), 0o600))
		k, err := identity.Open(filepath.Join(home, name))
		must(t, err)
		return k
	}
	raw, err := os.ReadFile(filepath.Join(home, "embedded.cbor"))
	must(t, err)
	s := &solo{dir: filepath.Join(home, "embedded"), tenant: key("key"), key: key("node.key")}
	s.mesh, err = record.Open[record.Mesh](raw)
	must(t, err)
	// Set the clock back to a time when nothing in the old data directory had expired.
	back := time.Until(s.mesh.Value.Created.Time().Add(time.Minute))
	s.start(t, node.Config{Now: func() time.Time {
		return time.Now().Add(back)
	}, Workers: sandbox.Config{Device: "cpu"}})
	defer s.stop()
	var labels []string
	var paid record.Amount
	for job, err := range s.Jobs(t.Context(), wire.JobsRequest{}) {
		must(t, err)
		_, settled := follow(t, s.Client, job.Job)
		labels, paid = append(labels, job.Labels["kept"]), paid+settled.Price
		_, err = s.Prove(t.Context(), settled.Entry)
		must(t, err)
		m, err := s.Manifest(t.Context(), settled.Receipt.Value)
		must(t, err)
		var got bytes.Buffer
		must(t, s.Read(t.Context(), m.Outputs[0].Blob, 0, &got, nil))
		if got.String() != strings.Repeat("idlemesh\n", 5000)[:40000] {
			t.Errorf("job %s left %.30q", job.Job.JobID(), &got)
		}
	}
	if b, err := s.Balance(t.Context(), s.tenant.ID()); err != nil || b.Free+paid != 100*record.Credit ||
		!slices.Equal(labels, []string{"", "yes"}) {
		t.Errorf("jobs %q cost %v and left %v: %v", labels, paid, b.Free, err)
	}
}
