package marketcmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/jobspec"
	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/wire"
)

var reserveFilters = []string{"node", "gpu", "min-vram", "region", "min-reliability", "max-rtt"}

// reserveLead is how far in the future a reservation starts when the user passes `--from now`.
const reserveLead = 2 * time.Second

func (t Commands) reserveCommand() *cli.Command {
	return &cli.Command{
		Name: "reserve", Usage: "Reserve a device for a time window; your jobs then run on it at no extra cost",
		Flags: jobFlags(reserveFilters,
			&cli.StringFlag{
				Name:  "from",
				Value: "now",
				Usage: "Start `TIME`: now, 20:00, 2027-01-15 20:00, or a delay such as 2h",
			},
			&cli.StringFlag{Name: "for", Value: "1h", Usage: "Reserve the device for `DURATION`"},
			&cli.StringFlag{
				Name:  "max-total",
				Usage: "Book the cheapest offer if it costs at most `CREDITS`; without this flag, offers are only listed",
			}),
		Description: "meshctl market reserve --from 20:00 --for 4h --gpu 4090\n" +
			"meshctl market reserve --from 20:00 --for 4h --gpu 4090 --max-total 3",
		Action: term.NoOperands(t.reserve),
	}
}

// parseStart parses the start of a reservation. A time of day means its next occurrence, in the time zone of the
// "now" parameter.
func parseStart(s string, now time.Time) (time.Time, error) {
	at, err := humanize.ParseTime(s, now, humanize.Future)
	if at.Equal(now) {
		at = now.Add(reserveLead)
	}
	return at, err
}

func readWindow(c *cli.Context) (w record.Window, _ error) {
	now := time.Now()
	from, err := parseStart(c.String("from"), now)
	if err != nil {
		return w, term.Usage("", "market reserve: --from: %v", err)
	}
	length, err := jobspec.ParseTime(c.String("for"))
	if err != nil {
		return w, term.Usage("", "market reserve: --for: %v", err)
	}
	if w = (record.Window{From: record.At(from), Until: record.At(from.Add(length))}); from.Before(now) ||
		w.Until > record.At(now)+account.BookAhead {
		return w, term.Usage("", "market reserve: the reservation must be within the next 30 days")
	}
	return w, nil
}

func (t Commands) reserve(c *cli.Context) error {
	wanted, err := readJobFlags(c, append([]string{"max-total"}, reserveFilters...))
	if _, errWindow := readWindow(c); err != nil || errWindow != nil {
		return cmp.Or(err, errWindow)
	}
	return localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) error {
		// Parse the window again, because `--from now` depends on the current time and connecting took a while.
		w, err := readWindow(c)
		if err = cmp.Or(err, wanted.ResolveNode(ctx, cl)); err != nil {
			return err
		}
		offers, err := vacancies(ctx, cl, wanted.Needs, w)
		if err != nil {
			return err
		}
		best := offers[0]
		hint := "the same command with --max-total " + humanize.Credits(best.Price)
		switch {
		case wanted.MaxTotal == 0:
			defer t.State("to book", hint)
			return term.List(t.Terminal, c, offers, reservationColumns()[1:])
		case best.Price > wanted.MaxTotal:
			return &wire.Error{
				Code: wire.NoMatch, Text: fmt.Sprintf("market reserve: the cheapest reservation costs %s cr",
					humanize.Credits(best.Price)), Next: hint,
			}
		}
		if err := client.Retry(ctx, func() error { return cl.Reserve(ctx, best.signed) }); err != nil {
			return err
		}
		return term.Show(t.Terminal, c, viewReservation(wire.Booked{Signed: best.signed}), reservationColumns())
	})
}

// vacancies returns the offers for a window, cheapest first. It fails if there are none.
func vacancies(
	ctx context.Context, cl *client.Client, needs record.Needs, w record.Window,
) (offers []reservationView, _ error) {
	list, err := cl.Vacancies(ctx, needs, w)
	if err != nil {
		return nil, err
	}
	var why []string
	for _, v := range list {
		if v.Terms != nil {
			offers = append(offers, reservationView{Reservation: v.Terms.Value, State: "offered", signed: *v.Terms})
		} else if len(why) < 5 {
			why = append(why, v.Node.Short()+" "+v.Why)
		}
	}
	if len(offers) == 0 {
		return nil, &wire.Error{
			Code: wire.NoMatch, Text: "market reserve: " + cmp.Or(strings.Join(why, "; "),
				"no gold-tier node meets the requirements"), Next: "meshctl market offers --tier gold",
		}
	}
	slices.SortFunc(offers, func(x, y reservationView) int { return cmp.Compare(x.Price, y.Price) })
	return offers, nil
}

type reservationView struct {
	ID string `json:"reservation,omitempty"`
	record.Reservation
	State    string                   `json:"state"`
	Measured *record.Objectives       `json:"measured,omitempty"`
	Bill     *account.ReservationBill `json:"bill,omitempty"`

	signed record.Signed[record.Reservation]
}

func viewReservation(b wire.Booked) reservationView {
	v := reservationView{ID: b.Ref().ReservationID(), Reservation: b.Value, State: "booked", signed: b.Signed}
	if b.End == nil {
		if record.At(time.Now()) >= v.Window.From {
			v.State = "active"
		}
		return v
	}
	v.State, v.Measured, v.Bill = "kept", b.End.Measured, new(account.BillReservation(b.Value, b.End.Measured, b.Ended))
	if v.Measured == nil {
		v.State = "cancelled"
	} else if len(v.Bill.Missed) > 0 {
		v.State = "missed"
	}
	return v
}

func objectivesText(o *record.Objectives) string {
	if o == nil {
		return ""
	}
	s := fmt.Sprintf("%g %% up, starts in %s", float64(o.Availability/100)/100, humanize.Span(o.StartWithin))
	if o.P95 > 0 {
		s += ", p95 " + humanize.Span(o.P95)
	}
	return s
}

func (v reservationView) stateText() string {
	if v.Bill == nil {
		return v.State
	}
	s := strings.TrimSpace(v.State+" "+strings.Join(v.Bill.Missed, ", ")) + ": paid " + humanize.Credits(v.Bill.Paid)
	if v.Bill.Forfeited > 0 {
		s += ", and the tenant got the guarantee"
	}
	return s
}

func reservationColumns() []term.Column[reservationView] {
	return []term.Column[reservationView]{
		{Head: "reservation", Cell: func(v reservationView) string { return v.ID }},
		term.PartyColumn("node", func(v reservationView) record.NodeID { return v.Node }),
		{Head: "device", Cell: func(v reservationView) string { return term.Device(v.Device) }},
		{Head: "from", Cell: func(v reservationView) string { return formatTime(v.Window.From) }},
		{Head: "for", Cell: func(v reservationView) string { return humanize.Span(v.Window.Until - v.Window.From) }},
		{Head: "price", Cell: func(v reservationView) string { return humanize.Credits(v.Price) }},
		{Head: "guarantee", Cell: func(v reservationView) string { return humanize.Credits(v.Guarantee) }, Wide: true},
		{Head: "promised", Cell: func(v reservationView) string { return objectivesText(&v.Promised) }, Wide: true},
		{Head: "measured", Cell: func(v reservationView) string { return objectivesText(v.Measured) }, Wide: true},
		{Head: "state", Cell: reservationView.stateText},
	}
}

func (t Commands) reservationsCommand() *cli.Command {
	return &cli.Command{
		Name: "reservations", Usage: "List your reservations and their outcome",
		Flags: []cli.Flag{
			&cli.BoolFlag{
				Name:  "node",
				Usage: "List the reservations that tenants made on this node, instead of yours",
			},
		},
		Description: "meshctl market reservations\nmeshctl market reservations --node -o wide",
		Action: term.NoOperands(func(c *cli.Context) error {
			return localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) error {
				rows, err := reservations(ctx, c, cl, "")
				if err != nil {
					return err
				}
				return term.List(t.Terminal, c, rows, reservationColumns())
			})
		}),
	}
}

// reservations lists the reservations whose ID has the given prefix.
func reservations(
	ctx context.Context, c *cli.Context, cl *client.Client, prefix string,
) (rows []reservationView, err error) {
	q := wire.QueryRequest{Account: cl.ID()}
	if c.Bool("node") {
		if q.Account, err = ownNode(c); err != nil {
			return nil, err
		}
		q = wire.QueryRequest{Node: q.Account}
	}
	list, err := cl.Reservations(ctx, q)
	for _, b := range list {
		if strings.HasPrefix(b.Ref().String(), strings.TrimPrefix(prefix, "r-")) {
			rows = append(rows, viewReservation(b))
		}
	}
	return rows, err
}

func (t Commands) cancelCommand() *cli.Command {
	return &cli.Command{
		Name: "cancel", Usage: "Cancel a reservation before it starts; the fee is 10% of its price",
		ArgsUsage:   "RESERVATION",
		Description: "meshctl market cancel r-5wq2k7rn",
		Action: term.WithOperands(1, 1, func(c *cli.Context, args []string) error {
			return localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) error {
				rows, err := reservations(ctx, c, cl, args[0])
				if err == nil && (len(rows) != 1 || strings.TrimPrefix(args[0], "r-") == "") {
					err = &wire.Error{
						Code: wire.NotFound,
						Text: fmt.Sprintf("market cancel: %q does not name one of your reservations", args[0]),
						Next: "meshctl market reservations",
					}
				}
				if err == nil {
					err = cl.CancelReservation(ctx, rows[0].signed.Ref())
				}
				if err == nil {
					rows, err = reservations(ctx, c, cl, args[0])
				}
				if err != nil {
					return err
				}
				return term.List(t.Terminal, c, rows, reservationColumns())
			})
		}),
	}
}
