package dispute

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"

	"idlemesh/ledger/record"
)

func TestOwnerIsToldOfAnAppealThatCannotBePosted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		s := New(Config{
			Post: func(context.Context, record.Entry) error { return errors.New("no keeper responds") },
			Log:  slog.New(slog.NewTextHandler(&log, nil)),
		})
		s.appeal(t.Context(), record.Ref{1})
		if !strings.Contains(log.String(), "meshctl ledger appeal") {
			t.Errorf("got the log %q, want the command to appeal by hand", &log)
		}
	})
}
