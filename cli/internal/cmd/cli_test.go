package cmd

import (
	"bytes"
	"context"
	"strings"
	"testing"
)

func TestCompletedCommandIgnoresCancellation(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if got := Run(ctx, []string{"meshctl", "version"}, strings.NewReader(""), new(bytes.Buffer),
		new(bytes.Buffer)); got != 0 {
		t.Errorf("got status %d for a command that completed despite a cancelled context, want 0", got)
	}
}

func TestCompletion(t *testing.T) {
	for in, want := range map[string]string{
		"":              "completion",
		"key ":          "new\nshow\n",
		"comp":          "completion\n",
		"-o ":           "table\nwide\njson\nyaml\nname\n",
		"version --out": "--output\n",
		"completion z":  "zsh\n",
		"key show -- ":  "",
	} {
		var b bytes.Buffer
		if status := Run(t.Context(), append([]string{"meshctl", completeName}, strings.Split(in, " ")...), nil,
			&b, &b); status != 0 || !strings.Contains(b.String(), want) || want == "" && b.Len() > 0 {
			t.Errorf("%q: status %d, %q; want %q", in, status, b.String(), want)
		}
	}
}
