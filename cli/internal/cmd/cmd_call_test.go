package cmd

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/wire"
)

func TestRequestIsRefusedAboveItsLimit(t *testing.T) {
	path := filepath.Join(t.TempDir(), "request")
	const limit = 1024
	for size, fits := range map[int]bool{0: true, limit: true, limit + 1: false} {
		text := strings.Repeat("a", size)
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		for _, flag := range []string{text, "@" + path, "-"} {
			got, err := commands{In: strings.NewReader(text)}.requestData(flag, limit)
			if fits && (err != nil || string(got) != text) || !fits && term.Status(err) != 2 {
				t.Errorf("%d bytes from %.9q: got %d bytes and the error %v", size, flag, len(got), err)
			}
		}
	}
}

func TestOversizedFileIsRefusedUnread(t *testing.T) {
	f, err := os.Create(filepath.Join(t.TempDir(), "request"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if err := f.Truncate(client.MaxDurableMessage + 1); err != nil {
		t.Fatal(err)
	}
	_, err = commands{In: f}.requestData("-", client.MaxDurableMessage)
	if err == nil || !strings.Contains(err.Error(), "limit of 1 GiB") || remainingSize(f) <= client.MaxDurableMessage {
		t.Errorf("got the error %v, with %d bytes left", err, remainingSize(f))
	}
}

func TestSlowCallNamesItsCause(t *testing.T) {
	info := wire.JobInfo{Terms: record.Job{Needs: record.Needs{Features: record.FeatureDurable}}}
	if got := slowCallText(info, "", 1<<20); !strings.HasPrefix(got, "waking the service · sending 1") {
		t.Errorf("asleep: %s", got)
	}
	info.Running = 1
	if got := slowCallText(info, "", 1); got != "the service has not replied yet" {
		t.Errorf("awake: %s", got)
	}
}
