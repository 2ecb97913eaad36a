package dashboard

import (
	"bytes"
	"cmp"
	"crypto/rand"
	"encoding/json"
	"net/http"
	"strings"

	"idlemesh/cli/internal/exchange"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
)

// A paymentView tells the user how a purchase or a withdrawal continues. Its JSON fields are those that the commands
// print.
type paymentView struct {
	Title string `json:"-"`
	exchange.Money
	Credits      record.Amount `json:"amount_ucr"`
	URL          string        `json:"url"`
	Instructions string        `json:"instructions"`
	Reference    string        `json:"reference"`
	// Withdrawn is set after a withdrawal, and Unattended if the exchange pays it instead of the operator.
	Withdrawn, Unattended bool `json:"-"`
}

func exchangeTerms(r *http.Request, cl *client.Client) (any, error) {
	return cl.ExchangeTerms(r.Context())
}

func (d *Dashboard) earnings(r *http.Request, cl *client.Client) (any, error) {
	return d.readWallet(r.Context(), cl)
}

func (d *Dashboard) buy(w http.ResponseWriter, r *http.Request) error {
	return d.pay(w, r, paymentView{Title: "Pay for your credits"}, "buy", "--", formValue(r, "credits"))
}

// withdraw uses the form's nonce as the idempotency key, so that a reload withdraws nothing more.
func (d *Dashboard) withdraw(w http.ResponseWriter, r *http.Request, cl *client.Client) error {
	terms, err := cl.ExchangeTerms(r.Context())
	if err != nil {
		return err
	}
	return d.pay(w, r, paymentView{Title: "Withdrawal requested", Withdrawn: true, Unattended: terms.URL != ""},
		"withdraw", "--once="+cmp.Or(formValue(r, "nonce"), rand.Text()), "--", formValue(r, "credits"))
}

func (d *Dashboard) payoutDetails(w http.ResponseWriter, r *http.Request) error {
	return d.pay(w, r, paymentView{Title: "Payout details"},
		"payout", "--email="+formValue(r, "email"), "--country="+formValue(r, "country"))
}

// pay runs a subcommand of `meshctl account` and shows its result.
func (d *Dashboard) pay(w http.ResponseWriter, r *http.Request, v paymentView, args ...string) error {
	var out bytes.Buffer
	args = append([]string{"--output=json", "account"}, args...)
	if err := d.command(r.Context(), &out, args...); err != nil {
		return err
	}
	if err := json.Unmarshal(out.Bytes(), &v); err != nil {
		return err
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	return d.templates.ExecuteTemplate(w, "payment", pageData{Request: r, d: d, Payment: &v})
}

func formValue(r *http.Request, name string) string { return strings.TrimSpace(r.PostFormValue(name)) }
