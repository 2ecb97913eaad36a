package marketsim

import (
	"reflect"
	"strings"
	"testing"
)

func TestReadJobsAsSpreadsheetsSaveThem(t *testing.T) {
	const clean = "creation_time,scheduled_time,deletion_time,num_gpu\n0,10,100.5,1\n60,60,660,2\n"
	want := []Job{{0, 90_500, 1}, {60_000, 600_000, 2}}
	for name, text := range map[string]string{
		"clean":       clean,
		"semicolons":  strings.NewReplacer(",", ";", ".", ",").Replace(clean),
		"tabs":        strings.ReplaceAll(clean, ",", "\t"),
		"CR":          strings.ReplaceAll(clean, "\n", "\r"),
		"blank lines": " \n" + strings.ReplaceAll(clean, "\n", "\r\n \r\n,,,\r\n"),
	} {
		if got, skipped, err := ReadJobs([]byte(text)); err != nil || skipped != 0 || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %v, %d skipped, %v", name, got, skipped, err)
		}
	}
	for _, row := range []string{"0;10;1,500;1", "0;10;1.500;1", "0;10", "0;10;100;1;7"} {
		if _, _, err := ReadJobs([]byte("creation_time;scheduled_time;deletion_time;num_gpu\n" + row)); err == nil ||
			!strings.Contains(err.Error(), "line 2") {
			t.Errorf("%s: %v", row, err)
		}
	}
}
