package term

import "testing"

func TestCSVCellsAreEscaped(t *testing.T) {
	for text, want := range map[string]string{
		"=1+1": "'=1+1", "\t@A1": "'@A1", "a;-1": "a;'-1", "team=a-b": "team=a-b",
	} {
		if got := CSVCell(text); got != want {
			t.Errorf("%q: %q, want %q", text, got, want)
		}
	}
}
