package term

import (
	"strings"
	"testing"

	"idlemesh/ledger/record"
)

func TestWeek(t *testing.T) {
	lines := strings.Split(Week(map[int]record.Amount{0: 100, 2: 200, 3: 300, 167: 400}), "\n")
	if !strings.HasPrefix(lines[1], "Mon  ░░· ▒▒▓▓· ") || lines[7] != "Sun  "+strings.Repeat("· ", 23)+"██" {
		t.Errorf("the week is\n%s", strings.Join(lines, "\n"))
	}
}
