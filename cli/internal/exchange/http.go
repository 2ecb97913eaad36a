package exchange

import (
	"bytes"
	"context"
	"crypto"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/wire"
)

// A Request is what a member signs to ask the exchange for a link.
type Request struct {
	Mesh record.Ref    `cbor:"1,keyasint"`
	At   record.Millis `cbor:"2,keyasint"`
	// Buy is the number of credits to buy. Zero asks for the page on which the member gives payout details.
	Buy record.Amount `cbor:"3,keyasint,omitempty"`
	// Contact is used when the member gives payout details for the first time.
	Contact Contact `cbor:"4,keyasint,omitzero"`
}

// Type implements record.Record.
func (Request) Type() record.Type { return "idlemesh/exchange-request" }

// A Reply holds a link or an error. It has neither if the member's payout details are complete.
type Reply struct {
	URL   string `json:"url,omitempty"`
	Error string `json:"error,omitempty"`
	Next  string `json:"next,omitempty"` // a command that may resolve the error
}

// Paths below the exchange's URL.
const (
	WebhookPath = "/webhook"
	DonePath    = "/done" // where the provider's pages send a member afterwards
	requestPath = "/request"
)

const (
	maxBody = 1 << 20
	// requestLife limits the time in which a copy of a request can be used.
	requestLife = 5 * time.Minute
	callTimeout = time.Minute
)

// Handler serves the provider's webhooks and members' requests. Each is authenticated by its own signature.
func (x *Exchange) Handler() http.Handler {
	mux := http.NewServeMux()
	for pattern, h := range x.Routes() {
		mux.Handle(pattern, h)
	}
	return http.MaxBytesHandler(mux, maxBody)
}

// Routes returns the handlers behind Handler, by their patterns.
func (x *Exchange) Routes() map[string]http.HandlerFunc {
	return map[string]http.HandlerFunc{
		"POST " + WebhookPath: x.webhook,
		"POST " + requestPath: x.request,
		"GET " + DonePath:     done,
	}
}

func (x *Exchange) request(w http.ResponseWriter, r *http.Request) {
	link, err := x.link(r.Context(), r.Body)
	status, reply := http.StatusOK, Reply{URL: link}
	if refusal, ok := errors.AsType[*wire.Error](err); ok &&
		(refusal.Code == wire.Invalid || refusal.Code == wire.Denied) {
		status, reply.Error, reply.Next = http.StatusBadRequest, refusal.Text, refusal.Next
	} else if err != nil { // The error may describe the operator's account with the provider.
		x.Log.Warn("cannot answer a member", "err", err)
		status, reply.Error = http.StatusBadGateway, "the exchange has failed; its operator's log says why"
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(reply) // The member asks again if the reply is lost.
}

func done(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	fmt.Fprintln(w, "You can close this page. To see your credits and withdrawals, run: meshctl account show")
}

// webhook succeeds only once the ledger is up to date, so that the provider sends the webhook again otherwise.
func (x *Exchange) webhook(w http.ResponseWriter, r *http.Request) {
	var payment string
	body, err := io.ReadAll(r.Body)
	if err == nil {
		payment, err = x.Provider.Notification(r.Header, body)
	}
	if err != nil {
		x.Log.Warn("refused a webhook", "from", r.RemoteAddr, "err", err)
		http.Error(w, "the webhook is not authentic", http.StatusBadRequest)
	} else if payment == "" {
		return
	} else if err := x.Reconcile(r.Context(), payment); err != nil {
		x.Log.Warn("cannot record a payment yet", "err", err)
		http.Error(w, "try again later", http.StatusServiceUnavailable)
	}
}

func (x *Exchange) link(ctx context.Context, body io.Reader) (string, error) {
	raw, errRead := io.ReadAll(body)
	q, err := record.Open[Request](raw)
	switch {
	case errRead != nil || err != nil || q.Value.Mesh != x.Mesh:
		return "", wire.Refuse(wire.Invalid, "the request is not signed for this mesh")
	case x.Now().Sub(q.Value.At.Time()).Abs() > requestLife:
		return "", wire.Refuse(wire.Invalid, "the request is too old or too new; check this machine's clock")
	case q.Value.Buy > x.MaxOrder:
		return "", wire.Refuse(wire.Invalid, fmt.Sprintf("one purchase is limited to %d credits", x.MaxOrder/record.Credit))
	}
	account, errAccount := x.Ledger.ActiveAccount(ctx, q.By())
	terms, errTerms := x.Ledger.ExchangeTerms(ctx)
	if err := errors.Join(errAccount, errTerms); err != nil {
		return "", err
	}
	if q.Value.Buy == 0 {
		return x.onboardingLink(ctx, account, q.Value.Contact)
	}
	if err := x.Ledger.CheckAdmitted(ctx, account); err != nil {
		return "", err
	}
	return x.Provider.Checkout(ctx, Order{account, q.Value.Buy, Cost(terms, q.Value.Buy)})
}

// onboardingLink serves only an account that has withdrawn credits, so that strangers cannot open accounts with the
// provider.
func (x *Exchange) onboardingLink(ctx context.Context, account record.NodeID, c Contact) (string, error) {
	c, err := ParseContact(c.Email, c.Country)
	if err != nil {
		return "", err
	}
	if ready, err := x.Provider.CanReceive(ctx, account); err != nil || ready {
		return "", err
	}
	for _, err := range x.Ledger.Entries(ctx, wire.QueryRequest{Kind: record.TypeWithdraw, Account: account, Limit: 1}) {
		if err != nil {
			return "", err
		}
		return x.Provider.Onboard(ctx, account, c)
	}
	return "", wire.Refuse(wire.Invalid, "request a withdrawal first: meshctl account withdraw CREDITS")
}

// CheckURL returns an error unless members can safely send requests to an address.
func CheckURL(s string) error {
	u, err := url.Parse(s)
	if err != nil || u.Host == "" || u.User != nil || u.RawQuery != "" || u.Fragment != "" ||
		u.Scheme != "https" && (u.Scheme != "http" || u.Hostname() != "localhost" && u.Hostname() != "127.0.0.1") {
		return fmt.Errorf("%.100q: expected an address such as https://pay.example.org", s)
	}
	return nil
}

// Ask returns a link from the exchange that the terms name, or "" if the member has nothing to do. It sets the
// request's mesh and time.
func Ask(ctx context.Context, cl *client.Client, key crypto.Signer, t record.ExchangeTerms, r Request) (string, error) {
	r.Mesh, r.At = cl.Mesh().Ref(), record.At(time.Now())
	q, errSign := record.Sign(key, r)
	if err := errors.Join(errSign, CheckURL(t.URL)); err != nil {
		return "", fmt.Errorf("exchange: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	endpoint := strings.TrimRight(t.URL, "/") + requestPath
	req, err := http.NewRequestWithContext(ctx, "POST", endpoint, bytes.NewReader(q.Raw()))
	if err != nil {
		return "", fmt.Errorf("exchange: %w", err)
	}
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return "", &wire.Error{Code: wire.Unavailable, Text: "exchange: " + err.Error(),
			Next: "ask the operator whether meshctl exchange run is running"}
	}
	defer res.Body.Close()
	var reply Reply
	switch err := json.NewDecoder(io.LimitReader(res.Body, maxBody)).Decode(&reply); {
	case err != nil || res.StatusCode != http.StatusOK && reply.Error == "":
		return "", wire.Refuse(wire.Unavailable, fmt.Sprintf("exchange: %s answers with %s", t.URL, res.Status))
	case res.StatusCode == http.StatusBadRequest:
		return "", &wire.Error{Code: wire.Invalid, Text: "exchange: " + reply.Error, Next: reply.Next}
	case reply.Error != "":
		return "", wire.Refuse(wire.Unavailable, "exchange: "+reply.Error)
	}
	return reply.URL, nil
}
