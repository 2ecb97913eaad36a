package client

import (
	"reflect"
	"strings"
	"testing"

	"idlemesh/ledger/record"
)

func TestInviteSurvivesMailAndChat(t *testing.T) {
	want := NewInvite(record.Ref{1}, []string{"192.0.2.7:7117", "[2001:db8::1]:7117"})
	text := want.Encode()
	for _, s := range []string{
		text, " " + text + "\r\n", text[:60] + "\n  " + text[60:], "“" + text + "”.", "<" + strings.ToUpper(text) + ">",
		"\ufeff" + strings.Replace(text, "-", "‑", 1), text[:30] + "\u200b" + text[30:],
	} {
		if got, err := ParseInvite(s); err != nil || !IsInvite(s) || !reflect.DeepEqual(got, want) {
			t.Errorf("%q: %v", s, err)
		}
	}
	for _, s := range []string{text[:len(text)-8], text[:20] + text[21:], invitePrefix, ""} {
		if _, err := ParseInvite(s); err == nil {
			t.Errorf("%q was accepted", s)
		}
	}
	if IsInvite("invite-host.example.org#" + record.Ref{}.String()) {
		t.Error("an address was taken for an invitation")
	}
}

func FuzzParseInvite(f *testing.F) {
	f.Add(Invite{Addrs: []string{"192.0.2.7:7117"}}.Encode())
	f.Fuzz(func(t *testing.T, s string) {
		v, err := ParseInvite(s)
		if err != nil {
			return
		}
		if again, err := ParseInvite(v.Encode()); err != nil || !reflect.DeepEqual(again, v) {
			t.Errorf("%q does not survive encoding: %v", s, err)
		}
	})
}
