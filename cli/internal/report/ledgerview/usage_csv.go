package ledgerview

import (
	"context"
	"encoding/csv"
	"fmt"
	"io"

	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
)

// WriteUsageCSV writes rows for a spreadsheet. A local copy of the ledger gives no names.
func WriteUsageCSV(ctx context.Context, w io.Writer, src Source, rows []Usage) (err error) {
	var names map[record.NodeID]string
	if cl, ok := src.(*client.Client); ok {
		var ids []record.NodeID
		for _, r := range rows {
			ids = append(ids, r.Member, r.Owner)
		}
		if names, err = cl.Names(ctx, ids...); err != nil {
			return err
		}
	}
	lines := [][]string{
		{"month", "member", "member_name", "owner", "owner_name", "node", "device", "attempts", "seconds", "gpu_seconds"},
	}
	for _, r := range rows {
		lines = append(lines, []string{
			r.Month, r.Member.String(), term.CSVCell(names[r.Member]), r.Owner.String(), term.CSVCell(names[r.Owner]),
			r.Node.String(), term.CSVCell(r.Device), fmt.Sprint(r.Attempts),
			fmt.Sprintf("%.3f", r.Time.Duration().Seconds()), fmt.Sprintf("%.6f", float64(r.Work)/1e9),
		})
	}
	return csv.NewWriter(w).WriteAll(lines)
}
