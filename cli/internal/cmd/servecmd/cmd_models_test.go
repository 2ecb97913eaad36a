package servecmd

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"

	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/ledger/record"
)

func TestModelListFitsTheTerminal(t *testing.T) {
	for _, row := range []struct {
		name, licence, device string
		warm, wantColumns     int
	}{
		{"llama", "mit", "cpu", 0, 10},
		{"5wq2k7rnd3ab/whole", "mit", "cpu", 1, 9},
		{"5wq2k7rnd3ab/smollm2-135m-instruct", "apache-2.0", "NVIDIA GeForce RTX 4090", 3, 6},
	} {
		views := []modelView{{
			Name:   row.name,
			Family: "qwen3", Quantisation: "Q4_K", Licence: row.licence, Memory: 512 << 20,
			Figures: []catalogue.DeviceStats{{Device: row.device}}, Warm: make([]catalogue.Placement, row.warm),
		}}
		columns, shown := listColumns(views), 0
		for _, c := range columns {
			if !c.Wide {
				shown++
			}
		}
		if width := widthOf(columns, views); width > 100 || shown != row.wantColumns {
			t.Errorf("%s: %d columns take %d characters", row.name, shown, width)
		}
	}
}

func TestOnlyThePublisherSuppliesFigures(t *testing.T) {
	entry := func(publisher byte) catalogue.Entry {
		return catalogue.Entry{Origin: &catalogue.Origin{Publisher: record.NodeID{publisher}, Name: "m", Digest: "d"}}
	}
	if !isCopyOf(entry(1), catalogue.Published{Entry: entry(1)}) {
		t.Error("an entry does not match its own publication")
	}
	if isCopyOf(entry(1), catalogue.Published{Entry: entry(2)}) {
		t.Error("an entry matches a stranger's publication of the same files")
	}
}

func TestDiffusersPipelineGetsTheCommandThatExportsIt(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "it's")
	if err := os.CopyFS(dir, fstest.MapFS{"model_index.json": {}}); err != nil {
		t.Fatal(err)
	}
	if _, _, _, err := catalogue.LocatePipeline(dir); err != catalogue.ErrNotExported {
		t.Errorf("got %v", err)
	}
	for source, want := range map[string]string{
		"hf:stabilityai/sdxl-turbo": ` 'stabilityai/sdxl-turbo' sdxl-turbo-export && meshctl models add sdxl-turbo-export`,
		"it's":                      ` 'it'\''s' it-s-export && `,
	} {
		if got := exportCommand(source); !strings.Contains(got, want) {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
