package transport_test

import (
	"context"
	"errors"
	"net"
	"testing"
	"time"

	"idlemesh/mesh/transport"
)

func TestDialUnverified(t *testing.T) {
	here, there := start(t, echoHandlers), start(t, echoHandlers)
	for name, addr := range map[string]net.Addr{
		"by address": there.Addr(), "by name": transport.Host(there.Addr().String()),
	} {
		t.Run(name, func(t *testing.T) {
			id, err := here.DialUnverified(t.Context(), addr, transport.Control)
			if err != nil || id != there.ID() {
				t.Fatalf("DialUnverified = %s, %v; want %s", id.Short(), err, there.ID().Short())
			}
			echo(t, here, id)
		})
	}
	if _, err := here.DialUnverified(t.Context(), there.Addr(), "gossip/1"); err == nil {
		t.Error("connected with a protocol that the peer does not support")
	}
	_, err := here.DialUnverified(t.Context(), transport.Host("nowhere"), transport.Control)
	if !errors.Is(err, transport.ErrNoPath) {
		t.Errorf("an address without port: %v", err)
	}
	silent, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	_, err = here.DialUnverified(ctx, silent.LocalAddr(), transport.Control)
	if !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("unresponsive address: got %v, want DeadlineExceeded", err)
	}
}
