//go:build slow

package main

import (
	"bytes"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"idlemesh/cli/internal/exchange"
	"idlemesh/cli/internal/exchange/stripetest"
	"idlemesh/cli/internal/proctest"
)

var stripeMocks sync.Map // by script

// stripe implements the script commands "stripe start", which serves a mock at $STRIPE, and "stripe pay|dispute|onboard
// FILE", which act on the link in a file. The webhooks go to $ADDR2, twice.
func stripe(ts *testscript.TestScript, _ bool, args []string) {
	if args[0] == "start" {
		mock := new(stripetest.Server)
		mock.TopUp(100) // This covers withdrawals of granted credits.
		server := httptest.NewServer(mock)
		stripeMocks.Store(ts, mock)
		ts.Defer(server.Close)
		ts.Setenv("STRIPE", server.URL)
		ts.Setenv("STRIPE_SECRET_KEY", stripetest.Key)
		ts.Setenv("STRIPE_WEBHOOK_SECRET", stripetest.WebhookSecret)
		return
	}
	stored, _ := stripeMocks.Load(ts)
	mock := stored.(*stripetest.Server)
	link := regexp.MustCompile(`https://\w+\.invalid/\w+`).FindString(ts.ReadFile(args[1]))
	var w stripetest.Webhook
	switch args[0] {
	case "onboard":
		mock.Onboard(link)
		return
	case "pay":
		w = mock.Pay(link)
	default:
		w, _ = mock.Reverse(link, 200, true)
	}
	for range 2 {
		r, err := http.NewRequest("POST", "http://"+ts.Getenv("ADDR2")+exchange.WebhookPath, bytes.NewReader(w))
		ts.Check(err)
		r.Header.Set("Stripe-Signature", w.Signature(stripetest.WebhookSecret, time.Now()))
		res, err := http.DefaultClient.Do(r)
		ts.Check(err)
		res.Body.Close()
		if res.StatusCode != http.StatusOK {
			ts.Fatalf("the webhook got %s", res.Status)
		}
	}
}

// race implements the script command "race HOME,… ARG…", which runs meshctl in several homes at once. It prints the
// exit status of each, sorted.
func race(ts *testscript.TestScript, _ bool, args []string) {
	var running []*exec.Cmd
	for home := range strings.SplitSeq(args[0], ",") {
		cmd := proctest.ScriptCommand(ts, "meshctl", args[1:]...)
		cmd.Env = append(cmd.Env, "IDLEMESH_HOME="+ts.MkAbs(home))
		ts.Check(cmd.Start())
		running = append(running, cmd)
	}
	var codes []int
	for _, cmd := range running {
		_ = cmd.Wait()
		codes = append(codes, cmd.ProcessState.ExitCode())
	}
	slices.Sort(codes)
	fmt.Fprintln(ts.Stdout(), codes)
}
