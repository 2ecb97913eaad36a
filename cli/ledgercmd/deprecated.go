package ledgercmd

import (
	"context"

	"idlemesh/cli/internal/ledgerview"
	"idlemesh/ledger/account"
	"idlemesh/ledger/books"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/wire"
)

// Deprecated: Use [ledgerview.EntryView].
type EntryView = ledgerview.EntryView

// Deprecated: Use [ledgerview.NewReplay].
func NewReplay(mesh record.Signed[record.Mesh]) (*ledgerview.Replay, error) {
	return ledgerview.NewReplay(mesh)
}

// Deprecated: Use [ledgerview.ReceiptView].
type ReceiptView = ledgerview.ReceiptView

// Deprecated: Use [ledgerview.Replay].
type Replay = ledgerview.Replay

// Deprecated: Use [ledgerview.Search].
func Search(
	ctx context.Context, cl *client.Client, q wire.QueryRequest, value func(flag string) string,
) ([]ledgerview.EntryView, error) {
	entries, _, err := ledgerview.Search(ctx, cl, q, value)
	return entries, err
}

// Deprecated: Use [ledgerview.StatementOf].
func StatementOf(
	ctx context.Context, src ledgerview.Source, party record.NodeID, since record.Millis, until record.Millis,
) (*books.Statement, error) {
	return ledgerview.StatementOf(ctx, src, party, since, until)
}

// Deprecated: Use [ledgerview.Totals].
func Totals(
	ctx context.Context, cl *client.Client, progress func(done uint64, total uint64),
) (map[account.Kind]int64, uint64, error) {
	return ledgerview.Totals(ctx, cl, progress)
}

// Deprecated: Use [ledgerview.ViewEntry].
func ViewEntry(index uint64, at record.Millis, e record.Signed[record.Entry]) (ledgerview.EntryView, error) {
	return ledgerview.ViewEntry(index, at, e)
}

// Deprecated: Use [ledgerview.ViewReceipt].
func ViewReceipt(r record.Signed[record.Receipt]) *ledgerview.ReceiptView {
	return ledgerview.ViewReceipt(r)
}
