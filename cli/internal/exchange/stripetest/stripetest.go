// Package stripetest is a mock of the part of Stripe's API that the exchange uses, written from Stripe's API reference.
// Unlike Stripe's own mock, it has state: it counts the money that has moved.
//
// A Server is safe for concurrent use.
package stripetest

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"net/http"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// These are the only credentials that a Server accepts and signs with.
const (
	Key           = "sk_test_mock"
	WebhookSecret = "whsec_mock"
)

type object = map[string]any

// A Server holds one Stripe account. Its zero value is empty.
type Server struct {
	TestMode   bool // marks new payments as made with a test card
	AccountsV1 bool // allows Accounts v1, as Stripe does for older platforms
	// NeedsCardPayments refuses transfers without card payments, as Stripe does unless it has approved the platform.
	NeedsCardPayments bool

	mu      sync.Mutex
	objects []object
	byID    map[string]object
	replies map[string]object // by idempotency key
	balance int64             // what the operator has gained, in minor units
	inBank  int64             // the part of that which is outside Stripe; top-ups make it negative
}

func refusal(code, message string) object {
	return object{"error": object{"type": "invalid_request_error", "code": code, "message": message}}
}

func (s *Server) add(kind, prefix string, o object) object {
	if s.byID == nil {
		s.byID = map[string]object{}
	}
	id := fmt.Sprintf("%s_%d", prefix, len(s.objects))
	o["object"], o["id"] = kind, id
	s.objects, s.byID[id] = append(s.objects, o), o
	return o
}

// ServeHTTP implements the API.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	key := r.Header.Get("Idempotency-Key")
	reply := s.replies[key]
	_ = r.ParseForm()
	switch {
	case r.Header.Get("Authorization") != "Bearer "+Key:
		reply = nil
	case r.Method == "GET":
		reply = s.get(r)
	case reply == nil:
		reply = s.create(r)
		if s.replies == nil {
			s.replies = map[string]object{}
		}
		// API v1 repeats an error too, whereas v2 tries the request again.
		if reply["error"] == nil || strings.HasPrefix(r.URL.Path, "/v1/") {
			s.replies[key] = reply
		}
	}
	if reply == nil {
		reply = refusal("", "invalid request for "+r.URL.Path)
	}
	if reply["error"] != nil {
		w.WriteHeader(http.StatusBadRequest)
	}
	_ = json.NewEncoder(w).Encode(reply) // A client that has crashed gets no reply.
}

func (s *Server) get(r *http.Request) object {
	name := path.Base(r.URL.Path)
	if name == "balance" {
		return object{"object": name, "available": []object{{"currency": "eur", "amount": s.balance - s.inBank}}}
	}
	if o := s.byID[name]; o != nil || !strings.HasSuffix(name, "s") {
		return o
	}
	found := []object{}
	for _, o := range slices.Backward(s.objects) {
		matches := func(field string) bool { return !r.Form.Has(field) || o[field] == r.Form.Get(field) }
		if o["object"] == strings.TrimSuffix(name, "s") && matches("payment_intent") && matches("transfer_group") {
			found = append(found, o)
		}
	}
	return object{"object": "list", "data": found, "has_more": false}
}

func (s *Server) create(r *http.Request) object {
	switch r.URL.Path {
	case "/v1/checkout/sessions":
		metadata := map[string]string{}
		for name := range r.Form {
			if key, ok := strings.CutPrefix(name, "payment_intent_data[metadata]["); ok {
				metadata[strings.TrimSuffix(key, "]")] = r.Form.Get(name)
			}
		}
		amount, _ := strconv.ParseInt(r.Form.Get("line_items[0][price_data][unit_amount]"), 10, 64)
		pi := s.add("payment_intent", "pi", object{"amount": amount, "metadata": metadata, "livemode": !s.TestMode,
			"currency": r.Form.Get("line_items[0][price_data][currency]"), "status": "requires_payment_method"})
		return s.add("checkout.session", "cs", object{"url": fmt.Sprint("https://checkout.invalid/", pi["id"])})
	case "/v1/accounts":
		if !s.AccountsV1 {
			return refusal("", "Create connected accounts with POST /v2/core/accounts.")
		} else if s.NeedsCardPayments && r.Form.Get("capabilities[card_payments][requested]") != "true" {
			return refusal("", "The capability `transfers` needs `card_payments`.")
		}
		return s.addAccount()
	case "/v2/core/accounts":
		return s.createAccountV2(r)
	case "/v1/account_links":
		return object{"object": "account_link", "url": "https://connect.invalid/" + r.Form.Get("account")}
	case "/v1/transfers":
		amount, _ := strconv.ParseInt(r.Form.Get("amount"), 10, 64)
		if to := s.byID[r.Form.Get("destination")]; to == nil || to["capabilities"].(object)["transfers"] != "active" {
			return nil
		}
		if amount > s.balance-s.inBank {
			return refusal("balance_insufficient", "You have insufficient available funds in your Stripe account.")
		}
		s.balance -= amount
		return s.add("transfer", "tr", object{"amount": amount, "transfer_group": r.Form.Get("transfer_group")})
	}
	return nil
}

func (s *Server) addAccount() object {
	return s.add("account", "acct", object{"capabilities": object{"transfers": "inactive"}})
}

func (s *Server) createAccountV2(r *http.Request) object {
	var q struct {
		Email         string `json:"contact_email"`
		Identity      struct{ Country string }
		Configuration struct{ Recipient, Merchant object }
	}
	switch err := json.NewDecoder(r.Body).Decode(&q); {
	case err != nil || q.Configuration.Recipient == nil || q.Email == "":
		return nil
	case q.Identity.Country == "":
		return refusal("identity_country_required", "A recipient needs identity.country.")
	case q.Identity.Country == "aq":
		return refusal("country_unsupported", "Accounts in AQ are not supported.")
	case q.Identity.Country == "br":
		return refusal("cross_border_connected_account_creation_not_allowed", "The platform is in another country.")
	case s.NeedsCardPayments && q.Configuration.Merchant == nil:
		return refusal("capability_not_available_without_other_capability", "Request card_payments too.")
	}
	return object{"object": "v2.core.account", "id": s.addAccount()["id"]}
}

// A Webhook is the body of an event.
type Webhook []byte

// Signature returns the value of the header Stripe-Signature.
func (w Webhook) Signature(secret string, at time.Time) string {
	mac := hmac.New(sha256.New, []byte(secret))
	fmt.Fprintf(mac, "%d.%s", at.Unix(), w)
	return fmt.Sprintf("t=%d,v1=%x", at.Unix(), mac.Sum(nil))
}

func (s *Server) event(kind string, o object) Webhook {
	snapshot, _ := json.Marshal(o)
	b, _ := json.Marshal(s.add("event", "evt", object{"type": kind, "data": object{"object": json.RawMessage(snapshot)}}))
	return b
}

// Pay pays at a checkout link.
func (s *Server) Pay(link string) Webhook {
	s.mu.Lock()
	defer s.mu.Unlock()
	pi := s.byID[path.Base(link)]
	pi["status"], pi["amount_received"] = "succeeded", pi["amount"]
	s.balance += pi["amount"].(int64)
	return s.event("payment_intent.succeeded", pi)
}

// Reverse takes back part of the payment at a checkout link, by a refund or a dispute. The function undoes that.
func (s *Server) Reverse(link string, amount int64, dispute bool) (Webhook, func() Webhook) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.balance -= amount
	o := object{"payment_intent": path.Base(link), "amount": amount, "status": "succeeded"}
	done, undone, status := "refund.created", "refund.failed", "failed"
	if dispute {
		done, undone, status = "charge.dispute.funds_withdrawn", "charge.dispute.funds_reinstated", "won"
		o["status"], o["balance_transactions"] = "needs_response", []object{{"amount": -amount}}
		s.add("dispute", "du", o)
	} else {
		s.add("refund", "re", o)
	}
	return s.event(done, o), func() Webhook {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.balance += amount
		o["status"] = status
		if dispute {
			o["balance_transactions"] = []object{{"amount": -amount}, {"amount": amount}}
		}
		return s.event(undone, o)
	}
}

// Onboard completes the form at an onboarding link.
func (s *Server) Onboard(link string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.byID[path.Base(link)]["capabilities"] = object{"transfers": "active"}
}

// ForgetKeys drops the idempotency keys, as Stripe may after a day.
func (s *Server) ForgetKeys() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.replies = nil
}

// Reset empties the account.
func (s *Server) Reset() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.objects, s.byID, s.replies, s.balance, s.inBank = nil, nil, nil, 0, 0
}

// PayOut moves the available balance to the operator's bank, as Stripe does every day by default.
func (s *Server) PayOut() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.inBank = max(s.inBank, s.balance)
}

// TopUp moves money from the operator's bank to the available balance.
func (s *Server) TopUp(amount int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.inBank -= amount
}

// Balance returns the money that the operator has gained, at Stripe and at the bank, in minor units.
func (s *Server) Balance() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.balance
}
