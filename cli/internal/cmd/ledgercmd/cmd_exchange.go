package ledgercmd

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/exchange"
	"idlemesh/cli/internal/exchange/stripepay"
	"idlemesh/cli/internal/handover"
	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
)

// ExchangeCommand returns `meshctl exchange`.
func (t Commands) ExchangeCommand() *cli.Command {
	commands := []*cli.Command{
		{
			Name: "show", Usage: "Show the price of credits and how to pay",
			Description: "meshctl exchange show", Action: term.NoOperands(t.exchangeShow),
		},
		{
			Name: "set", Usage: "Set the price of credits (requires the mint's key); omitted flags keep their values",
			Flags: []cli.Flag{
				&cli.StringFlag{Name: "currency", Usage: "ISO 4217 `CODE` of the currency, such as EUR"},
				&cli.StringFlag{Name: "rate", Usage: "`PRICE` of one credit, such as 0.10"},
				&cli.StringFlag{Name: "instructions", Usage: "Public `TEXT` that tells buyers how to pay you by hand"},
				&cli.StringFlag{Name: "url", Usage: "Public `URL` of 'meshctl exchange run'; empty for payments by hand"},
			},
			Description: "meshctl exchange set --currency EUR --rate 0.10 --instructions \"Pay to IBAN DE00 …\"\n" +
				"meshctl exchange set --url https://pay.example.org",
			Action: term.NoOperands(t.exchangeSet),
		},
		{
			Name: "run", Usage: "Take and make payments through Stripe until Ctrl-C; " +
				"set STRIPE_SECRET_KEY and STRIPE_WEBHOOK_SECRET",
			Flags: []cli.Flag{
				&cli.StringFlag{Name: "http", Value: "127.0.0.1:7120", Usage: "Serve webhooks and members on `ADDR`"},
				&cli.StringFlag{Name: "http-cert",
					Usage: "Serve HTTPS with the certificate chain and private key in the PEM `FILE`"},
				&cli.StringFlag{Name: "daily-limit", Value: "1000",
					Usage: "Pay at most `CREDITS` in 24 hours without your approval"},
				&cli.StringFlag{Name: "stripe-api", Usage: "Call a mock of Stripe's API at `URL`"},
			},
			Description: "meshctl exchange run --http :443 --http-cert pay.pem", Action: term.NoOperands(t.exchangeRun),
		},
		{
			Name: "withdrawals", Usage: "List the pending withdrawals",
			Flags:       []cli.Flag{&cli.BoolFlag{Name: "all", Usage: "Also list those that were paid or cancelled"}},
			Description: "meshctl exchange withdrawals", Action: term.NoOperands(t.listWithdrawals),
		},
		{
			Name: "approve", Usage: "Let the exchange pay a withdrawal of granted credits (requires the mint's key)",
			ArgsUsage: "WITHDRAWAL", Description: "meshctl exchange approve WITHDRAWAL",
			Action: term.WithOperands(1, 1, t.approveWithdrawal),
		},
		{
			Name:      "chargeback",
			Usage:     "Take back the credits of a reversed payment (requires the mint's key and a quorum of keepers)",
			ArgsUsage: "ACCOUNT CREDITS",
			Flags: append(ApprovalFlags(),
				&cli.StringFlag{Name: "external", Usage: "Single-use `REF` of the refund or dispute (required)"}),
			Description: "meshctl exchange chargeback ACCOUNT 10 --external re_123 --approve",
			Action:      term.WithOperands(2, 2, t.chargeBack),
		},
	}
	return &cli.Command{Name: "exchange", Usage: "Sell credits for money, and pay withdrawals", Subcommands: commands}
}

func (t Commands) chargeBack(c *cli.Context, args []string) error {
	from, errFrom := t.PartyID(c, args[0])
	amount, errAmount := amountOf(c, args[1])
	external, errExternal := externalOf(c)
	if err := cmp.Or(errFrom, errAmount, errExternal); err != nil {
		return err
	}
	back := record.Chargeback{From: from, Amount: amount, External: external}
	return t.Approved(c, record.Entry{Kind: record.TypeChargeback, Chargeback: &back}, mintOnly)
}

// termsOf returns the price of credits, or an error if the mesh has none.
func termsOf(ctx context.Context, cl *client.Client) (record.ExchangeTerms, error) {
	terms, err := cl.ExchangeTerms(ctx)
	if err != nil || terms.Price > 0 {
		return terms, err
	}
	next := "ask the operator for an invitation, or to run: meshctl account deposit " + cl.ID().String() +
		" CREDITS --external REF"
	if cl.Mesh().Value.Mint.ID() == cl.ID() {
		next = "meshctl exchange set --currency EUR --rate 0.10"
	}
	return terms, &term.Refusal{Status: 5, Text: "this mesh has set no price for its credits", Next: next}
}

func (t Commands) exchangeShow(c *cli.Context) error {
	return localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) error {
		terms, err := termsOf(ctx, cl)
		if err != nil {
			return err
		}
		return t.showTerms(c, terms)
	})
}

func (t Commands) showTerms(c *cli.Context, terms record.ExchangeTerms) error {
	return term.Show(t.Terminal, c, terms, []term.Column[record.ExchangeTerms]{
		{Head: "rate", Cell: exchange.Rate},
		{Head: "payments", Cell: func(v record.ExchangeTerms) string { return cmp.Or(v.URL, "by hand") }},
		{Head: "instructions", Cell: func(v record.ExchangeTerms) string { return v.Instructions }},
	})
}

// amendTerms applies the flags of `exchange set`.
func amendTerms(c *cli.Context, terms *record.ExchangeTerms) error {
	if c.IsSet("currency") {
		code := strings.ToUpper(strings.TrimSpace(c.String("currency")))
		if code != terms.Currency && !c.IsSet("rate") {
			return errors.New("a new --currency needs a --rate")
		}
		terms.Currency = code
	}
	if c.IsSet("rate") {
		price, err := record.ParseAmount(c.String("rate"))
		if err != nil {
			return fmt.Errorf("--rate: %q: expected a price with a decimal point, such as 0.10", c.String("rate"))
		}
		terms.Price = uint64(price)
	}
	if c.IsSet("instructions") {
		terms.Instructions = c.String("instructions")
	}
	if c.IsSet("url") {
		terms.URL = strings.TrimRight(c.String("url"), "/")
	}
	if err := terms.Validate(); err != nil || terms.URL == "" {
		return err
	}
	return cmp.Or(exchange.CheckURL(terms.URL), stripepay.CheckCurrency(terms.Currency))
}

func (t Commands) exchangeSet(c *cli.Context) error {
	return t.asMint(c, func(ctx context.Context, cl *client.Client) error {
		terms, err := cl.ExchangeTerms(ctx)
		if err != nil {
			return err
		}
		if err := amendTerms(c, &terms); err != nil {
			return term.Usage("meshctl exchange set --help", "exchange set: %v", err)
		}
		e := record.Entry{Kind: record.TypeExchange, Idem: idempotencyKey(c), Exchange: &terms}
		if _, err := cl.Append(ctx, e); err != nil {
			return err
		}
		return t.showTerms(c, terms)
	})
}

func (t Commands) exchangeRun(c *cli.Context) error {
	cfg := stripepay.Config{API: c.String("stripe-api"),
		Key:           strings.TrimSpace(os.Getenv("STRIPE_SECRET_KEY")),
		WebhookSecret: strings.TrimSpace(os.Getenv("STRIPE_WEBHOOK_SECRET"))}
	if cfg.Key == "" || cfg.WebhookSecret == "" {
		return term.Usage("copy both from the Developers section of Stripe's dashboard",
			"exchange run: set the environment variables STRIPE_SECRET_KEY and STRIPE_WEBHOOK_SECRET")
	}
	limit, err := record.ParseAmount(c.String("daily-limit"))
	if err != nil {
		return term.Usage("", "exchange run: --daily-limit: %v", err)
	}
	restore := t.OutliveLogReader()
	defer restore()
	home, err := localnode.Home(c)
	if err != nil {
		return err
	}
	return t.asMint(c, func(ctx context.Context, cl *client.Client) error {
		terms, errTerms := termsOf(ctx, cl)
		params, errParams := cl.Params(ctx)
		if err := cmp.Or(errTerms, errParams); err != nil {
			return err
		}
		if terms.URL == "" {
			return term.Usage("meshctl exchange set --url https://pay.example.org",
				"exchange run: members and Stripe need the exchange's public address")
		}
		cfg.Mesh, cfg.MeshName, cfg.Done = cl.Mesh().Ref(), cl.Mesh().Value.Name, terms.URL+exchange.DonePath
		cfg.Dir = filepath.Join(home, "payees")
		x := &exchange.Exchange{Mesh: cfg.Mesh, Ledger: cl, Provider: stripepay.New(cfg), MaxOrder: params.DailyMint,
			DailyLimit: limit, Now: time.Now, Log: slog.New(term.NewEventLog(t.Err))}
		l, err := listen(c)
		if err != nil {
			return err
		}
		handover.Report(ctx, "exchange", cfg.API, x.DailyLimit, l.Addr().String(), l)
		x.Log.Info("started", "at", l.Addr(), "webhook", terms.URL+exchange.WebhookPath,
			"events", strings.Join(stripepay.Events(), ","))
		return serveExchange(ctx, x, l)
	})
}

func listen(c *cli.Context) (net.Listener, error) {
	l, err := net.Listen("tcp", c.String("http"))
	if err != nil {
		return nil, &term.Refusal{Status: 1, Text: "exchange run: " + err.Error(),
			Next: "choose another address with --http"}
	}
	if file := c.String("http-cert"); file != "" {
		cert, err := tls.LoadX509KeyPair(file, file)
		if err != nil {
			l.Close()
			return nil, term.Usage("cat fullchain.pem privkey.pem > FILE", "exchange run: --http-cert: %v", err)
		}
		l = tls.NewListener(l, &tls.Config{Certificates: []tls.Certificate{cert}})
	}
	return l, nil
}

// serveExchange runs until ctx is cancelled. It does not wait for requests in progress, because each can be repeated.
func serveExchange(ctx context.Context, x *exchange.Exchange, l net.Listener) error {
	var work sync.WaitGroup
	defer work.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s := &http.Server{Handler: x.Handler(), ReadTimeout: 30 * time.Second, IdleTimeout: time.Minute,
		ErrorLog: slog.NewLogLogger(x.Log.Handler(), slog.LevelDebug)}
	work.Go(func() {
		x.Run(ctx)
		s.Close()
	})
	if err := s.Serve(l); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}
