package localnode

import (
	"flag"
	"log/slog"
	"testing"

	"github.com/urfave/cli/v2"
)

func TestReadHub(t *testing.T) {
	for _, row := range []struct{ flag, variable, endpoint, want string }{
		{"", "", "", "https://huggingface.co"},
		{"", "", "http://a", "http://a"},
		{"", "off", "http://a", ""},
		{"http://b/mirror", "off", "", "http://b/mirror"},
		{"off", "http://a", "", ""},
		{"", "", "https://user:password@a", ""},
		{"https://user:password@a", "", "", "error"},
		{"", "a.example", "", "error"},
	} {
		t.Setenv(hubVariable, row.variable)
		t.Setenv("HF_ENDPOINT", row.endpoint)
		flags := flag.NewFlagSet("", flag.ContinueOnError)
		flags.Bool("gateway", true, "")
		flags.String("hub", "", "")
		if row.flag != "" {
			flags.Set("hub", row.flag)
		}
		got, err := ReadHub(cli.NewContext(nil, flags, nil), slog.New(slog.DiscardHandler))
		if err != nil {
			got = "error"
		}
		if got != row.want {
			t.Errorf("%+v: got %q, %v", row, got, err)
		}
	}
}
