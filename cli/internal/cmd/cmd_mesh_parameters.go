package cmd

import (
	"context"
	"encoding/json"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/cmd/ledgercmd"
	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/wire"
)

func (t commands) parametersCommand() *cli.Command {
	return &cli.Command{
		Name:      "parameters",
		Usage:     "Show the mesh's parameters, or change them with the approval of a quorum of keepers",
		ArgsUsage: "[KEY=VALUE…]",
		Flags: append(ledgercmd.ApprovalFlags(),
			&cli.StringFlag{Name: "from", DefaultText: "the first midnight UTC that is at least a day away",
				Usage: "`DATE` and time (UTC) at which the change takes effect, at least a day ahead"}),
		Description: "meshctl mesh parameters\n" +
			"meshctl mesh parameters fee_ppm=20000 --approve\n" +
			"meshctl mesh parameters fee_ppm=20000 --from 2027-01-01T00:00:00Z --approval-out approval",
		Action: term.WithOperands(0, 32, t.parameters),
	}
}

// A paramsView is the printed form of the mesh's parameters. Embedding keeps all keys at one level.
type paramsView struct {
	FLOPS          uint64        `json:"reference_flops"`
	Bandwidth      uint64        `json:"reference_bytes_per_second"`
	GuestDiv       uint64        `json:"guest_cpu_ms_per_work_unit"`
	Reserve        record.Amount `json:"reserve_ucr_per_hour"`
	Holdback       uint32        `json:"holdback_ppm"`
	Fee            uint32        `json:"fee_ppm"`
	DailyMint      record.Amount `json:"daily_mint_ucr"`
	AllowSimulated bool          `json:"simulated_devices_earn"`
	VestDays       uint32        `json:"holdback_vests_days"`
	Unbond         record.Millis `json:"unbond_ms"`
	Slash          uint32        `json:"slash_ppm"`
	Challenge      record.Amount `json:"challenge_ucr"`
	record.NewcomerParams
	record.RentParams
	record.BadgeParams
	record.AccessParams
	Team bool `json:"team"`
}

func viewParams(p record.Params) paramsView {
	return paramsView{p.FLOPS, p.Bandwidth, p.GuestDiv, p.Reserve, p.Holdback, p.Fee, p.DailyMint, p.AllowSimulated,
		p.VestDays, p.Unbond, p.Slash, p.Challenge, p.Newcomers, p.Rent, p.Badges, p.Access, p.Team}
}

func (v paramsView) params() record.Params {
	return record.Params{
		FLOPS: v.FLOPS, Bandwidth: v.Bandwidth, GuestDiv: v.GuestDiv, Reserve: v.Reserve, Holdback: v.Holdback,
		Fee: v.Fee, DailyMint: v.DailyMint, AllowSimulated: v.AllowSimulated, VestDays: v.VestDays, Unbond: v.Unbond,
		Slash: v.Slash, Challenge: v.Challenge, Newcomers: v.NewcomerParams, Rent: v.RentParams, Badges: v.BadgeParams,
		Access: v.AccessParams, Team: v.Team,
	}
}

// A scheduleView is the printed form of the current and scheduled mesh parameters.
type scheduleView struct {
	Changes uint32      `json:"changes"` // number of parameter changes recorded in the ledger
	Now     paramsView  `json:"now"`
	Next    *paramsView `json:"next"` // parameters after the scheduled change; nil if no change is scheduled
	From    *term.Stamp `json:"from"`
}

func (t commands) parameters(c *cli.Context, args []string) (err error) {
	var (
		s    account.Schedule
		file record.Params
	)
	err = localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) (err error) {
		file = cl.Mesh().Value.Params
		s, err = scheduleOf(ctx, cl)
		return err
	})
	if err != nil {
		return err
	}
	now := record.At(time.Now())
	if len(args) == 0 {
		err := term.RefuseFlags(c, "approve approval approval-out from", "applies only to a change",
			"name the change as KEY=VALUE")
		if err != nil {
			return err
		}
		return t.showParameters(c, s, file, now)
	}
	change := record.Change{
		N: s.N + 1, Params: s.At(file, max(now, s.From)), From: record.Millis(account.Day(now)+2) * 86_400_000,
	}
	if when := c.String("from"); when != "" {
		at, err := humanize.ParseDate(when)
		if err != nil {
			return term.Usage("", "mesh parameters: --from: %v", err)
		}
		change.From = record.At(at)
	}
	if err := setParams(&change.Params, args); err != nil {
		return err
	}
	return t.ledger().Approved(c, record.Entry{Kind: record.TypeParams, Change: &change}, nil)
}

// scheduleOf reads the history of parameter changes from the ledger.
func scheduleOf(ctx context.Context, cl *client.Client) (s account.Schedule, err error) {
	file := cl.Mesh().Value.Params
	for row, err := range cl.Query(ctx, wire.QueryRequest{Kind: record.TypeParams}) {
		if err != nil {
			return s, err
		}
		e, err := row.Open(record.TypeParams)
		if err != nil {
			return s, err
		}
		s = s.After(row.Time, file, *e.Value.Change)
	}
	return s, nil
}

// setParams applies KEY=VALUE arguments to p. The keys are the parameter names that `meshctl mesh parameters` prints.
func setParams(p *record.Params, args []string) error {
	v := viewParams(*p)
	for _, a := range args {
		key, value, _ := strings.Cut(a, "=")
		if strings.HasPrefix(key, "reference_") || strings.HasPrefix(key, "guest_") {
			return term.Usage("",
				"mesh parameters: %s cannot be changed, because nodes read this value from the mesh file to meter work",
				key)
		}
		one, err := json.Marshal(map[string]json.RawMessage{key: json.RawMessage(value)})
		if err == nil {
			d := json.NewDecoder(strings.NewReader(string(one)))
			d.DisallowUnknownFields()
			err = d.Decode(&v)
		}
		if err != nil {
			return term.Usage("meshctl mesh parameters",
				"mesh parameters: %q: expected KEY=VALUE with a known key and an integer, true or false", a)
		}
	}
	*p = v.params()
	return nil
}

type parameterRow struct{ key, now, next string }

func (t commands) showParameters(c *cli.Context, s account.Schedule, file record.Params, now record.Millis) error {
	v := scheduleView{Changes: s.N, Now: viewParams(s.At(file, now))}
	if s.N > 0 && now < s.From {
		next, from := viewParams(s.Next), term.Stamp(s.From)
		v.Next, v.From = &next, &from
	}
	if done, err := t.Encode(c, v); done {
		return err
	}
	is, err := fields(v.Now)
	if err != nil {
		return err
	}
	rows := make([]parameterRow, len(is))
	for i, f := range is {
		rows[i] = parameterRow{key: f[0], now: f[1]}
	}
	cols := []term.Column[parameterRow]{
		{Head: "parameter", Cell: func(r parameterRow) string { return r.key }},
		{Head: "now", Cell: func(r parameterRow) string { return r.now }},
	}
	if v.Next != nil {
		next, err := fields(*v.Next)
		if err != nil {
			return err
		}
		for i, f := range next {
			rows[i].next = f[1]
		}
		cols = append(cols, term.Column[parameterRow]{
			Head: "from " + v.From.String(), Cell: func(r parameterRow) string { return r.next },
		})
	}
	return term.List(t.Terminal, c, rows, cols)
}

// fields returns the JSON keys and values of p, in order.
func fields(p paramsView) (out [][2]string, err error) {
	b, err := json.Marshal(p)
	if err != nil {
		return nil, err
	}
	// Splitting is safe because all values are numbers or booleans.
	for f := range strings.SplitSeq(strings.Trim(string(b), "{}"), ",") {
		key, value, _ := strings.Cut(f, ":")
		out = append(out, [2]string{strings.Trim(key, `"`), value})
	}
	return out, nil
}

// initialParams returns the parameters of a new mesh: the defaults, changed by the flags of `mesh init`.
func initialParams(c *cli.Context) (record.Params, error) {
	p := record.ParamsAt(record.LatestLevel)
	if c.Bool("team") {
		p = record.TeamParams()
	}
	p.AllowSimulated = c.Bool("simulated")
	if err := setParams(&p, c.StringSlice("parameter")); err != nil {
		return p, err
	}
	if err := account.CheckParams(p, record.LatestLevel); err != nil {
		return p, term.Usage("", "mesh init: --parameter: %v", err)
	}
	return p, nil
}
