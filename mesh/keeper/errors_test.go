package keeper

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"idlemesh/ledger"
	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// A rejected entry and a storage failure must have different error codes, because the client should retry only the
// storage failure.
func TestToWireError(t *testing.T) {
	for name, tc := range map[string]struct {
		err      error
		fallback wire.Code
		want     wire.Code
	}{
		"rule violation":       {account.ErrEntry, wire.Invalid, wire.Invalid},
		"idempotency conflict": {ledger.ErrConflict, wire.Invalid, wire.Invalid},
		"disk error":           {errors.New("input/output error"), wire.Internal, wire.Internal},
		"corruption":           {ledger.ErrCorrupt, wire.Internal, wire.Internal},
		"overdraft":            {&account.OverdraftError{}, wire.Invalid, wire.Funds},
		"full":                 {ledger.ErrFull, wire.Internal, wire.Funds},
		"wrong author":         {account.ErrAuthor, wire.Invalid, wire.Denied},
		"no such job":          {account.ErrUnknown, wire.Invalid, wire.NotFound},
		"a bad signature":      {record.ErrSignature, wire.Invalid, wire.Unverified},
		"closing":              {ledger.ErrClosed, wire.Internal, wire.Unavailable},
		"caller cancelled":     {context.Canceled, wire.Internal, wire.Unavailable},
	} {
		if got := toWireError(fmt.Errorf("append: %w", tc.err), tc.fallback); got.Code != tc.want {
			t.Errorf("%s: code %d, want %d", name, got.Code, tc.want)
		}
	}
}

func TestTooManyEntries(t *testing.T) {
	k := &Keeper{}
	_, err := k.append(t.Context(), wire.Caller{}, wire.AppendRequest{Entries: make([]record.Raw, maxEntries+1)})
	if !wire.Is(err, wire.Invalid) {
		t.Errorf("append: %v", err)
	}
}
