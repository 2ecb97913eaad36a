package main

import (
	"archive/zip"
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/txtar"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/proctest"
	"idlemesh/ledger"
	"idlemesh/ledger/record"
	"idlemesh/mesh/identity"
)

// A storedSample is an unpacked archive of testdata/stored, whose README describes the contents.
type storedSample struct{ *proctest.Mesh }

func unpackSample(t *testing.T, name string) storedSample {
	s := storedSample{proctest.New(t)}
	archive, err := zip.OpenReader(filepath.Join("testdata", "stored", name+".zip"))
	s.Check(err)
	defer archive.Close()
	s.Check(os.CopyFS(s.Dir, archive))
	// A key that other users can read is refused.
	s.Check(filepath.WalkDir(s.Dir, func(path string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		return os.Chmod(path, 0o700)
	}))
	return s
}

// checkAnswers repeats the recorded commands in a party's home. JSON may have gained fields, and any other output must
// have the same bytes.
func (s storedSample) checkAnswers(party string) {
	answers := txtar.Parse([]byte(s.ReadFile("answers.txtar"))).Files
	if len(answers) == 0 {
		s.Fatal("the sample has no answers")
	}
	for _, answer := range answers {
		output := s.MustExec(s.Command(party, strings.Fields(answer.Name)...)).Stdout
		var got, want any = output, string(answer.Data)
		if strings.HasSuffix(answer.Name, "-o json") {
			got = s.decode(output)
			want = s.decode(string(answer.Data))
		}
		for _, difference := range differences("output", got, want) {
			s.Errorf("%s: %s", answer.Name, difference)
		}
	}
}

func (s storedSample) decode(text string) (value any) {
	decoder := json.NewDecoder(strings.NewReader(text))
	decoder.UseNumber()
	s.Check(decoder.Decode(&value))
	return value
}

// differences lists the values in want that are missing from got or differ there.
func differences(path string, got, want any) (found []string) {
	switch want := want.(type) {
	case map[string]any:
		fields, _ := got.(map[string]any)
		for name, value := range want {
			found = append(found, differences(path+"."+name, fields[name], value)...)
		}
	case []any:
		elements, _ := got.([]any)
		if len(elements) != len(want) {
			return []string{fmt.Sprintf("%s has %d elements, want %d", path, len(elements), len(want))}
		}
		for i, value := range want {
			found = append(found, differences(fmt.Sprintf("%s[%d]", path, i), elements[i], value)...)
		}
	default:
		if got != want {
			return []string{fmt.Sprintf("%s is %#v, want %#v", path, got, want)}
		}
	}
	return found
}

// verifiedRows replays a ledger that no node has open, and returns its entries.
func (s storedSample) verifiedRows(dir string, m record.Signed[record.Mesh], key identity.Key) (rows []ledger.Row) {
	l, err := ledger.Open(dir, m, key, ledger.Config{})
	s.Check(err)
	defer l.Close()
	_, err = l.Verify(s.Context(), nil)
	s.Check(err)
	for row, err := range l.Query(s.Context(), ledger.Query{}) {
		s.Check(err)
		rows = append(rows, row)
	}
	return rows
}

// checkKeeperOpens opens a backup for writing, as its keeper does after a restore, and returns its verified entries.
func (s storedSample) checkKeeperOpens(backup string) []ledger.Row {
	m, err := localnode.ReadMesh(s.Path("mesh.cbor"))
	s.Check(err)
	key, err := identity.Open(s.Path("node.key"))
	s.Check(err)
	return s.verifiedRows(s.Path(backup), m, key)
}

func TestStoredLedgersKeepTheirEntriesBalancesAndProofs(t *testing.T) {
	const releasedLevel = 10
	for level := 1; level <= releasedLevel; level++ {
		name := fmt.Sprint("level-", level)
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := unpackSample(t, name)
			s.checkAnswers("reader")
			if record.Level(level).IsRetired() {
				s.checkKeeperOpens("before")
			}
			s.checkKeeperOpens("after")
		})
	}
}

func TestStoredTeamKeepsItsDirectivesItsCopyAndItsRestoration(t *testing.T) {
	t.Parallel()
	s := unpackSample(t, "team")
	s.checkAnswers("reader")
	rows := s.checkKeeperOpens("after")
	var actions []record.DirectiveAction
	for _, row := range rows {
		e, err := record.OpenEntry(row.Entry)
		s.Check(err)
		if e.Value.Directive != nil {
			actions = append(actions, e.Value.Directive.Action)
		}
	}
	wantActions := []record.DirectiveAction{record.DrainNode, record.ResumeNode, record.LimitSlots, record.RemoveMember}
	if !slices.Equal(actions, wantActions) {
		t.Errorf("the directives are %v, want %v", actions, wantActions)
	}

	// The copy holds the entries before the restoration, and opens for more.
	replica, err := ledger.OpenCopy(s.Path("copy"))
	s.Check(err)
	defer replica.Close()
	head, err := ledger.CopyHead(s.Path("copy"))
	s.Check(err)
	var copied, want [][]byte
	for row, err := range ledger.ReadCopy(s.Path("copy"), head.Size) {
		s.Check(err)
		copied = append(copied, row.Entry)
	}
	for _, row := range rows {
		e, err := record.OpenEntry(row.Entry)
		s.Check(err)
		if e.Value.Membership != nil && e.Value.Membership.Restores {
			break
		}
		want = append(want, row.Entry)
	}
	if len(want) == len(rows) || !reflect.DeepEqual(copied, want) {
		t.Errorf("the copy's %d entries are not the first %d of %d", len(copied), len(want), len(rows))
	}

	// The membership chain makes the restorer's node the only keeper, which notices that its ledger is missing.
	m, err := localnode.ReadMesh(s.Path("mesh.cbor"))
	s.Check(err)
	key, err := identity.Open(s.Path("node.key"))
	s.Check(err)
	if _, isKeeper := m.Value.Keeper(key.ID()); !isKeeper || len(m.Value.Keepers) != 1 {
		t.Errorf("the keepers are %v, want only %v", m.Value.Keepers, key.ID())
	}
	if localnode.CheckLedgerNotLost(s.Dir, m) == nil {
		t.Error("the keeper would start an empty ledger")
	}
}
