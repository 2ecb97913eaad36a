package lines

import (
	"fmt"
	"strings"
	"testing"
)

func TestUnusedKeysAreCountedUpToALimit(t *testing.T) {
	var u UnusedKeys
	u.Add("id", "system")
	u.Add("id")
	if got, want := u.String(), `"id", "system" (1 of 2 items)`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	for i := range 2 * maxUnusedKeys {
		u.Add(fmt.Sprint(i))
	}
	if got := u.String(); strings.Count(got, " items)") != maxUnusedKeys || !strings.HasSuffix(got, "and more") {
		t.Errorf("got %s", got)
	}
}
